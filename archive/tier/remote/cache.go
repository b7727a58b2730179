package remote

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/memory"
)

const (
	// pinTime is how long a span waits for its reader. Without that, a crowd of readers would push
	// out each other's spans before any was read.
	pinTime = 10 * time.Second
	// shortPinTime is how much of pinTime is left for a reader that has had a part, or is probably
	// gone.
	shortPinTime = 2 * time.Second
	// idleTime is how long an entry stays unused when no other needs its room.
	idleTime = 30 * time.Second
	// entryBytes is added to each entry's size for its bookkeeping.
	entryBytes = 4 << 10
)

// entry is something in the cache, from the start of its load.
type entry struct {
	ended   context.Context // done when the load has ended, or the entry was dropped
	finish  context.CancelFunc
	err     error  // of the load
	drop    func() // removes it from its owner, and from its shelf
	dropped bool

	bytes       int64         // what its shelf counts
	lruElement  *list.Element // nil until it is loaded; it cannot be evicted before
	used        time.Time
	pinnedUntil time.Time // it is not evicted before
	pinLimit    time.Time // of pinnedUntil
}

// cache bounds the bytes of some entries, loads in flight included. An entry that is larger than
// the shelf gets it alone. All methods but admit need mu held.
type cache struct {
	mu          *sync.Mutex
	account     memory.Account
	size, used  int64
	loaded      list.List     // of *entry, the least recently used first
	firstWaiter chan struct{} // held by the first load that waits for room
	freed       chan struct{} // wakes that load
}

func newCache(mu *sync.Mutex, pool *memory.Pool, size int64) *cache {
	return &cache{
		mu: mu, account: memory.Account{Pool: pool}, size: size,
		firstWaiter: make(chan struct{}, 1), freed: make(chan struct{}, 1),
	}
}

// reserve waits until n bytes are counted for e. Loads get room in the order of their calls.
func (c *cache) reserve(ctx context.Context, e *entry, n int64) error {
	select {
	case c.firstWaiter <- struct{}{}:
		defer func() { <-c.firstWaiter }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		c.mu.Lock()
		wait := c.tryReserve(e, n)
		c.mu.Unlock()
		if wait == 0 {
			return nil
		}
		select {
		case <-c.freed:
		case <-time.After(wait):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// tryReserve evicts entries and counts n bytes for e. If that is not possible yet, it says when to retry.
func (c *cache) tryReserve(e *entry, n int64) (wait time.Duration) {
	now, wait := time.Now(), pinTime
	for at := c.loaded.Front(); c.used > 0 && c.used+n+entryBytes > c.size; {
		if at == nil {
			return wait
		}
		old := at.Value.(*entry)
		at = at.Next()
		if old.pinnedUntil.After(now) {
			wait = min(wait, old.pinnedUntil.Sub(now))
		} else {
			old.drop()
		}
	}
	c.resize(e, n+entryBytes)
	return 0
}

// hasSpare reports whether n more bytes leave half of the shelf to loads that a reader waits for.
func (c *cache) hasSpare(n int64) bool {
	now, needed := time.Now(), c.used+n
	for at := c.loaded.Front(); at != nil && needed > c.size/2; at = at.Next() {
		if e := at.Value.(*entry); !e.pinnedUntil.After(now) {
			needed -= e.bytes
		}
	}
	return needed <= c.size/2 && len(c.firstWaiter) == 0
}

func (c *cache) resize(e *entry, n int64) {
	c.used += n - e.bytes
	c.account.Add(int(n - e.bytes))
	e.bytes = n
}

// markLoaded ends the load of e, which has n bytes now and is kept for a time.
func (c *cache) markLoaded(e *entry, n int64, pinned time.Duration) {
	c.resize(e, n+entryBytes)
	e.lruElement, e.used = c.loaded.PushBack(e), time.Now()
	e.pinLimit = e.used.Add(pinned)
	c.pin(e, e.pinLimit)
	e.finish()
}

// pin changes how long e is kept. Once that time has passed, it is never kept again.
func (c *cache) pin(e *entry, until time.Time) {
	if until.After(e.pinLimit) {
		until = e.pinLimit
	}
	e.pinnedUntil = until
	if until.IsZero() {
		e.pinLimit = until
	}
	c.wake()
}

func (c *cache) touch(e *entry) {
	e.used = time.Now()
	if e.lruElement != nil {
		c.loaded.MoveToBack(e.lruElement)
	}
}

// remove reports false if e was removed before.
func (c *cache) remove(e *entry) bool {
	if e.dropped {
		return false
	}
	e.dropped = true
	if e.lruElement != nil {
		c.loaded.Remove(e.lruElement)
	}
	c.resize(e, 0)
	c.wake()
	e.finish()
	return true
}

func (c *cache) wake() {
	select {
	case c.freed <- struct{}{}:
	default:
	}
}

func (c *cache) expire() {
	for at := c.loaded.Front(); at != nil && time.Since(at.Value.(*entry).used) >= idleTime; at = c.loaded.Front() {
		at.Value.(*entry).drop()
	}
}
