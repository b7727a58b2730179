package storage

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/commitlog"
)

const (
	notifyEveryBytes = 256 << 10 // the preallocator is notified each time a log has grown by this much
	adjustInterval   = 100 * time.Millisecond
	rateWindow       = 300 * time.Millisecond // a write rate is an average over about this time
	busyRate         = 128 << 10              // bytes per second from which a log gets preallocated space
	secondsAhead     = 4                      // space is reserved for this many seconds of writes
	idleAfter        = 3 * time.Second        // time below busyRate after which the space is released
	// releaseAfter is the idle time after which a log's preallocated space is released even if the
	// disk is busy with syncs.
	releaseAfter = time.Minute
	quietBytes   = 2 << 20 // a disk counts as quiet while its running syncs cover fewer bytes than this
	// If fewer than minFreeBudget bytes are left above the disk's reserve, all preallocated space is
	// released. Preallocating needs twice as many free bytes.
	minFreeBudget = 512 << 20
)

// preallocator reserves disk space ahead of the appends of the busy logs in one directory, and
// releases it when they become idle. A sync then need not allocate blocks, which would block
// appends to that file. Preallocating whole segments would fill the disk when there are many
// partitions, so each log gets a few seconds' worth of space at its measured write rate.
//
// If possible, space is reserved and released between syncs. The kernel blocks writes to the file
// during both operations, and the disk reads that they need would be queued behind the sync. Only
// logs that have grown recently are watched, so idle logs cost nothing.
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
	bytes      int64 // the bytes written to the log in this run, as of the last update
	at, busyAt time.Time
	perSecond  float64
	syncs      int32   // the syncs of the log's segments in this run, as of the last update
	syncRate   float64 // segment syncs per second
	hasSpace   bool    // the log may have preallocated space
}

func (r *writeRate) update(bytes int64, syncs int32, now time.Time) {
	elapsed, window := now.Sub(r.at).Seconds(), rateWindow.Seconds()
	r.perSecond = (r.perSecond*window + float64(bytes-r.bytes)) / (window + elapsed)
	r.syncRate = (r.syncRate*window + float64(syncs-r.syncs)) / (window + elapsed)
	r.bytes, r.syncs, r.at = bytes, syncs, now
	if r.perSecond >= busyRate {
		r.busyAt = now
	}
}

// paddingBlock returns the block size to which the log's writes should be padded, or 0 for no
// padding. Logs with few bytes between two syncs of their segments get none: each sync would write
// some of the zeros, and one request for many slow partitions could start a new block in all of them.
func (r *writeRate) paddingBlock(syncEvery time.Duration) int64 {
	switch {
	case r.perSecond*min(syncEvery.Seconds(), 1/r.syncRate) < 512<<10:
		return 0
	case r.perSecond >= 16<<20:
		return 128 << 10
	case r.perSecond >= 1<<20:
		return 64 << 10
	}
	return 0
}

// recordGrowth records that a partition's log has grown by n bytes. It runs under the append lock.
func (p *preallocator) recordGrowth(s *slot, n int64) {
	total := s.totalWritten.Add(n)
	if total%notifyEveryBytes >= n {
		return
	}
	p.pageCache.recordGrowth(s, max(n, notifyEveryBytes))
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.watched[s] == nil {
		now := p.o.Mono()
		p.mu.watched[s] = &writeRate{bytes: total, syncs: s.syncing.segmentSyncs.Load(), at: now, busyAt: now}
		if len(p.mu.watched) == 1 {
			timeutil.Wake(p.wake)
		}
	}
}

// trackSync runs a sync that covers n bytes, and counts them as being synced meanwhile. If the disk
// is quiet afterwards, it wakes the preallocator, because that is the best moment to reserve space.
func (p *preallocator) trackSync(n int64, sync func() error) error {
	p.syncing.Add(n)
	err := sync()
	if left := p.syncing.Add(-n); left < quietBytes && left+n >= quietBytes {
		timeutil.Wake(p.wake)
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

// adjustAll reserves or releases disk space for the logs that have grown lately, and reports
// whether there were any such logs.
func (p *preallocator) adjustAll() bool {
	p.mu.Lock()
	watched := maps.Clone(p.mu.watched)
	p.mu.Unlock()
	for s, rate := range watched {
		rate.update(s.totalWritten.Load(), s.syncing.segmentSyncs.Load(), p.o.Mono())
		if l := p.table.logOf(s); l == nil || !p.adjustSpace(l, rate, p.dir.syncs.flushAfter(s)) {
			p.mu.Lock()
			delete(p.mu.watched, s)
			p.mu.Unlock()
		}
	}
	return len(watched) > 0
}

// adjustSpace reserves or releases space for one log, and reports whether the log must still be
// watched.
func (p *preallocator) adjustSpace(l *commitlog.Log, rate *writeRate, syncEvery time.Duration) bool {
	budget, idle := p.dir.watch.space.BytesLeftForProducers(), rate.at.Sub(rate.busyAt)
	if syncEvery > flushRecheck && p.diskQuiet() { // no sync will finish the log's rolls soon
		_ = l.FinishSegmentRolls() // the next call retries
	}
	if budget < minFreeBudget || idle >= idleAfter && p.diskQuiet() || idle >= releaseAfter {
		return rate.hasSpace && !l.ReleasePreallocatedSpace()
	}
	if rate.perSecond < busyRate || budget < 2*minFreeBudget {
		return true
	}
	rate.hasSpace = true
	l.SetWritePadding(rate.paddingBlock(syncEvery))
	for p.diskQuiet() && p.hasRoom(budget) && l.Preallocate(int64(rate.perSecond*secondsAhead)) {
	}
	return true
}

// hasRoom reports whether more space may be reserved. Reservations are not subtracted from the
// known free space until it is measured again. Until then they may take at most half of the bytes
// above the disk's reserve.
func (p *preallocator) hasRoom(budget int64) bool {
	total, free, err := p.dir.fs.Space(p.dir.path)
	return err == nil && free-p.limits.Load().Reserve.bytesFor(total) >= max(2*minFreeBudget, budget/2)
}

func (p *preallocator) diskQuiet() bool {
	return p.syncing.Load() < quietBytes && p.dir.watch.stalled.Load() == nil
}
