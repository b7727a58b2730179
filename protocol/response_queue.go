package protocol

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// maxPendingBytes bounds a connection's unsent responses. At the limit, the connection stops reading requests.
const maxPendingBytes = 1 << 20

// replies is the queue that writes a connection's responses in request order. Two goroutines may
// write: the reader before it blocks, and the second goroutine (writeLateResponses) when a call is
// completed elsewhere. Only one writes at a time.
type replies struct {
	writer      responseWriter
	activity    *activity
	now         func() time.Duration
	maxInFlight int
	metrics     *metrics
	heavyQueue  *cpuHeavyQueue
	shed        func()       // see conn.closeSlowReaders
	sent        atomic.Int64 // bytes of all responses so far

	wake chan struct{} // signals that the second goroutine has work
	room chan struct{} // signals that a response has been sent

	mu struct {
		sync.Mutex
		head, tail *Call // queue of calls whose response is not being written yet
		count      int
		bytes      int   // size of the responses that are complete but not yet written
		serving    *Call // the call whose Serve is running; the reader writes its response
		backlog    backlog
		scheduled  []func()
		writing    bool
		responded  bool // a response other than to ApiVersions or a SASL request has been written
		ended      bool
		failed     error // the first reason to close the connection
	}
}

// add queues a request; its Serve is about to run.
func (r *replies) add(c *Call) {
	r.mu.Lock()
	if r.mu.tail == nil {
		r.mu.head = c
	} else {
		r.mu.tail.next = c
	}
	r.mu.tail = c
	r.mu.count++
	r.mu.serving = c
	r.mu.Unlock()
	r.metrics.inFlight.Inc()
}

// markHandlerReturned records that Serve has returned. late reports that the second goroutine has
// work.
func (r *replies) markHandlerReturned(c *Call) (late bool, failed error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.serving = nil
	if !c.done && !r.mu.ended {
		r.mu.backlog.chargeWaitingCall(c)
	}
	return !c.done || len(r.mu.scheduled) > 0, r.mu.failed
}

// finish stores a call's response, or nil for none. It never blocks.
func (r *replies) finish(c *Call, p *ResponseBody) {
	r.mu.Lock()
	if r.mu.ended {
		r.mu.Unlock()
		if p != nil {
			p.Discard()
		}
		return
	}
	c.done, c.out = true, p
	r.mu.backlog.chargeResponse(c, r.now)
	if p != nil {
		r.mu.bytes += p.Len()
	}
	wake := c == r.mu.head && c != r.mu.serving
	r.mu.Unlock()
	if wake {
		timeutil.Wake(r.wake)
	}
}

// fail records a reason to close the connection, and asks for it to be closed.
func (r *replies) fail(reason error) {
	r.mu.Lock()
	if r.mu.failed == nil {
		r.mu.failed = reason
	}
	r.mu.Unlock()
	timeutil.Wake(r.wake)
}

func (r *replies) schedule(f func()) {
	r.mu.Lock()
	if !r.mu.ended {
		r.mu.scheduled = append(r.mu.scheduled, f)
	}
	r.mu.Unlock()
	timeutil.Wake(r.wake)
}

// flush writes the completed responses. If the other goroutine is already writing, it writes these too.
func (r *replies) flush() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.writing {
		return nil
	}
	for {
		batch, bytes := r.takeFinishedLocked()
		if batch == nil {
			return nil
		}
		r.mu.writing = true
		r.mu.Unlock()
		charged, now, err := r.write(batch, bytes)
		r.mu.Lock()
		r.mu.writing = false
		b := &r.mu.backlog
		if !r.mu.ended {
			if b.responses.Charged() > 0 {
				timeutil.Wake(r.room)
			}
			b.responses.Add(-charged)
			b.since = now
		}
		if err != nil {
			return err
		}
	}
}

// takeFinishedLocked removes the finished calls from the front of the queue.
func (r *replies) takeFinishedLocked() (batch *Call, bytes int) {
	var last *Call
	n := 0
	for c := r.mu.head; c != nil && c.done && !r.mu.ended; c = c.next {
		last = c
		n++
		if c.out != nil {
			bytes += c.out.Len()
			r.mu.bytes -= c.out.Len()
			r.mu.responded = r.mu.responded || c.Key() != keyAPIVersions && c.Key() != keySASLHandshake && c.Key() != keySASLAuthenticate
		}
	}
	if last == nil {
		return nil, 0
	}
	batch, r.mu.head = r.mu.head, last.next
	last.next = nil
	if r.mu.head == nil {
		r.mu.tail = nil
	}
	r.mu.count -= n
	r.metrics.inFlight.Sub(float64(n))
	return batch, bytes
}

// write sends a list of finished calls. It returns the bytes that they were charged to the backlog,
// and the time at which the write ended.
func (r *replies) write(batch *Call, bytes int) (charged int, now time.Duration, err error) {
	timeutil.Wake(r.room)
	r.sent.Add(int64(bytes))
	if bytes > chunkBytes {
		r.heavyQueue.beginWrite()
		defer r.heavyQueue.endWrite()
	}
	if bytes > 0 {
		r.activity.recordWrite(r.now(), bytes)
	}
	err = r.writer.write(batch)
	now = r.now()
	r.activity.recordWrite(now, 0)
	for c := batch; c != nil; c = c.next {
		n := 0
		if c.out != nil {
			n = c.out.Len()
			c.out.Discard()
			c.out = nil
		}
		c.api.metrics.countResponse(c, n, now)
		charged += c.charged
	}
	return charged, now, err
}

// full reports whether a response must be sent before another request is read.
func (r *replies) full() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.count >= r.maxInFlight || r.mu.bytes > maxPendingBytes || r.mu.backlog.memoryIsLow()
}

// busy reports whether a request is in flight.
func (r *replies) busy() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.count > 0
}

// busyOrWriting is busy, but also covers a response that has left the queue and is not yet written.
func (r *replies) busyOrWriting() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.count > 0 || r.mu.writing
}

// writeLateResponses runs deferred callbacks and writes responses that complete after their handler
// returned. It is the second goroutine of a connection, and returns when the connection must be
// closed.
func (r *replies) writeLateResponses(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-r.wake:
		}
		for _, f := range r.takeDeferredCallbacks() {
			f()
		}
		r.shed()
		if err := r.flush(); err != nil {
			return err
		}
		if err := r.failure(); err != nil {
			return err
		}
	}
}

func (r *replies) takeDeferredCallbacks() []func() {
	r.mu.Lock()
	defer r.mu.Unlock()
	fs := r.mu.scheduled
	r.mu.scheduled = nil
	return fs
}

func (r *replies) failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.failed
}

// discardUnsent drops the unsent responses, and reports whether the client has had a response other
// than to ApiVersions or a SASL request. Later responses are discarded too.
func (r *replies) discardUnsent() (responded bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.ended {
		return r.mu.responded
	}
	r.mu.ended = true
	r.mu.backlog.calls.Clear()
	r.mu.backlog.responses.Clear()
	for c := r.mu.head; c != nil; c = c.next {
		if c.out != nil {
			c.out.Discard()
			c.out = nil
		}
	}
	r.metrics.inFlight.Sub(float64(r.mu.count))
	r.mu.head, r.mu.tail, r.mu.count, r.mu.scheduled = nil, nil, 0, nil
	return r.mu.responded
}
