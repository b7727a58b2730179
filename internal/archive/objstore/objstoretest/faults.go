package objstoretest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// ErrUnavailable is a temporary error, as from a store that cannot be reached.
var ErrUnavailable = errors.New("the store is away")

// Request describes a request to the rule of SetFaultFunc. Name is the object's name as stored. For
// a Delete it is the first of the names.
type Request struct {
	Op   objstore.Op
	Name string
}

// Fault describes what happens to one request. The fields apply in order. The zero value is no
// fault.
type Fault struct {
	Delay        time.Duration   // the request waits this long
	Hold         <-chan struct{} // the request then waits until this channel is closed
	Late         bool            // the request takes effect even if its caller has cancelled it
	Err          error           // the request fails without effect, for example with ErrUnavailable
	LoseResponse bool            // the request takes effect, but the caller gets ErrResponseLost
}

// FaultInjector counts requests and applies a rule to them.
type FaultInjector struct {
	mu       sync.Mutex
	rule     func(Request) Fault
	requests map[objstore.Op]int
	bytes    map[objstore.Op]int64
}

// SetFaultFunc makes rule decide the fault of each request from now on; nil ends all faults. The
// rule is called concurrently, in the request's goroutine, and may block.
func (f *FaultInjector) SetFaultFunc(rule func(Request) Fault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.rule = rule
}

// SetFault gives the same fault to all requests of the kinds in ops. Without ops, it applies to
// every request.
func (f *FaultInjector) SetFault(fault Fault, ops ...objstore.Op) {
	f.SetFaultFunc(func(r Request) Fault {
		if len(ops) == 0 || slices.Contains(ops, r.Op) {
			return fault
		}
		return Fault{}
	})
}

// RequestCount returns how many requests of a kind have arrived, failed ones included.
func (f *FaultInjector) RequestCount(op objstore.Op) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.requests[op]
}

// BytesTransferred returns how many bytes of objects the requests of a kind have transferred.
func (f *FaultInjector) BytesTransferred(op objstore.Op) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bytes[op]
}

// Do is called by a test store for each request. It applies the rule's fault, and runs effect
// unless the fault prevents that. effect executes the request, and returns the number of bytes that
// it transferred.
func (f *FaultInjector) Do(ctx context.Context, r Request, effect func() int64) error {
	fault := f.arrive(r)
	run := func(ctx context.Context) error {
		if err := fault.wait(ctx); err != nil {
			return err
		}
		n := effect()
		f.mu.Lock()
		defer f.mu.Unlock()
		f.bytes[r.Op] += n
		if fault.LoseResponse {
			return ErrResponseLost
		}
		return nil
	}
	if !fault.Late {
		return run(ctx)
	}
	done := make(chan error, 1)
	go func() { done <- run(context.WithoutCancel(ctx)) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ErrResponseLost is the error of a request whose response was lost.
var ErrResponseLost = errors.New("the connection was lost")

func (f *FaultInjector) arrive(r Request) Fault {
	f.mu.Lock()
	if f.requests == nil {
		f.requests, f.bytes = map[objstore.Op]int{}, map[objstore.Op]int64{}
	}
	f.requests[r.Op]++
	rule := f.rule
	f.mu.Unlock()
	if rule == nil {
		return Fault{}
	}
	return rule(r)
}

func (f Fault) wait(ctx context.Context) error {
	if f.Delay > 0 && !timeutil.Sleep(ctx.Done(), f.Delay) {
		return ctx.Err()
	}
	if f.Hold != nil {
		select {
		case <-f.Hold:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return f.Err
}
