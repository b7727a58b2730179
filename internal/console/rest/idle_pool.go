package rest

import (
	"slices"
	"sync"
	"time"
)

const (
	maxIdle  = 256
	idleTime = time.Minute
)

// idlePool keeps connections or producers between requests, because they are expensive to create. A
// request takes a value out of the pool, so no two requests use it concurrently.
type idlePool[K comparable, V any] struct {
	close func(V)

	mu      sync.Mutex
	entries []idleEntry[K, V] // the oldest first
	timer   *time.Timer       // nil: not running
}

type idleEntry[K comparable, V any] struct {
	key   K
	value V
	since time.Time
}

// take removes and returns the newest value of a key, so that its older values can expire.
func (p *idlePool[K, V]) take(key K) (value V, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, e := range slices.Backward(p.entries) {
		if e.key == key {
			p.entries = slices.Delete(p.entries, i, i+1)
			return e.value, true
		}
	}
	return value, false
}

func (p *idlePool[K, V]) put(key K, value V) {
	p.mu.Lock()
	p.entries = append(p.entries, idleEntry[K, V]{key, value, time.Now()})
	excess := len(p.entries) - maxIdle
	if p.timer == nil {
		p.timer = time.AfterFunc(idleTime, p.expire)
	}
	p.mu.Unlock()
	if excess > 0 {
		p.remove(func(idleEntry[K, V]) bool { excess--; return excess >= 0 })
	}
}

func (p *idlePool[K, V]) expire() {
	p.remove(func(e idleEntry[K, V]) bool { return time.Since(e.since) >= idleTime })
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timer = nil
	if len(p.entries) > 0 {
		p.timer = time.AfterFunc(max(time.Second, idleTime-time.Since(p.entries[0].since)), p.expire)
	}
}

func (p *idlePool[K, V]) clear() {
	p.remove(func(idleEntry[K, V]) bool { return true })
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timer != nil {
		p.timer.Stop()
	}
}

func (p *idlePool[K, V]) remove(unwanted func(idleEntry[K, V]) bool) {
	var gone []V
	p.mu.Lock()
	p.entries = slices.DeleteFunc(p.entries, func(e idleEntry[K, V]) bool {
		if !unwanted(e) {
			return false
		}
		gone = append(gone, e.value)
		return true
	})
	p.mu.Unlock()
	for _, v := range gone {
		p.close(v)
	}
}
