package kctlapi

import (
	"sync"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// syncGrace is the delay that does not count. No disk could keep a flush.ms of 1.
	syncGrace = time.Second
	// maxReadingGap is the pause between two readings after which a delay may be a new one.
	maxReadingGap = 2 * time.Minute
)

// syncDelays remembers for how long each log directory has been behind with its syncs. Only that
// tells a burst from a disk that is too slow: the delay itself stops growing when the kernel begins
// to hold back writers. It needs no timer, because the controller's examinations take readings.
type syncDelays struct {
	mu        sync.Mutex
	last      syncReading
	catchUpAt time.Time                // of the last reading before which the broker had mostly copied
	behind    map[string]overduePeriod // by path
}

type syncReading struct {
	at      time.Time
	overdue map[string]time.Duration // by path
	// The bytes that the broker has written so far, and those among them with which its replicas
	// have caught up.
	written, backlog int64
}

// overduePeriod is a run of readings in which a directory was behind.
type overduePeriod struct {
	since        time.Time
	afterCatchUp bool
}

// observe sets Directory.Syncs. A spell begins anew while the broker mostly copies a backlog,
// since that takes as long as it takes, and fills any disk that is slower than the network.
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
			// Copied records can become overdue only after the copy has ended.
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
