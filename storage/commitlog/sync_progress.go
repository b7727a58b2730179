package commitlog

import (
	"slices"
	"sync"
	"sync/atomic"
)

// syncProgress tracks the syncs of a log that are in flight. A sync of the segments and several commits
// of the journal can run at the same time, and may cover the same records. Its lock is taken last.
type syncProgress struct {
	mu       sync.Mutex
	inFlight []*runningSync // the running syncs, oldest first
	// oldest is the earliest since among inFlight whose records are not durable yet, or 0.
	oldest atomic.Int64
}

// runningSync is a sync of the segments, or a part of a commit of the journal.
type runningSync struct {
	end   logEnd
	since int64 // wall clock, ns, of the oldest append that no earlier sync covered; 0 for none
}

// logEnd is where a log ended when a sync began.
type logEnd struct {
	offset int64
	active *segment
	size   int64 // of the active segment
}

// beginSyncLocked notes the log's end, and takes over the unsynced appends. The caller holds the
// append lock, and calls endSync later.
func (sy *syncer) beginSyncLocked(run *runningSync) {
	active := sy.segments.active()
	run.end = logEnd{offset: sy.end.Load(), active: active, size: active.size.Load()}
	run.since = sy.writer.unsyncedSince.Load()
	p := &sy.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inFlight = append(p.inFlight, run)
	p.oldest.CompareAndSwap(0, run.since)
	sy.writer.unsyncedSince.Store(0)
}

// endSync ends a sync. If it has succeeded, the log is durable up to its end.
func (sy *syncer) endSync(run *runningSync, succeeded bool) {
	p := &sy.progress
	p.mu.Lock()
	defer p.mu.Unlock()
	if succeeded {
		run.end.active.durableSize.Store(max(run.end.active.durableSize.Load(), run.end.size))
		sy.durable.Store(max(sy.durable.Load(), run.end.offset))
	}
	p.inFlight = slices.DeleteFunc(p.inFlight, func(r *runningSync) bool { return r == run })
	oldest := int64(0)
	for _, r := range p.inFlight {
		if oldest == 0 && r.end.offset > sy.durable.Load() {
			oldest = r.since
		}
	}
	p.oldest.Store(oldest)
}
