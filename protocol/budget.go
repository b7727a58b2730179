package protocol

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// budget bounds the total bytes of a server's request frames. When it is exhausted, readers queue. One reader at a time may
// exceed the limit, so some request can always be read completely, even one larger than the budget. Memory is therefore
// bounded by the limit plus one request.
type budget struct {
	limit   int64
	used    atomic.Int64
	waiting atomic.Int64 // length of the line

	mu struct {
		sync.Mutex
		over bool // somebody is over the limit
		line []*claim
	}
}

// claim is a queued request for memory.
type claim struct {
	bytes   int64
	holds   *buffer // the buffer that the new one replaces; may be nil
	granted chan struct{}
	over    bool // granted beyond the limit; set before granted is closed
}

func newBudget(limit int64) *budget { return &budget{limit: limit} }

// try reserves n bytes if they are available and the queue is empty.
func (b *budget) try(n int64) bool {
	if b.waiting.Load() > 0 {
		return false
	}
	if b.used.Add(n) > b.limit {
		b.release(n)
		return false
	}
	return true
}

// ample reports whether less than half is used, so that buffers may be allocated before their data arrives.
func (b *budget) ample() bool { return b.used.Load() < b.limit/2 }

// wait queues for n bytes. If over is true, they exceed the limit and the caller must call endOverdraft later. A reader
// whose buffer exceeds the limit passes that right to its new buffer, once no call references the old one.
func (b *budget) wait(ctx context.Context, n int64, holds *buffer) (over bool, err error) {
	if b.try(n) {
		return false, nil
	}
	c := &claim{bytes: n, holds: holds, granted: make(chan struct{})}
	b.mu.Lock()
	b.mu.line = append(b.mu.line, c)
	b.waiting.Add(1)
	b.grantLocked()
	b.mu.Unlock()
	select {
	case <-c.granted:
		return c.over, nil
	case <-ctx.Done():
		b.abandon(c)
		return false, ctx.Err()
	}
}

// release returns n bytes.
func (b *budget) release(n int64) {
	b.used.Add(-n)
	if b.waiting.Load() > 0 {
		b.recheck()
	}
}

// recheck grants the queued claims that can now proceed.
func (b *budget) recheck() {
	b.mu.Lock()
	b.grantLocked()
	b.mu.Unlock()
}

// endOverdraft allows the next reader to exceed the limit.
func (b *budget) endOverdraft() {
	b.mu.Lock()
	b.mu.over = false
	b.grantLocked()
	b.mu.Unlock()
}

func (b *budget) grantLocked() {
	if i := slices.IndexFunc(b.mu.line, (*claim).inherits); i >= 0 {
		c := b.mu.line[i]
		c.holds.over, c.over = false, true
		b.grantAtLocked(i)
	}
	for len(b.mu.line) > 0 {
		c := b.mu.line[0]
		switch {
		case b.used.Load()+c.bytes <= b.limit:
		case !b.mu.over:
			b.mu.over, c.over = true, true
		default:
			return
		}
		b.grantAtLocked(0)
	}
}

// inherits reports whether the claim replaces a buffer that exceeds the limit and that no call references.
func (c *claim) inherits() bool { return c.holds != nil && c.holds.over && c.holds.alone() }

func (b *budget) grantAtLocked(i int) {
	c := b.mu.line[i]
	b.mu.line = slices.Delete(b.mu.line, i, i+1)
	b.waiting.Add(-1)
	b.used.Add(c.bytes)
	close(c.granted)
}

// abandon removes a claim from the queue, or releases it if it was granted concurrently.
func (b *budget) abandon(c *claim) {
	b.mu.Lock()
	if i := slices.Index(b.mu.line, c); i >= 0 {
		b.mu.line = slices.Delete(b.mu.line, i, i+1)
		b.waiting.Add(-1)
		b.grantLocked()
		b.mu.Unlock()
		return
	}
	b.mu.Unlock()
	if c.over {
		b.endOverdraft()
	}
	b.release(c.bytes)
}
