package storage

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/commitlog"
)

const (
	trimEvery = 8 << 20 // bytes of appends between two evictions from the page cache
	// trimPerLog, times the number of busy logs, replaces trimEvery if that is more, because each
	// eviction visits every busy log.
	trimPerLog     = 64 << 10
	minWindowShare = 4 << 20 // bytes of newest records that every log keeps in the page cache
)

// pageCacheLimiter limits the page cache that the records of the last minute use to
// DirsLimits.PageCacheWindow bytes. It evicts the pages beyond that limit, and appends then reuse
// them. Fresh pages would cost more: the kernel must reclaim them, or a hypervisor must supply
// them.
//
// The logs that have written the most are trimmed first, so a slow log keeps all its pages. A round
// of trimming starts after a certain number of appended bytes, so an idle broker runs none.
type pageCacheLimiter struct {
	*env
	wake    chan struct{}
	windows map[*slot]*commitlog.PageCacheWindow // only the method run uses this map

	mu struct {
		sync.Mutex
		grown   map[*slot]struct{} // the logs that were written since pages were last evicted
		written int64              // bytes written since pages were last evicted
		dueAt   int64              // pages are evicted when the field written reaches this value
	}
}

func newPageCacheLimiter(e *env) *pageCacheLimiter {
	p := &pageCacheLimiter{env: e, wake: make(chan struct{}, 1), windows: map[*slot]*commitlog.PageCacheWindow{}}
	p.mu.grown, p.mu.dueAt = map[*slot]struct{}{}, trimEvery
	return p
}

// recordGrowth records that a partition's log has grown by about n bytes. It runs under the append
// lock.
func (p *pageCacheLimiter) recordGrowth(s *slot, n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.grown[s] = struct{}{}
	if p.mu.written += n; p.mu.written >= p.mu.dueAt {
		timeutil.Wake(p.wake)
	}
}

func (p *pageCacheLimiter) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.wake:
			p.trimWindows(p.o.Mono())
		}
	}
}

// trimWindows evicts cached pages of the logs whose recent records exceed their fair share of the
// page cache. It frees at most twice what was written since its last call, because a hypervisor
// takes back pages that stay free for a second or two.
func (p *pageCacheLimiter) trimWindows(now time.Time) {
	p.mu.Lock()
	grown, budget := p.mu.grown, 2*p.mu.written
	p.mu.grown, p.mu.written = map[*slot]struct{}{}, 0
	p.mu.dueAt = max(trimEvery, int64(len(p.windows))*trimPerLog)
	p.mu.Unlock()
	total := p.limits.Load().PageCacheWindow
	if total <= 0 {
		clear(p.windows)
		return
	}
	for s := range grown {
		if l := p.table.logOf(s); l != nil && p.windows[s] == nil && l.Load() == nil {
			p.windows[s] = commitlog.NewPageCacheWindow(l, now)
		}
	}
	var windows []*commitlog.PageCacheWindow
	var sizes []int64
	for s, w := range p.windows {
		if size, alive := w.Measure(now); alive && s.dir.offline() == nil && p.table.logOf(s) != nil {
			windows, sizes = append(windows, w), append(sizes, size)
		} else {
			delete(p.windows, s)
		}
	}
	share := max(minWindowShare, fairShare(total, sizes))
	for i, w := range windows {
		if over := sizes[i] - share; over > 0 && budget > 0 {
			budget -= w.Evict(min(over, budget))
		}
	}
}

// fairShare returns the largest limit for which the sizes, each capped at that limit, fit into
// total.
func fairShare(total int64, sizes []int64) int64 {
	left := total
	for i, size := range slices.Sorted(slices.Values(sizes)) {
		if share := left / int64(len(sizes)-i); size > share {
			return share
		}
		left -= size
	}
	return total
}

// DefaultPageCacheWindow is the default of DirsLimits.PageCacheWindow for a machine or container with that much
// memory: a twentieth of the memory, but at least the smaller of 1 GiB and half the memory.
func DefaultPageCacheWindow(memory int64) int64 { return max(memory/20, min(memory/2, 1<<30)) }
