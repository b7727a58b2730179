package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// tickInterval is how often the lease records that the process runs.
	tickInterval = 100 * time.Millisecond
	// maxProcessPause is the longest process pause that does not revoke the lease. After a longer
	// one the broker may have been fenced, and appends would make its logs diverge.
	maxProcessPause = 500 * time.Millisecond
	// renewTimeout bounds one attempt to get the controller's confirmation.
	renewTimeout = 5 * time.Second
	// pauseLogInterval is the shortest time between two log lines about pauses.
	pauseLogInterval = 10 * time.Second
)

// LeadershipLease is the evidence that this process still leads the partitions that its metadata
// image assigns to it. A pause of the process revokes the lease, and the first goroutine that reads
// the clock afterwards detects the pause. A barrier through the metadata log renews the lease.
// Leaders whose followers are silent ask for a renewal too. No method blocks.
type LeadershipLease struct {
	mono  func() time.Time
	begin time.Time
	// These times are in nanoseconds since begin, and 0 before their first event.
	lastTick  atomic.Int64 // 0 also while pauses are not detected
	resumed   atomic.Int64 // when the last pause was detected
	confirmed atomic.Int64 // when the last successful barrier began
	wanted    atomic.Int64 // a renewal must begin at or after this time
	heard     atomic.Int64 // last contact with a controller

	pauses    atomic.Int64  // number of pauses detected
	pausedFor atomic.Int64  // total length of the pauses in nanoseconds
	wake      chan struct{} // capacity 1: wanted has risen
	revoking  sync.Mutex    // held while a pause is counted
}

func newLease(mono func() time.Time) *LeadershipLease {
	return &LeadershipLease{mono: mono, begin: mono(), wake: make(chan struct{}, 1)}
}

// Lease returns this process's lease.
func (m *Member) Lease() *LeadershipLease { return m.lease }

// Resumed returns when the last process pause ended, or zero if the controller has confirmed this
// process since. It costs one clock read, so it can be called at each append.
func (l *LeadershipLease) Resumed() time.Time {
	l.detectPause()
	if resumed := l.resumed.Load(); resumed > l.confirmed.Load() {
		return l.timeOf(resumed)
	}
	return time.Time{}
}

// Confirmed returns when the last successful renewal began. This broker's partitions have applied
// everything that the controller decided before that time. It is zero before the first renewal.
func (l *LeadershipLease) Confirmed() time.Time { return l.timeOf(l.confirmed.Load()) }

// LastControllerContact returns when this broker was last in touch with a controller, and followed its log.
func (l *LeadershipLease) LastControllerContact() time.Time { return l.timeOf(l.heard.Load()) }

// Renew asks the controller to confirm this broker's leaderships, unless the last confirmation
// began at the given time or later.
func (l *LeadershipLease) Renew(since time.Time) { l.requestRenewal(max(1, int64(since.Sub(l.begin)))) }

func (l *LeadershipLease) requestRenewal(at int64) {
	for old := l.wanted.Load(); at > max(old, l.confirmed.Load()); old = l.wanted.Load() {
		if l.wanted.CompareAndSwap(old, at) {
			timeutil.Wake(l.wake)
		}
	}
}

func (l *LeadershipLease) now() int64 { return max(1, int64(l.mono().Sub(l.begin))) }

func (l *LeadershipLease) timeOf(at int64) time.Time {
	if at == 0 {
		return time.Time{}
	}
	return l.begin.Add(time.Duration(at))
}

// recordPeerContact records that this broker is in contact with a controller now.
func (l *LeadershipLease) recordPeerContact() { l.heard.Store(l.now()) }

// detectPause revokes the lease if the process was paused, and returns the time that it read. Only
// one caller counts each pause.
func (l *LeadershipLease) detectPause() (now int64) {
	if now = l.now(); l.pauseBefore(now) == 0 {
		return now
	}
	l.revoking.Lock()
	defer l.revoking.Unlock()
	if pause := l.pauseBefore(now); pause > 0 {
		l.resumed.Store(now) // stored first, so that a reader of the new tick also sees the pause
		l.lastTick.Store(now)
		l.pausedFor.Add(pause)
		l.pauses.Add(1)
		l.requestRenewal(now)
	}
	return now
}

// pauseBefore returns the length of the pause that ended at now, or 0.
func (l *LeadershipLease) pauseBefore(now int64) int64 {
	if last := l.lastTick.Load(); last != 0 && now-last > int64(maxProcessPause) {
		return now - last
	}
	return 0
}

// run records the time every tickInterval, so that a longer gap shows a pause, until ctx ends.
func (l *LeadershipLease) run(ctx context.Context) {
	l.lastTick.CompareAndSwap(0, l.now())
	timer := time.NewTimer(timeutil.UntilTick(time.Now(), tickInterval))
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			l.lastTick.Store(0) // turns pause detection off
			return
		}
		l.recordTick()
		timer.Reset(timeutil.UntilTick(time.Now(), tickInterval))
	}
}

// recordTick records that the process is running. It stores the time that detectPause has read,
// because reading the clock again could hide a pause between the two reads.
func (l *LeadershipLease) recordTick() { l.lastTick.Store(l.detectPause()) }

// runLease renews the lease on demand. After a barrier, the image has all that the controller
// decided before it. It also logs pauses: that is done here because logging can block, and the
// lease's ticks must not.
func (m *Member) runLease(ctx context.Context) {
	l := m.lease
	var logged pauseStats
	for {
		select {
		case <-l.wake:
		case <-ctx.Done():
			return
		}
		for ctx.Err() == nil && l.wanted.Load() > l.confirmed.Load() {
			began := l.detectPause()
			if m.confirmWithController(ctx) {
				l.confirmed.Store(began)
			} else {
				timeutil.Sleep(ctx.Done(), retryInterval)
			}
			if now := l.pauseTotals(); now.pauses > logged.pauses && now.at.Sub(logged.at) >= pauseLogInterval {
				m.o.Logger.Warn("this process was paused: it was starved of CPU time or suspended",
					"pauses", now.pauses-logged.pauses, "total", (now.total - logged.total).String())
				logged = now
			}
		}
	}
}

// pauseStats holds the number and total duration of the process's pauses so far.
type pauseStats struct {
	at     time.Time
	pauses int64
	total  time.Duration
}

func (l *LeadershipLease) pauseTotals() pauseStats {
	return pauseStats{at: l.mono(), pauses: l.pauses.Load(), total: time.Duration(l.pausedFor.Load())}
}

// confirmWithController runs a barrier through the metadata log, and waits until this broker's
// partitions have taken the roles in the resulting image. It reports whether this broker is still
// registered and unfenced in that image.
func (m *Member) confirmWithController(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	if err := m.o.Quorum.Barrier(ctx); err != nil {
		m.o.Logger.Debug("leaderships not confirmed", "err", err)
		return false
	}
	im := m.Image()
	me, ok := im.Broker(m.o.BrokerID)
	if !ok || me.Fenced || me.Incarnation != m.Incarnation() {
		return false // runMembership registers again
	}
	return m.o.AwaitApplied == nil || m.o.AwaitApplied(ctx, im.Index()) == nil
}
