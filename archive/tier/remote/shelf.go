package remote

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/memory"
)

const (
	// keepTime is how long a span waits for its reader. Without that, a crowd of readers would push
	// out each other's spans before any was read.
	keepTime = 10 * time.Second
	// returnTime is how much of keepTime is left for a reader that has had a part, or is probably
	// gone.
	returnTime = 2 * time.Second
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

	bytes     int64         // what its shelf counts
	place     *list.Element // nil until it is loaded; it cannot be evicted before
	used      time.Time
	keepUntil time.Time // it is not evicted before
	keepLimit time.Time // of keepUntil
}

// shelf bounds the bytes of some entries, loads in flight included. An entry that is larger than
// the shelf gets it alone. All methods but admit need mu held.
type shelf struct {
	mu         *sync.Mutex
	account    memory.Account
	size, used int64
	loaded     list.List     // of *entry, the least recently used first
	turn       chan struct{} // held by the first load that waits for room
	freed      chan struct{} // wakes that load
}

func newShelf(mu *sync.Mutex, pool *memory.Pool, size int64) *shelf {
	return &shelf{
		mu: mu, account: memory.Account{Pool: pool}, size: size,
		turn: make(chan struct{}, 1), freed: make(chan struct{}, 1),
	}
}

// admit waits until n bytes are counted for e. Loads get room in the order of their calls.
func (h *shelf) admit(ctx context.Context, e *entry, n int64) error {
	select {
	case h.turn <- struct{}{}:
		defer func() { <-h.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		h.mu.Lock()
		wait := h.take(e, n)
		h.mu.Unlock()
		if wait == 0 {
			return nil
		}
		select {
		case <-h.freed:
		case <-time.After(wait):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// take evicts entries and counts n bytes for e. If that is not possible yet, it says when to retry.
func (h *shelf) take(e *entry, n int64) (wait time.Duration) {
	now, wait := time.Now(), keepTime
	for at := h.loaded.Front(); h.used > 0 && h.used+n+entryBytes > h.size; {
		if at == nil {
			return wait
		}
		old := at.Value.(*entry)
		at = at.Next()
		if old.keepUntil.After(now) {
			wait = min(wait, old.keepUntil.Sub(now))
		} else {
			old.drop()
		}
	}
	h.resize(e, n+entryBytes)
	return 0
}

// hasSpare reports whether n more bytes leave half of the shelf to loads that a reader waits for.
func (h *shelf) hasSpare(n int64) bool {
	now, needed := time.Now(), h.used+n
	for at := h.loaded.Front(); at != nil && needed > h.size/2; at = at.Next() {
		if e := at.Value.(*entry); !e.keepUntil.After(now) {
			needed -= e.bytes
		}
	}
	return needed <= h.size/2 && len(h.turn) == 0
}

func (h *shelf) resize(e *entry, n int64) {
	h.used += n - e.bytes
	h.account.Add(int(n - e.bytes))
	e.bytes = n
}

// shelve ends the load of e, which has n bytes now and is kept for a time.
func (h *shelf) shelve(e *entry, n int64, kept time.Duration) {
	h.resize(e, n+entryBytes)
	e.place, e.used = h.loaded.PushBack(e), time.Now()
	e.keepLimit = e.used.Add(kept)
	h.keep(e, e.keepLimit)
	e.finish()
}

// keep changes how long e is kept. Once that time has passed, it is never kept again.
func (h *shelf) keep(e *entry, until time.Time) {
	if until.After(e.keepLimit) {
		until = e.keepLimit
	}
	e.keepUntil = until
	if until.IsZero() {
		e.keepLimit = until
	}
	h.wake()
}

func (h *shelf) touch(e *entry) {
	e.used = time.Now()
	if e.place != nil {
		h.loaded.MoveToBack(e.place)
	}
}

// remove reports false if e was removed before.
func (h *shelf) remove(e *entry) bool {
	if e.dropped {
		return false
	}
	e.dropped = true
	if e.place != nil {
		h.loaded.Remove(e.place)
	}
	h.resize(e, 0)
	h.wake()
	e.finish()
	return true
}

func (h *shelf) wake() {
	select {
	case h.freed <- struct{}{}:
	default:
	}
}

func (h *shelf) expire() {
	for at := h.loaded.Front(); at != nil && time.Since(at.Value.(*entry).used) >= idleTime; at = h.loaded.Front() {
		at.Value.(*entry).drop()
	}
}
