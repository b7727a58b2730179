// Package workload produces records to the brokers of a test, records the outcome of each write,
// and passes that history to package check. Every record has a unique number as its value.
//
// Load.StartProducer writes without waiting for responses, a TxnProducer writes whole transactions,
// and a Producer performs single operations. Load.Verify reads the topics back and checks them.
package workload

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/check"
)

// Load is a set of running clients, and the history of their operations.
type Load struct {
	T        testing.TB
	Seeds    []string  // for the clients that are made from now on
	Options  []kgo.Opt // for the clients that are made from now on
	Payload  func(value int64) []byte
	Recorder *check.Recorder
	Began    time.Time

	ids     atomic.Int64
	stopped context.Context
	stop    context.CancelFunc
	running sync.WaitGroup

	mu struct {
		sync.Mutex
		acknowledged       int
		failure            error         // the first
		last, longestStall time.Duration // the last acknowledgement, and the longest time without one
	}
}

// New returns a load without clients. It stops when the test ends.
func New(t testing.TB, seeds []string, options ...kgo.Opt) *Load {
	l := &Load{
		T: t, Seeds: seeds, Options: options, Payload: check.EncodePayload, Recorder: check.NewRecorder(nil), Began: time.Now(),
	}
	l.stopped, l.stop = context.WithCancel(t.Context())
	t.Cleanup(l.Stop)
	return l
}

// Now is the clock of the history.
func (l *Load) Now() time.Duration { return time.Since(l.Began) }

// NewProcessID returns the number under which one more client appears in the history.
func (l *Load) NewProcessID() int { return int(l.ids.Add(1)) }

// Client returns a client that produces without lingering, to the partition that a record names.
// The caller closes it. Invalid options cause a panic instead of a test failure, because any
// goroutine may call this method.
func (l *Load) Client(more ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(slices.Concat([]kgo.Opt{
		kgo.SeedBrokers(l.Seeds...), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
	}, l.Options, more)...)
	if err != nil {
		panic(err)
	}
	return cl
}

// Go runs a client in the background. Its context ends when the load stops.
func (l *Load) Go(work func(context.Context)) { l.running.Go(func() { work(l.stopped) }) }

// Stop ends the background clients, and waits for their last responses.
func (l *Load) Stop() {
	l.stop()
	l.running.Wait()
}

// Send gives a record the next value, produces it, and calls done with the outcome. w identifies
// the producer and its guarantees.
func (l *Load) Send(ctx context.Context, cl *kgo.Client, w check.Write, r *kgo.Record, done func(*kgo.Record, error)) {
	w.Value, w.Partition = l.ids.Add(1), check.Partition{Topic: r.Topic, Index: r.Partition}
	w.Seq, w.Invoke, w.Outcome, w.Offset = w.Value, l.Now(), check.OutcomeUnknown, -1
	l.Recorder.Write(w)
	r.Value = l.Payload(w.Value)
	cl.Produce(ctx, r, func(r *kgo.Record, err error) {
		w.Complete = l.Now()
		if err == nil {
			w.Outcome, w.Offset = check.OutcomeOK, r.Offset
			l.recordAck()
		} else {
			l.recordFailure(fmt.Errorf("value %d for %s: %w", w.Value, w.Partition, err))
		}
		l.Recorder.Write(w)
		done(r, err)
	})
}

func (l *Load) recordAck() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.acknowledged++
	l.mu.longestStall, l.mu.last = max(l.mu.longestStall, l.Now()-l.mu.last), l.Now()
}

func (l *Load) recordFailure(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.failure = cmp.Or(l.mu.failure, err)
}

func (l *Load) firstFailure() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.failure
}

// AcknowledgedCount counts the records that were acknowledged so far.
func (l *Load) AcknowledgedCount() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.acknowledged
}

// LongestStall returns the longest time without an acknowledgement since the last call.
func (l *Load) LongestStall() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	longest := l.mu.longestStall
	if l.stopped.Err() == nil {
		longest = max(longest, l.Now()-l.mu.last)
	}
	l.mu.longestStall = 0
	return longest.Round(time.Millisecond)
}

// AwaitAcks waits until that many more records are acknowledged.
func (l *Load) AwaitAcks(records int) {
	l.T.Helper()
	goal := l.AcknowledgedCount() + records
	testkit.Await(l.T, func() error {
		return testkit.ErrorUnless(l.AcknowledgedCount() >= goal, "the writes stall; the first error: %v", l.firstFailure())
	})
}

// RequireNoErrors fails the test if a record or a transaction has failed.
func (l *Load) RequireNoErrors() {
	l.T.Helper()
	if err := l.firstFailure(); err != nil {
		l.T.Errorf("a producer has seen an error: %v", err)
	}
}
