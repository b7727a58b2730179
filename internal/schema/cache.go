package schema

import "sync"

// EstimateParsedSize estimates the memory that the source uses once it is parsed.
func (s Source) EstimateParsedSize() int {
	const perSchema, perTextByte = 2048, 16
	text := len(s.Text)
	for _, i := range s.Imports {
		text += len(i.Text)
	}
	return perSchema + perTextByte*text
}

// Cache keeps parsed schemas within a limit of memory. It evicts the oldest first, so that a hit
// needs only a read lock. The newest always stays, even if it alone exceeds the limit. A Cache is
// safe for concurrent use. The limit of the zero value is 0.
type Cache[K comparable, V any] struct {
	mu              sync.RWMutex
	values          map[K]V
	queue           []cacheEntry[K] // the oldest first
	bytes, maxBytes int
}

type cacheEntry[K comparable] struct {
	key   K
	bytes int
}

// SetLimit sets the memory limit of the cache. It takes effect at the next Put.
func (c *Cache[K, V]) SetLimit(maxBytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.maxBytes = maxBytes
}

// Get returns the value of a key, if it is cached.
func (c *Cache[K, V]) Get(key K) (value V, ok bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	value, ok = c.values[key]
	return value, ok
}

// Put caches a value that takes the given bytes of memory, unless the key already has a value.
func (c *Cache[K, V]) Put(key K, value V, bytes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.values[key]; ok {
		return
	}
	if c.values == nil {
		c.values = map[K]V{}
	}
	c.values[key], c.queue, c.bytes = value, append(c.queue, cacheEntry[K]{key, bytes}), c.bytes+bytes
	for c.bytes > c.maxBytes && len(c.queue) > 1 {
		delete(c.values, c.queue[0].key)
		c.bytes -= c.queue[0].bytes
		c.queue[0], c.queue = cacheEntry[K]{}, c.queue[1:]
	}
}
