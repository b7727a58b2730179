package kctlapi

import (
	"sync"
	"time"

	"github.com/karstlog/karst/protocol/private"
)

const (
	// syncGrace is the delay that does not count. No disk could keep a flush.ms of 1.
	syncGrace = time.Second
	// unwatchedAfter is the pause between two readings after which a delay may be a new one.
	unwatchedAfter = 2 * time.Minute
)

// syncDelays remembers for how long each log directory has been behind with its syncs. Only that
// tells a burst from a disk that is too slow: the delay itself stops growing when the kernel begins
// to hold back writers. It needs no timer, because the controller's examinations take readings.
type syncDelays struct {
	mu       sync.Mutex
	last     syncReading
	copiedAt time.Time            // of the last reading before which the broker had mostly copied
	behind   map[string]lateSpell // by path
}

type syncReading struct {
	at      time.Time
	overdue map[string]time.Duration // by path
	// The bytes that the broker has written so far, and those among them with which its replicas
	// have caught up.
	written, copied int64
}

// lateSpell is a run of readings in which a directory was behind.
type lateSpell struct {
	since     time.Time
	afterCopy bool
}

// observe sets Directory.Syncs. A spell begins anew while the broker mostly copies a backlog,
// since that takes as long as it takes, and fills any disk that is slower than the network.
func (s *syncDelays) observe(r syncReading, dirs []private.Directory) {
	s.mu.Lock()
	defer s.mu.Unlock()
	copies := 2*(r.copied-s.last.copied) > max(0, r.written-s.last.written)
	if copies {
		s.copiedAt = r.at
	}
	behind := map[string]lateSpell{}
	for i, d := range dirs {
		dirs[i].Syncs = &private.SyncDelay{}
		if r.overdue[d.Path] < syncGrace {
			continue
		}
		spell, goesOn := s.behind[d.Path]
		if !goesOn || copies || r.at.Sub(s.last.at) > unwatchedAfter {
			// Copied records can become overdue only after the copy has ended.
			spell = lateSpell{r.at, r.at.Sub(s.copiedAt) <= r.overdue[d.Path]+syncGrace}
		}
		behind[d.Path] = spell
		dirs[i].Syncs = &private.SyncDelay{
			OverdueMs: r.overdue[d.Path].Milliseconds(), ForMs: max(0, r.at.Sub(spell.since).Milliseconds()),
			AfterCopy: spell.afterCopy,
		}
	}
	s.last, s.behind = r, behind
}
