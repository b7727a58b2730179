package storage

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/storage/commitlog"
)

const (
	notifyEveryBytes = 256 << 10 // a log is brought to the preallocator's notice each time it has grown by this much
	adjustInterval   = 100 * time.Millisecond
	rateWindow       = 300 * time.Millisecond // a write rate is an average over about this time
	busyRate         = 128 << 10              // bytes a second from which a log gets space
	secondsAhead     = 4                      // of writes, for which space is reserved
	idleAfter        = 3 * time.Second        // below busyRate, until the space is released
	releaseAfter     = time.Minute            // the same on a disk that is never quiet
	quietBytes       = 2 << 20                // a disk is quiet while its running syncs cover less
	minFreeBudget    = 512 << 20              // all space is released this far above the disk's reserve, and taken from twice as far
)

// preallocator gives the busy logs of one directory space ahead of their appends, and takes it back. It does both between
// syncs: the kernel blocks writes to a file meanwhile, and would queue its own reads behind the sync. Idle logs cost nothing.
type preallocator struct {
	*env
	dir     *directory
	wake    chan struct{}
	syncing atomic.Int64 // bytes that the running syncs cover
	mu      struct {
		sync.Mutex
		watched map[*slot]*writeRate
	}
}

// writeRate estimates how fast a log grows.
type writeRate struct {
	bytes      int64 // slot.grown at the last update
	at, busyAt time.Time
	perSecond  float64
	hasSpace   bool // the log may have been given some
}

func (r *writeRate) update(bytes int64, now time.Time) {
	elapsed, window := now.Sub(r.at).Seconds(), rateWindow.Seconds()
	r.perSecond = (r.perSecond*window + float64(bytes-r.bytes)) / (window + elapsed)
	r.bytes, r.at = bytes, now
	if r.perSecond >= busyRate {
		r.busyAt = now
	}
}

// paddingBlock is the block size that suits the rate. Each sync writes some of the zeros, and a request for many slow
// partitions may start a block in all of them at once.
func (r *writeRate) paddingBlock(syncEvery time.Duration) int64 {
	switch {
	case r.perSecond*syncEvery.Seconds() < 512<<10:
		return 0
	case r.perSecond >= 16<<20:
		return 128 << 10
	case r.perSecond >= 1<<20:
		return 64 << 10
	}
	return 0
}

// grew counts n new bytes of a slot's log. It runs under the append lock.
func (p *preallocator) grew(s *slot, n int64) {
	total := s.grown.Add(n)
	if total%notifyEveryBytes >= n {
		return
	}
	p.pages.grew(s, max(n, notifyEveryBytes))
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.watched[s] == nil {
		now := p.o.Mono()
		p.mu.watched[s] = &writeRate{bytes: total, at: now, busyAt: now}
		if len(p.mu.watched) == 1 {
			notify(p.wake)
		}
	}
}

// trackSync runs a sync that covers n bytes. The moment after the last sync of a round is the best one for a review.
func (p *preallocator) trackSync(n int64, sync func() error) error {
	p.syncing.Add(n)
	err := sync()
	if left := p.syncing.Add(-n); left < quietBytes && left+n >= quietBytes {
		notify(p.wake)
	}
	return err
}

func (p *preallocator) run(ctx context.Context) {
	var again <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.wake:
		case <-again:
		}
		if p.adjustAll() {
			again = time.After(adjustInterval)
		}
	}
}

// adjustAll reviews the watched logs and reports whether there were any.
func (p *preallocator) adjustAll() bool {
	p.mu.Lock()
	watched := maps.Clone(p.mu.watched)
	p.mu.Unlock()
	for s, rate := range watched {
		rate.update(s.grown.Load(), p.o.Mono())
		if l := p.table.logOf(s); l == nil || !p.adjust(l, rate, p.dir.syncs.flushAfter(s)) {
			p.mu.Lock()
			delete(p.mu.watched, s)
			p.mu.Unlock()
		}
	}
	return len(watched) > 0
}

// adjust adjusts the space of one log and reports whether the log needs further reviews.
func (p *preallocator) adjust(l *commitlog.Log, rate *writeRate, syncEvery time.Duration) bool {
	budget, idle := p.dir.watch.budget.Load(), rate.at.Sub(rate.busyAt)
	if syncEvery > flushRecheck && p.diskQuiet() { // no sync will do it soon
		_ = l.FinishRolls() // the next review retries
	}
	if budget < minFreeBudget || idle >= idleAfter && p.diskQuiet() || idle >= releaseAfter {
		return rate.hasSpace && !l.ReleaseSpace()
	}
	if rate.perSecond < busyRate || budget < 2*minFreeBudget {
		return true
	}
	rate.hasSpace = true
	l.SetPadding(rate.paddingBlock(syncEvery))
	for p.diskQuiet() && p.hasRoom(budget) && l.Preallocate(int64(rate.perSecond*secondsAhead)) {
	}
	return true
}

// hasRoom reports whether more may be reserved. The write budget learns of reservations only at its next measurement, so
// they take at most half of it until then.
func (p *preallocator) hasRoom(budget int64) bool {
	total, free, err := p.dir.fs.Space(p.dir.path)
	return err == nil && free-p.limits.Load().Reserve.of(total) >= max(2*minFreeBudget, budget/2)
}

func (p *preallocator) diskQuiet() bool {
	return p.syncing.Load() < quietBytes && p.dir.watch.stalled.Load() == nil
}
