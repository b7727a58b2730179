package commitlog

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"
)

// FileCache limits the open segment files and index mappings of all logs in a process, so that ten
// thousand partitions run with a thousand descriptors. It opens a file when it is needed, and
// closes idle files by the clock algorithm.
//
// A file that is in use is never closed. If all are in use, the cache exceeds its limit and makes
// nobody wait. It closes files without unsynced writes first. Any other file is synced before it is
// closed, because a write-back error would be lost with the descriptor.
type FileCache struct {
	Evictions PageCacheEvictions // enables and counts evictions from the kernel's page cache

	lastTailRead atomic.Int64 // wall clock, ms, of the last read at the end of a log; see ColdReadLimit

	// indexes holds the index mappings. It is this cache itself, unless its limit exceeds
	// maxIndexMappings.
	indexes *FileCache

	max   atomic.Int64
	used  atomic.Int64 // number of entries that are in use and cannot be closed
	maps  mappings     // mappings of .log files, which have a limit of their own
	paths pathStore
	mu    struct {
		sync.Mutex
		ring          []evictable
		hand          int
		pending       int // number of entries that are reserved and not added yet
		shortSearches int // number of upcoming evictions that search only shortSearch entries
	}
}

// maxIndexMappings stays well below vm.max_map_count, which does not rise with the limit on
// descriptors.
const maxIndexMappings = 10_000

// NewFileCache returns a cache that holds maxOpen files at most.
func NewFileCache(maxOpen int) *FileCache {
	c := &FileCache{}
	c.SetMax(maxOpen)
	c.indexes = c
	if maxOpen > maxIndexMappings {
		c.indexes = NewFileCache(maxIndexMappings)
	}
	return c
}

// SetMax changes the limit. If the limit decreases, the idle files above it are closed immediately.
func (c *FileCache) SetMax(maxOpen int) {
	if n := int64(max(maxOpen, 8)); c.max.Swap(n) > n {
		c.makeRoom()
		c.cancelReservation()
	}
}

// OpenCount is the number of files and mappings that are open now.
func (c *FileCache) OpenCount() (n int) {
	if c.indexes != c {
		n = c.indexes.OpenCount()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return n + len(c.mu.ring)
}

// nearLimit reports whether three quarters of the allowed files are in use. Readers should then
// leave the rest for writes and syncs.
func (c *FileCache) nearLimit() bool { return c.used.Load()*4 >= c.max.Load()*3 }

// evictable is the cache's view of a resource of any type.
type evictable interface {
	// canEvict reports whether the resource has been idle since the cache's clock algorithm last
	// visited it, and clears its recently-used bit.
	canEvict(dirtyToo bool) bool
	evict() bool       // closes the resource unless it is in use
	setCacheIndex(int) // sets the resource's index in the cache's ring, or -1; needs the cache's lock
	cacheIndex() int
}

// makeRoom reserves a slot for a later add or cancelReservation, and closes idle resources until
// the cache is within its limit.
func (c *FileCache) makeRoom() {
	c.reserve()
	var busy []evictable // resources that were acquired again before they could be closed
	for len(busy) < 16 {
		v := c.takeIdleResource()
		if v == nil {
			break
		}
		if !v.evict() {
			c.reserve()
			busy = append(busy, v)
		}
	}
	for _, v := range busy {
		c.add(v)
	}
}

// reserve counts one more cache entry as taken, for a later call of add.
func (c *FileCache) reserve() {
	c.mu.Lock()
	c.mu.pending++
	c.mu.Unlock()
}

// shortSearch is how many entries an eviction examines to find one without unsynced writes, after a
// search of the whole ring has found none. Without this bound, each append would visit all open
// files just when the syncs are falling behind.
const shortSearch = 64

// takeIdleResource takes an idle resource out of the ring, if possible one without unsynced writes.
// It returns nil if the cache has room or no resource is idle.
func (c *FileCache) takeIdleResource() evictable {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.mu.ring)+c.mu.pending <= int(c.max.Load()) {
		return nil
	}
	whole := 2 * len(c.mu.ring)
	search := whole
	if c.mu.shortSearches > 0 {
		c.mu.shortSearches--
		search = min(whole, shortSearch)
	}
	for step := range 3 * len(c.mu.ring) {
		if c.mu.hand >= len(c.mu.ring) {
			c.mu.hand = 0
		}
		v := c.mu.ring[c.mu.hand]
		if v.canEvict(step >= search) {
			if step >= whole {
				c.mu.shortSearches = len(c.mu.ring) / shortSearch
			}
			c.dropLocked(v)
			return v
		}
		c.mu.hand++
	}
	return nil
}

// closeOneIdle closes one idle resource to free a descriptor, even below the limit. It reports whether there was one.
func (c *FileCache) closeOneIdle() bool {
	all := int(c.max.Load())
	c.mu.Lock()
	c.mu.pending += all
	c.mu.Unlock()
	v := c.takeIdleResource()
	c.mu.Lock()
	c.mu.pending -= all
	c.mu.Unlock()
	if v == nil {
		return false
	}
	if !v.evict() {
		c.reserve()
		c.add(v)
		return false
	}
	return true
}

// add puts v into a cache entry that was reserved before.
func (c *FileCache) add(v evictable) {
	c.mu.Lock()
	c.mu.pending--
	v.setCacheIndex(len(c.mu.ring))
	c.mu.ring = append(c.mu.ring, v)
	c.mu.Unlock()
}

