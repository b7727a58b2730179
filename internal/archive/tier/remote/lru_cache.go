package remote

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// pinTime is how long a loaded range of batches (a span) is protected from eviction while it waits
	// for its reader. Without that, many concurrent readers would evict each other's spans before any
	// was read.
	pinTime = 10 * time.Second
	// shortPinTime protects cached batches from eviction in place of pinTime, once their reader has
	// read some of them or has probably gone away.
	shortPinTime = 2 * time.Second
	// idleTime is how long an unused entry stays in the cache if no other entry needs its memory.
	idleTime = 30 * time.Second
	// entryBytes is added to each entry's size for its bookkeeping.
	entryBytes = 4 << 10
)

// entry is the cache's bookkeeping for a span, a catalog or an index. It exists from the start of
// the load.
type entry struct {
	ended   context.Context // done when the load has ended, or the entry was dropped
	finish  context.CancelFunc
	err     error  // the error of the load
	drop    func() // removes the entry from the cache and from the Reader's maps
	dropped bool

	bytes       int64         // the size that the cache counts for the entry
	lruElement  *list.Element // nil until the entry is loaded; only then can it be evicted
	used        time.Time
	pinnedUntil time.Time // the entry is not evicted before this time
	pinLimit    time.Time // the latest time to which pinnedUntil may be moved
}

// cache is an LRU cache with a limit in bytes.
//
// A load reserves its bytes before it reads from the object store, so the limit also covers the
// loads in flight, however many readers there are. Unlike in a plain LRU cache, a loaded entry can
// be pinned for a short time, and a load that finds only pinned entries waits. So under pressure
// readers take turns, and do not evict each other's data unread. An entry that is larger than the
// whole cache is admitted once the cache is empty. All methods but reserve need mu held.
type cache struct {
	mu          *sync.Mutex
	account     memory.Account
	size, used  int64
	loaded      list.List       // the loaded entries (*entry), the least recently used first
	firstWaiter tasks.Semaphore // a lock, held by the load that is first in line for memory
	freed       chan struct{}   // wakes the first waiting load when memory may have become free
}

func newCache(mu *sync.Mutex, pool *memory.Pool, size int64) *cache {
	return &cache{
		mu: mu, account: memory.Account{Pool: pool}, size: size,
		firstWaiter: make(tasks.Semaphore, 1), freed: make(chan struct{}, 1),
	}
}

// reserve waits until the cache has room for n bytes, and reserves them for e. Loads get room in
// the order of their calls.
func (c *cache) reserve(ctx context.Context, e *entry, n int64) error {
	if err := c.firstWaiter.Acquire(ctx); err != nil {
		return err
	}
	defer c.firstWaiter.Release()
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

// tryReserve evicts entries as needed, reserves n bytes for e, and returns 0. If too much is pinned
// or still loading, it returns how long to wait before the next try.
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

// hasSpare reports whether read-ahead may take n more bytes. Half of the cache must remain free or
// evictable, for the loads that a reader is waiting for.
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

// markLoaded ends the load of e and wakes its readers. n is the entry's final size, and pinned is
// how long it is protected from eviction.
func (c *cache) markLoaded(e *entry, n int64, pinned time.Duration) {
	c.resize(e, n+entryBytes)
	e.lruElement, e.used = c.loaded.PushBack(e), time.Now()
	e.pinLimit = e.used.Add(pinned)
	c.pin(e, e.pinLimit)
	e.finish()
}

// pin protects e from eviction until the given time, but not beyond the limit that markLoaded has
// set. The zero time unpins the entry for good.
func (c *cache) pin(e *entry, until time.Time) {
	if until.After(e.pinLimit) {
		until = e.pinLimit
	}
	e.pinnedUntil = until
	if until.IsZero() {
		e.pinLimit = until
	}
	timeutil.Wake(c.freed)
}

func (c *cache) touch(e *entry) {
	e.used = time.Now()
	if e.lruElement != nil {
		c.loaded.MoveToBack(e.lruElement)
	}
}

// remove takes e out of the cache and frees its bytes. It returns false if e was removed before.
func (c *cache) remove(e *entry) bool {
	if e.dropped {
		return false
	}
	e.dropped = true
	if e.lruElement != nil {
		c.loaded.Remove(e.lruElement)
	}
	c.resize(e, 0)
	timeutil.Wake(c.freed)
	e.finish()
	return true
}

func (c *cache) dropIdle() {
	for at := c.loaded.Front(); at != nil && time.Since(at.Value.(*entry).used) >= idleTime; at = c.loaded.Front() {
		at.Value.(*entry).drop()
	}
}
