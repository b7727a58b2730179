package storage

import (
	"context"
	"slices"
	"time"

	"github.com/karstlog/karst/storage/files"
)

// stallPoll is the interval for checking a disk that is stalled, or that a shutdown waits for.
const stallPoll = 50 * time.Millisecond

// runClock measures how long the process has run without a pause (SIGSTOP, a frozen cgroup, a VM
// migration). It detects a pause by a timer that fires late. Time during a pause must not count as
// a stall of the disk.
type runClock struct {
	mono         func() time.Time
	resumed, due time.Time
	tolerance    time.Duration
}

// after is like time.After, but records when the timer is due, so that capAtLastPause can detect
// that it fired late.
func (c *runClock) after(d time.Duration) <-chan time.Time {
	c.due, c.tolerance = c.mono().Add(d), max(d, 250*time.Millisecond)
	return time.After(d)
}

// capAtLastPause shortens the age of a file operation to the time since the process was last
// paused, so that a pause does not count as a disk stall.
func (c *runClock) capAtLastPause(age time.Duration) time.Duration {
	now := c.mono()
	if now.Sub(c.due) > c.tolerance {
		c.resumed = now
	}
	return min(age, now.Sub(c.resumed))
}

// watchDisks takes failed directories offline and tracks which ones are stalled.
func (d *Dirs) watchDisks(ctx context.Context) {
	clock := runClock{mono: d.o.Mono}
	for {
		select {
		case <-ctx.Done():
			return
		case dir := <-d.failures:
			d.takeOffline(dir, dir.offline())
		case <-d.limitsChanged:
		case <-clock.after(d.nextStallCheck()):
		}
		for _, dir := range d.dirs {
			dir.updateStall(&clock)
		}
	}
}

// updateStall begins or ends the stall of a directory. A directory is stalled once a file operation
// has run for longer than DirsLimits.StallTimeout. Its logs then reject new writes immediately,
// because those would otherwise queue behind the hung operation. The stall ends when no running
// operation is older than a quarter of the timeout.
//
// A stall does not take the directory offline, because the disk may respond again. Its logs stay
// open: a write that completes late must not land in a file that has been reopened in the meantime.
func (dir *directory) updateStall(clock *runClock) {
	w, limit := dir.watch, dir.limits.Load().StallTimeout
	age := w.oldestOpAge()
	overdue := clock.capAtLastPause(age) > limit && limit > 0
	switch stalled := w.stalled.Load() != nil; {
	case dir.offline() != nil:
		w.stalled.Store(nil)
	case !stalled && overdue:
		w.stalled.Store(&files.StallError{Dir: dir.path, After: limit})
		dir.o.Logger.Error("log directory is stalled; writes are rejected until the disk responds",
			"dir", dir.path, "limit", limit)
	case stalled && (limit <= 0 || age <= limit/4 && w.unmeasured.Load() == 0):
		w.stalled.Store(nil)
		dir.o.Logger.Info("log directory is responding again", "dir", dir.path)
	}
}

// nextStallCheck is the time until the next check for overdue operations.
func (d *Dirs) nextStallCheck() time.Duration {
	if slices.ContainsFunc(d.dirs, func(dir *directory) bool { return dir.watch.stalled.Load() != nil }) {
		return stallPoll
	}
	if stall := d.limits.Load().StallTimeout; stall > 0 {
		return max(stall/4, time.Millisecond)
	}
	return never
}

// awaitUnlessStalled waits during a shutdown until the channel ended is closed. If the disk hangs
// meanwhile, it takes the directory offline and returns false.
func (dir *directory) awaitUnlessStalled(ended <-chan struct{}) bool {
	clock := runClock{mono: dir.o.Mono}
	for {
		select {
		case <-ended:
			return true
		case <-clock.after(stallPoll):
		}
		if stall := dir.limits.Load().StallTimeout; stall > 0 && clock.capAtLastPause(dir.watch.oldestOpOrFSSyncAge()) > stall {
			dir.watch.fail(&files.StallError{Dir: dir.path, After: stall})
		}
		if dir.offline() != nil && dir.watch.oldestOpOrFSSyncAge() > stallPoll {
			return false
		}
	}
}

// stall returns the error of the partition's log directory if its disk is stalled, and otherwise
// nil.
func (s *slot) stall() *files.StallError {
	if s.dir == nil {
		return nil
	}
	return s.dir.watch.stalled.Load()
}
