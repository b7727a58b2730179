package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/tick"
)

const (
	// tickInterval is how often the lease records that the process runs.
	tickInterval = 100 * time.Millisecond
	// maxPause is the longest process pause that keeps the lease. After a longer one the broker may have been fenced, and appends
	// would make its logs diverge.
	maxPause = 500 * time.Millisecond
)

// lease is this process's right to append as a leader. A process pause revokes it; the first goroutine to read the clock detects
// that. A barrier through the metadata log renews it.
type lease struct {
	mono     func() time.Time
	begin    time.Time
	lastTick atomic.Int64  // nanoseconds since begin; 0: not running
	pauses   atomic.Uint64 // number of pauses detected
	renewed  atomic.Uint64 // value of pauses at the last renewal
	wake     chan struct{} // capacity 1
	revoking sync.Mutex    // held while a pause is counted
}

func newLease(mono func() time.Time) *lease {
	return &lease{mono: mono, begin: mono(), wake: make(chan struct{}, 1)}
}

// valid is cheap enough to call at each append.
func (l *lease) valid() bool {
	l.check()
	return l.renewed.Load() == l.pauses.Load()
}

// check revokes the lease if the process was paused, and returns the time that it read. Only one caller counts each pause.
func (l *lease) check() (now int64) {
	now = int64(l.mono().Sub(l.begin))
	if !l.pausedBefore(now) {
		return now
	}
	l.revoking.Lock()
	defer l.revoking.Unlock()
	if l.pausedBefore(now) {
		l.pauses.Add(1) // first: a caller that sees the new tick must find the lease revoked
		l.lastTick.Store(now)
		select {
		case l.wake <- struct{}{}:
		default:
		}
	}
	return now
}

func (l *lease) pausedBefore(now int64) bool {
	last := l.lastTick.Load()
	return last != 0 && now-last > int64(maxPause)
}

// run ticks until ctx ends.
func (l *lease) run(ctx context.Context) {
	l.lastTick.CompareAndSwap(0, max(1, int64(l.mono().Sub(l.begin))))
	timer := time.NewTimer(tick.Until(time.Now(), tickInterval))
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			l.lastTick.Store(0) // turns pause detection off
			return
		}
		l.note()
		timer.Reset(tick.Until(time.Now(), tickInterval))
	}
}

// note stores the time that check read. Reading the clock again could hide a pause between the two reads.
func (l *lease) note() { l.lastTick.Store(l.check()) }

// Writable reports whether this broker may append as a leader. After a process pause above 500 ms it is false until the controller
// has confirmed this incarnation and its leaderships. It costs one clock read and applies to every append, whatever its acks.
func (c *Cluster) Writable() bool {
	if c.alone() || c.lease.valid() {
		return true
	}
	// Until another broker has joined, nothing can be decided during a pause.
	servers, _ := c.o.Quorum.Servers()
	return len(servers) == 1 && servers[0].ID == c.o.Quorum.ServerID() && len(c.Image().Brokers()) == 1
}

// runLease renews the lease after each process pause. After a barrier, the image has all that the controller decided during the
// pause.
func (c *Cluster) runLease(ctx context.Context) {
	for {
		select {
		case <-c.lease.wake:
		case <-ctx.Done():
			return
		}
		for ctx.Err() == nil {
			lost := c.lease.pauses.Load()
			if c.confirmed(ctx) {
				c.lease.renewed.Store(lost)
				break
			}
			tick.Sleep(ctx.Done(), retryPause)
		}
		if c.lease.renewed.Load() != c.lease.pauses.Load() { // it was paused once more meanwhile
			select {
			case c.lease.wake <- struct{}{}:
			default:
			}
		}
	}
}

// confirmed asks the controller, and waits until this broker's partitions have taken the roles it has given them.
func (c *Cluster) confirmed(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if err := c.o.Quorum.Barrier(ctx); err != nil {
		c.o.Logger.Debug("leaderships not confirmed", "err", err)
		return false
	}
	im := c.Image()
	me, ok := im.Broker(c.o.BrokerID)
	if !ok || me.Fenced || me.Incarnation != c.Incarnation() {
		return false // runMembership registers again
	}
	return c.o.Applied == nil || c.o.Applied(ctx, im.Index()) == nil
}