// cancelReservation releases a cache entry that was reserved and is not needed.
func (c *FileCache) cancelReservation() {
	c.mu.Lock()
	c.mu.pending--
	c.mu.Unlock()
}

func (c *FileCache) drop(v evictable) {
	c.mu.Lock()
	c.dropLocked(v)
	c.mu.Unlock()
}

func (c *FileCache) dropLocked(v evictable) {
	i, last := v.cacheIndex(), len(c.mu.ring)-1
	if i < 0 {
		return
	}
	c.mu.ring[i] = c.mu.ring[last]
	c.mu.ring[i].setCacheIndex(i)
	c.mu.ring[last] = nil
	c.mu.ring = c.mu.ring[:last]
	v.setCacheIndex(-1)
}

// errRetired indicates that a segment is no longer part of the log: it was truncated, compacted,
// moved or deleted. The caller retries with the current list of segments.
var errRetired = errors.New("the log segment was replaced or deleted while in use")

// retiredBit is set in resource.state once it may not be acquired any more.
const retiredBit = 1 << 62

// resource is a file or a mapping that is opened at its first use and stays open while anybody uses it.
type resource[T io.Closer] struct {
	cache       *FileCache
	open        func() (T, error)
	dirty       func() bool // reports unsynced writes, for which the cache closes other files first; may be nil
	beforeEvict func(T)     // called before an eviction closes the resource; may be nil

	// state is 0 while the resource is closed, and 1+n while it is open and has n users. Once it is
	// retired, state is retiredBit+n.
	state   atomic.Int64
	touched atomic.Bool
	at      int     // slot in the cache's ring, guarded by the cache's lock
	mapped  mapSlot // the file's current mapping, if it is a .log file
	mu      sync.Mutex
	v       T // the open file or mapping; written under mu while state is 0
}

func newResource[T io.Closer](c *FileCache, open func() (T, error)) *resource[T] {
	return &resource[T]{cache: c, open: open, at: -1}
}

// acquire returns the open file; the caller must release it. Error: errRetired, or that of opening.
func (r *resource[T]) acquire() (T, error) {
	for {
		n := r.state.Load()
		switch {
		case n&retiredBit != 0:
			var none T
			return none, errRetired
		case n == 0:
			if err := r.load(); err != nil {
				var none T
				return none, err
			}
		case r.state.CompareAndSwap(n, n+1):
			if n == 1 {
				r.cache.used.Add(1)
			}
			if !r.touched.Load() {
				r.touched.Store(true)
			}
			return r.v, nil
		}
	}
}

// load opens the file. Concurrent callers wait.
func (r *resource[T]) load() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.state.Load() != 0 {
		return nil
	}
	r.cache.makeRoom()
	v, err := r.open()
	if err != nil {
		r.cache.cancelReservation()
		return err
	}
	r.v = v
	r.touched.Store(true)
	r.cache.add(r)
	r.state.Store(1)
	return nil
}

// adopt takes over an open file. The resource must not be shared yet.
func (r *resource[T]) adopt(v T) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cache.makeRoom()
	r.v = v
	r.touched.Store(true)
	r.cache.add(r)
	r.state.Store(1)
}

// retired reports whether retire was called.
func (r *resource[T]) retired() bool { return r.state.Load()&retiredBit != 0 }

func (r *resource[T]) release() {
	switch r.state.Add(-1) {
	case 1:
		r.cache.used.Add(-1)
	case retiredBit:
		r.cache.used.Add(-1)
		r.close() // no sync is needed: a retired file gets no writes
	}
}

// retire makes later calls of acquire fail, and reports whether the resource is idle. An idle
// resource is closed immediately, and one in use is closed by its last user.
func (r *resource[T]) retire() (idle bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for {
		n := r.state.Load()
		switch {
		case n&retiredBit != 0:
			return n == retiredBit
		case n == 0:
			if r.state.CompareAndSwap(0, retiredBit) {
				return true
			}
		case r.state.CompareAndSwap(n, n-1|retiredBit):
			r.cache.drop(r)
			if n == 1 {
				r.close()
			}
			return n == 1
		}
	}
}

func (r *resource[T]) canEvict(dirtyToo bool) bool {
	n := r.state.Load()
	if n&retiredBit != 0 {
		return true // the resource was retired during its eviction, and need only be dropped
	}
	if n != 1 || r.touched.Swap(false) {
		return false
	}
	return dirtyToo || r.dirty == nil || !r.dirty()
}

// evict closes an idle resource that the cache has taken out of its ring.
func (r *resource[T]) evict() bool {
	if !r.mu.TryLock() {
		return false
	}
	defer r.mu.Unlock()
	n := r.state.Load()
	if n&retiredBit != 0 || n == 0 {
		return true
	}
	if n != 1 {
		return false
	}
	if r.beforeEvict != nil {
		r.beforeEvict(r.v)
	}
	if !r.state.CompareAndSwap(1, 0) {
		return r.state.Load()&retiredBit != 0
	}
	r.close()
	return true
}

func (r *resource[T]) close() {
	r.mapped.end()
	_ = r.v.Close()
}

func (r *resource[T]) setCacheIndex(i int) { r.at = i }
func (r *resource[T]) cacheIndex() int     { return r.at }
