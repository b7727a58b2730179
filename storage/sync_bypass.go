package storage

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/tasks"
)

const (
	// bypassBytes is about what the sync of a segment writes beside the new records. With fewer new
	// bytes, the journal is cheaper in bytes as well as in requests.
	bypassBytes = 16 << 10
	// A disk is short of bytes if a commit with costlyBytes that could bypass the journal takes
	// costlyCommit, which is about a twelfth of the time between two background syncs.
	costlyBytes  = 1 << 20
	costlyCommit = 40 * time.Millisecond
	// A disk is short of requests if the bypassing logs keep it busy for this share of the time that
	// their syncs may take. The journal can then still sync the rest of them in time.
	bypassTimeShare = 0.7
	// shortageLasts is the longest that either observation counts.
	shortageLasts    = time.Minute
	shortestShortage = 100 * time.Millisecond
	// bypassWorkers is large so that many syncs share each commit of the file system's own journal.
	bypassWorkers = 24
)

// shortage says what a disk was last seen to be short of. The journal saves requests, but writes
// each byte twice. So the background syncs of logs with between bypassBytes and journalMaxAppend
// new bytes bypass it while the disk is short of bytes, and not of requests. A fast disk is short
// of neither, and the journal then saves processor time.
type shortage struct {
	bytesUntil, requestsUntil time.Time
	lateSince                 time.Time // zero if the last round of bypassing logs ended in time
}

func couldBypass(bytes int64, awaited bool) bool {
	return !awaited && bytes >= bypassBytes && bytes <= journalMaxAppend
}

// committed notes a commit, of whose bytes the given number could have bypassed the journal.
func (s *shortage) committed(bytes int64, began, now time.Time) {
	if bytes >= costlyBytes && now.Sub(began) >= costlyCommit {
		s.bytesUntil = now.Add(shortageLasts)
	}
}

// late notes that the bypassing logs have run out of time. That counts for longer the longer it has
// recurred, because the first rounds have extra work, such as the epoch files of new leaders.
func (s *shortage) late(now time.Time) {
	if s.lateSince.IsZero() {
		s.lateSince = now
	}
	s.requestsUntil = now.Add(min(max(now.Sub(s.lateSince)/4, shortestShortage), shortageLasts))
}

// roundEnded notes that no bypassing log is waiting any more.
func (s *shortage) roundEnded(began time.Time) {
	if s.requestsUntil.Before(began) {
		s.lateSince = time.Time{}
	}
}

func (s *shortage) bypasses(now time.Time) bool {
	return now.Before(s.bytesUntil) && !now.Before(s.requestsUntil)
}

// divertLocked queues the logs that bypass the journal, and returns the others.
func (js *journalScheduler) divertLocked(slots []*slot, now time.Time) []*slot {
	if !js.mu.shortage.bypasses(now) {
		return slots
	}
	var diverted []*slot
	slots = slices.DeleteFunc(slots, func(s *slot) bool {
		could := couldBypass(s.uncovered(), s.syncing.awaited.Load())
		if could {
			diverted = append(diverted, s)
		}
		return could
	})
	js.bypass.push(diverted...)
	return slots
}

// runBypass syncs the logs that bypass the journal until ctx ends. It syncs them one by one,
// because a sync of the whole file system would also write two index files for each.
func (js *journalScheduler) runBypass(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-js.bypass.wake:
		}
		if js.bypass.empty() { // the last round has served this call too
			continue
		}
		began := js.o.Mono()
		tasks.Each(bypassWorkers, bypassWorkers, func(int) {
			for s := js.bypass.pop(math.MaxInt); s != nil && ctx.Err() == nil; s = js.bypass.pop(math.MaxInt) {
				js.syncUnlessLate(s, began)
			}
		})
		js.mu.Lock()
		js.mu.shortage.roundEnded(began)
		js.mu.Unlock()
	}
}

func (js *journalScheduler) syncUnlessLate(s *slot, began time.Time) {
	now, syncs := js.o.Mono(), &js.dir.syncs
	if now.Sub(began).Seconds() < bypassTimeShare*syncs.flushAfter(s).Seconds() {
		syncs.syncOne(s)
		return
	}
	js.mu.Lock()
	js.mu.shortage.late(now)
	js.mu.Unlock()
	syncs.enqueue(s)
}
