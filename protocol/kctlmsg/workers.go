package kctlmsg

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/karstlog/karst/protocol"
)

// WorkerTimeout bounds the work on one queued request. If work on a backup or the object store
// takes longer, kctl repeats its request.
const WorkerTimeout = 10 * time.Second

const (
	maxQueued   = 64
	workerCount = 4
)

// ErrBusy rejects a request because the queue is full.
var ErrBusy = errors.New("too many requests are waiting; try again")

// Workers runs handlers that wait for the metadata log, a disk or another broker. A connection's goroutine must not wait.
type Workers struct{ queue chan func(context.Context) }

// NewWorkers returns an empty queue; Run serves it.
func NewWorkers() *Workers { return &Workers{make(chan func(context.Context), maxQueued)} }

// Run serves the queue until ctx ends.
func (w *Workers) Run(ctx context.Context) error {
	var workers sync.WaitGroup
	for range workerCount {
		workers.Go(func() { w.work(ctx) })
	}
	workers.Wait()
	return nil
}

func (w *Workers) work(ctx context.Context) {
	for {
		select {
		case f := <-w.queue:
			limited, cancel := context.WithTimeout(ctx, WorkerTimeout)
			f(limited)
			cancel()
		case <-ctx.Done():
			return
		}
	}
}

// QueuedAPI returns the protocol.API that serves the method on a worker. If the queue is full, the
// value busy is sent as the response.
//
//go:noinline
func (m Method[Q, A]) QueuedAPI(w *Workers, busy A, serve func(context.Context, Q) A) protocol.API {
	return m.QueuedAPIWithCall(w, busy, func(ctx context.Context, _ *protocol.Call, q Q) A { return serve(ctx, q) })
}

// QueuedAPIWithCall is like QueuedAPI, but also passes the call to serve, for responses that depend
// on the caller or on its listener.
//
//go:noinline
func (m Method[Q, A]) QueuedAPIWithCall(w *Workers, busy A, serve func(context.Context, *protocol.Call, Q) A) protocol.API {
	return m.API(func(c *protocol.Call, q Q) {
		select {
		case w.queue <- func(ctx context.Context) { m.Reply(c, serve(ctx, c, q)) }:
		default:
			m.Reply(c, busy)
		}
	})
}
