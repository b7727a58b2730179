package kctlapi

import (
	"sync"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// syncGrace is the sync delay that is ignored, because no disk can meet a flush.ms of 1.
	syncGrace = time.Second
	// maxReadingGap is the time between two readings beyond which a delay counts as a new one.
	maxReadingGap = 2 * time.Minute
)

// syncDelays tracks how long each log directory has been behind with its syncs. Only that duration
// distinguishes a burst from a disk that is too slow, because the delay itself stops growing when
// the kernel begins to throttle writes. It needs no timer, because the controller's health checks
// take the readings.
type syncDelays struct {
	mu        sync.Mutex
	last      syncReading
	catchUpAt time.Time                // the last reading before which most writes were replica catch-up
	behind    map[string]overduePeriod // by path
}

type syncReading struct {
	at      time.Time
	overdue map[string]time.Duration // by path
	// The bytes that the broker has written so far, and the part of them that its replicas wrote to
	// catch up.
	written, backlog int64
}

// overduePeriod is a series of consecutive readings in which a directory was behind with its syncs.
type overduePeriod struct {
	since        time.Time
	afterCatchUp bool
}

// observe sets LogDir.Syncs. The period restarts while most writes come from replicas that are
// catching up, because that can take any amount of time, and saturates any disk that is slower than
// the network.
func (s *syncDelays) observe(r syncReading, dirs []kctlmsg.LogDir) {
	s.mu.Lock()
	defer s.mu.Unlock()
	catchingUp := 2*(r.backlog-s.last.backlog) > max(0, r.written-s.last.written)
	if catchingUp {
		s.catchUpAt = r.at
	}
	behind := map[string]overduePeriod{}
	for i, d := range dirs {
		dirs[i].Syncs = &kctlmsg.SyncDelay{}
		if r.overdue[d.Path] < syncGrace {
			continue
		}
		period, continues := s.behind[d.Path]
		if !continues || catchingUp || r.at.Sub(s.last.at) > maxReadingGap {
			// The syncs of the backlog may become overdue only after the catch-up has ended.
			period = overduePeriod{r.at, r.at.Sub(s.catchUpAt) <= r.overdue[d.Path]+syncGrace}
		}
		behind[d.Path] = period
		dirs[i].Syncs = &kctlmsg.SyncDelay{
			OverdueMs: r.overdue[d.Path].Milliseconds(), ForMs: max(0, r.at.Sub(period.since).Milliseconds()),
			AfterCopy: period.afterCatchUp,
		}
	}
	s.last, s.behind = r, behind
}
