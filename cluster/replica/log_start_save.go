package replica

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/commitlog"
)

// DeleteRecords is how people erase data, so its response must stay true after a crash. A log's
// start offset advances in memory immediately. But the leader counts it towards the low watermark,
// and a follower reports it to the leader, only once it is saved on disk.
//
// One background goroutine saves the start offsets of all logs, and then completes the waiting
// requests or makes the follower report its new log start offset. A fetcher does not save them
// itself, because it serves other partitions too and must not wait for one partition's disk.

// saveRetryDelay is the delay after a start offset could not be saved.
const saveRetryDelay = 500 * time.Millisecond

// logStartSaver holds the partitions whose log start is ahead of the saved one.
type logStartSaver struct {
	mu      sync.Mutex
	unsaved map[*Partition]bool
	wake    chan struct{}
}

func (q *logStartSaver) add(p *Partition) {
	q.mu.Lock()
	q.unsaved[p] = true
	q.mu.Unlock()
	timeutil.Wake(q.wake)
}

func (q *logStartSaver) take() []*Partition {
	q.mu.Lock()
	defer q.mu.Unlock()
	defer clear(q.unsaved)
	return slices.Collect(maps.Keys(q.unsaved))
}

// durableLogStart returns the log start that would survive a crash. If the start in memory is
// higher, it queues the partition for saving.
func (p *Partition) durableLogStart() int64 {
	start, saved := p.log.Start(), p.savedStart.Load()
	switch {
	case start < saved: // the log was truncated
		p.savedStart.Store(start)
	case start > saved:
		p.env.starts.add(p)
	}
	return min(start, saved)
}

// isStartSaved reports whether this broker leads, and the log start offset would survive a crash on
// all in-sync replicas. If the leader has yet to save the offset or to send it to the followers,
// for example after retention has raised it, the call triggers that.
func (p *Partition) isStartSaved() bool {
	p.advanceWatermark(-1, 0, nil)
	p.mu.Lock()
	defer p.mu.Unlock()
	start := p.log.Start()
	if p.durableLogStart() < start || p.mu.lead == nil {
		return false
	}
	return !slices.ContainsFunc(p.mu.lead.Replicas(), func(r replication.ReplicaState) bool {
		return r.InMaximalISR && r.LogStart < start
	})
}

// saveLogStarts saves log starts until ctx ends.
func (s *Set) saveLogStarts(ctx context.Context) {
	for q := &s.env.starts; ; {
		select {
		case <-ctx.Done():
			return
		case <-q.wake:
		}
		parts := slices.DeleteFunc(q.take(), func(p *Partition) bool { return p.role.Load().err != nil })
		logs, starts := make([]*commitlog.Log, len(parts)), make([]int64, len(parts))
		for i, p := range parts {
			logs[i], starts[i] = p.log, p.log.Start()
		}
		if err := s.dirs.SaveLogStartOffsets(logs); err != nil { // package storage reports the error; requests time out
			for _, p := range parts {
				q.add(p)
			}
			timeutil.Sleep(ctx.Done(), saveRetryDelay)
			continue
		}
		for i, p := range parts {
			p.savedStart.Store(starts[i])
			p.mu.Lock()
			over := p.takeReachedWaitsLocked()
			p.mu.Unlock()
			over.finish()
			s.fetchers.queueReport(p, func(*followedPartition) (fresh, urgent bool) { return true, true })
		}
	}
}
