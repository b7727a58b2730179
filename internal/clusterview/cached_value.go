package clusterview

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// A cached value counts as recent for ten times as long as it took to compute, within these bounds.
const (
	minRecent = 2 * time.Second
	maxRecent = 15 * time.Second
)

var errStopped = errors.New("the broker is stopping")

// cached computes a value on demand, on one goroutine, however many callers ask for it.
type cached[T any] struct {
	// compute returns the value, and a time before which none of its inputs was read. That time
	// must not be earlier than the argument since.
	compute func(ctx context.Context, since time.Time) (value *T, asOf time.Time)
	wake    chan struct{} // wakes the computing goroutine; has a buffer of one
	stopped chan struct{}
	// ttl is how long a value is retained after it was computed. Zero retains it indefinitely.
	ttl time.Duration

	mu           sync.Mutex
	value        *T
	asOf, wanted time.Time
	took         time.Duration
	changed      chan struct{} // closed when value is replaced
}

func newCached[T any](compute func(context.Context, time.Time) (*T, time.Time)) *cached[T] {
	return &cached[T]{compute: compute, wake: make(chan struct{}, 1), stopped: make(chan struct{}), changed: make(chan struct{})}
}

func (c *cached[T]) run(ctx context.Context) {
	defer close(c.stopped)
	var expired <-chan time.Time
	for {
		select {
		case <-c.wake:
			c.refresh(ctx)
			if c.ttl > 0 {
				expired = time.After(c.ttl)
			}
		case <-expired:
			c.mu.Lock()
			c.value = nil
			c.mu.Unlock()
		case <-ctx.Done():
			return
		}
	}
}

func (c *cached[T]) refresh(ctx context.Context) {
	c.mu.Lock()
	since, satisfied := c.wanted, c.value != nil && !c.asOf.Before(c.wanted)
	c.mu.Unlock()
	if satisfied {
		return
	}
	began := time.Now()
	value, asOf := c.compute(ctx, since)
	c.mu.Lock()
	defer c.mu.Unlock()
	close(c.changed)
	c.value, c.asOf, c.took, c.changed = value, asOf, time.Since(began), make(chan struct{})
}

// computedAfter waits for a value whose inputs were read after t. With an error it returns the last
// value, which may be nil.
func (c *cached[T]) computedAfter(ctx context.Context, t time.Time) (*T, error) {
	for {
		c.mu.Lock()
		value, asOf, changed := c.value, c.asOf, c.changed
		if t.After(c.wanted) {
			c.wanted = t
		}
		c.mu.Unlock()
		if value != nil && !asOf.Before(t) {
			return value, nil
		}
		timeutil.Wake(c.wake)
		select {
		case <-changed:
		case <-c.stopped:
			return value, errStopped
		case <-ctx.Done():
			return value, ctx.Err()
		}
	}
}

// recent returns a recently computed value. If none is ready within the time limit, it returns the
// last value, which may be nil.
func (c *cached[T]) recent(ctx context.Context, wait time.Duration) *T {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	c.mu.Lock()
	age := min(max(10*c.took, minRecent), maxRecent)
	c.mu.Unlock()
	value, _ := c.computedAfter(ctx, time.Now().Add(-age))
	return value
}

// recentOrNext is like recent, but waits for the next value if there is none.
func (c *cached[T]) recentOrNext(ctx context.Context, wait time.Duration) (*T, error) {
	if value := c.recent(ctx, wait); value != nil {
		return value, nil
	}
	return c.computedAfter(ctx, time.Time{})
}

// last returns the newest value, however old; nil if there is none.
func (c *cached[T]) last() *T {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.value
}
