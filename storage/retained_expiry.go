package storage

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// retainedSyncDelay is how long newly retained logs wait for their sync, so that many can share it.
const retainedSyncDelay = time.Second

// runRetained loads, syncs, expires and evicts the retained logs until ctx ends. It sleeps while
// there are none.
func (dir *directory) runRetained(ctx context.Context) {
	dir.loadRetained(ctx)
	var syncDue, expiryDue <-chan time.Time
	defer dir.syncRetained()
	for ctx.Err() == nil && dir.offline() == nil {
		if dir.retained.bytes.Load() > 0 {
			dir.evictRetained(ctx)
		}
		expiryDue = nil
		if wait, more := dir.expireRetained(ctx); more {
			expiryDue = time.After(wait)
		}
		if syncDue == nil && dir.retained.hasUnsynced() {
			syncDue = time.After(retainedSyncDelay)
		}
		select {
		case <-ctx.Done():
		case <-dir.retained.wake:
		case <-expiryDue:
		case <-syncDue:
			syncDue = nil
			dir.syncRetained()
		}
	}
}

func (dir *directory) loadRetained(ctx context.Context) {
	for _, path := range dir.retained.found {
		if ctx.Err() != nil {
			return
		}
		m, _ := files.ReadPartitionMetadata(dir.fs, path) // without its topic id, the log can expire but cannot be restored
		dir.retained.add(dir.newRetainedLog(path, m.TopicID, 0), false)
	}
	dir.retained.found = nil
	close(dir.retained.loaded)
}

func (l *retainedList) hasUnsynced() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.unsynced) > 0
}

// syncRetained makes the newly retained logs durable. Their newest records may have been synced only
// in the journal, whose replay skips deleted logs. A sync at the deletion would delay all other
// metadata changes. A failed sync takes the directory offline.
func (dir *directory) syncRetained() {
	dir.retained.mu.Lock()
	logs := dir.retained.mu.unsynced
	dir.retained.mu.unsynced = nil
	dir.retained.mu.Unlock()
	if len(logs) >= dir.o.SharedSyncThreshold && dir.disk != nil {
		_ = dir.disk.Sync()
		return
	}
	for _, r := range logs {
		entries, _ := dir.fs.ReadDir(r.path) // the log may be gone already
		for _, e := range entries {
			if _, suffix, ofSegment := files.ParseSegmentName(e.Name()); !ofSegment || suffix == files.SuffixLog {
				_ = files.Sync(dir.fs, filepath.Join(r.path, e.Name()))
			}
		}
		_ = dir.fs.SyncDir(r.path)
	}
	if len(logs) > 0 {
		_ = dir.fs.SyncDir(dir.path)
	}
}

// unpinned returns the logs that no restore is reading and that have no keep file.
func (dir *directory) unpinned(logs []*RetainedLog) []*RetainedLog {
	return slices.DeleteFunc(slices.Clone(logs), func(r *RetainedLog) bool {
		return dir.o.Pinned(r.TopicID, r.Partition) || dir.hasKeepFile(r.path)
	})
}

// oldestFirst returns the retained logs by topic, in the order of their deletion.
func (dir *directory) oldestFirst() [][]*RetainedLog {
	topics := dir.retained.topics()
	for _, logs := range topics {
		if r := logs[0]; r.deletedMillis.Load() == 0 || r.DeletedAt().After(dir.o.Wall()) {
			r.loadDeletionTime()
		}
	}
	slices.SortFunc(topics, func(a, b []*RetainedLog) int { return a[0].DeletedAt().Compare(b[0].DeletedAt()) })
	return topics
}

// expireRetained deletes the topics whose grace period has passed. It returns when to look again,
// and false if no log is left.
func (dir *directory) expireRetained(ctx context.Context) (wait time.Duration, more bool) {
	for _, logs := range dir.oldestFirst() {
		if left := logs[0].ExpiresIn(dir.o.DeleteGrace()); left > 0 || ctx.Err() != nil {
			return min(max(left, time.Second), time.Minute), true // the clock may stall, or catch up
		}
		due := dir.unpinned(logs)
		more = !dir.removeRetained(due, "karst.delete.grace has elapsed") || len(due) < len(logs) || more
	}
	return time.Minute, more
}

// evictRetained deletes the oldest topics until the disk is no longer filling up.
func (dir *directory) evictRetained(ctx context.Context) {
	total, free, err := dir.fs.Space(dir.path)
	must := dir.retained.mustEvict.Swap(false)
	if !must && (err != nil || !dir.isFilling(total, free)) {
		return
	}
	for _, logs := range dir.oldestFirst() {
		if !must && !dir.isFilling(total, free) || ctx.Err() != nil {
			break
		}
		// Some file systems free the space only later, so it is not measured again.
		before := dir.retained.bytes.Load()
		if dir.removeRetained(dir.unpinned(logs), "the disk is filling up") {
			must, free = false, free+max(0, before-dir.retained.bytes.Load())
			dir.watch.space.SetMeasurement(total, free, dir.limits.Load().Reserve.bytesFor(total))
		}
	}
}

// removeRetained is deleteRetained for background work. It reports whether it has removed logs.
func (dir *directory) removeRetained(logs []*RetainedLog, reason string) bool {
	if len(logs) == 0 {
		return false
	}
	err := dir.deleteRetained(logs, reason)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		dir.o.Logger.Warn("cannot remove the files of a deleted log", "dir", logs[0].path, "err", err)
	}
	return err == nil
}

// isFilling reports whether retained logs must be evicted from a disk. Eviction begins at 80 % disk
// usage, well before monitoring warns. Retained logs of up to 1 % of the disk's size are kept until
// the disk is nearly full, so that a laptop whose disk usage is always high can still restore its
// topics.
func (dir *directory) isFilling(total, free int64) bool {
	retained := dir.retained.bytes.Load()
	if retained == 0 || total == 0 {
		return false
	}
	var space commitlog.DiskSpace
	space.SetMeasurement(total, free, dir.limits.Load().Reserve.bytesFor(total))
	return space.NearlyFull() || free < total/5 && retained > total/100
}

// wakeIfNearlyFull triggers the eviction of retained logs without waiting for the next measurement
// of the free space, which could come too late for a fast producer on a small disk.
func (l *retainedList) wakeIfNearlyFull(space *commitlog.DiskSpace) {
	if l.bytes.Load() > 0 && space.NearlyFull() {
		timeutil.Wake(l.wake)
	}
}

// usable returns the free bytes of the disk, including those that eviction can free, or -1.
func (dir *directory) usable() int64 {
	free := dir.free.Load()
	if free < 0 {
		return free
	}
	return min(free+dir.retained.bytes.Load(), dir.total.Load())
}

// SpaceForRestore returns how many bytes producers can still write if all retained logs are evicted.
func (d *Dirs) SpaceForRestore() (bytes int64) {
	var devices []string
	for _, dir := range d.dirs {
		if dir.offline() != nil {
			continue
		}
		bytes += dir.retained.bytes.Load()
		if dir.device == "" || !slices.Contains(devices, dir.device) {
			const plenty = 1 << 50 // the budget of a disk of unknown size would overflow the sum
			bytes, devices = bytes+min(dir.watch.space.BytesLeftForProducers(), plenty), append(devices, dir.device)
		}
	}
	return max(0, bytes)
}
