package storage

import (
	"math"

	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/storage/commitlog"
)

// sharedSyncThreshold is the number of logs at which one sync of the whole file system replaces their own syncs.
func (dir *directory) sharedSyncThreshold() int {
	if dir.disk == nil {
		return math.MaxInt
	}
	return dir.o.SharedSyncThreshold
}

// minRecoveryRead is the minimum that recovery reads from a log that has any data above its
// recovery point. A shared sync counts at least that many bytes for each log, so that the recovery
// points of many small logs are written early.
const minRecoveryRead = 4096

// syncShared syncs the logs of slots, which were taken from the queue, by one sync of the whole file system.
func (sc *syncScheduler) syncShared(slots []*slot) {
	began := sc.o.Mono()
	type member struct {
		slot  *slot
		log   *commitlog.Log
		wrote int64 // an upper bound for the bytes that the sync covers
	}
	var shares []*commitlog.FileSystemSync
	var members []member // one for each log that takes part in the sync
	var alone []*slot
	var total int64
	urgent := false
	for _, s := range slots {
		urgent = s.beginSync() || urgent
		var share *commitlog.FileSystemSync
		l := sc.table.logOf(s)
		if l != nil {
			share = l.BeginFileSystemSync(s.path())
		}
		if share == nil {
			alone = append(alone, s)
			continue
		}
		wrote := s.unsyncedSegmentBytes.Swap(0)
		total += wrote
		members = append(members, member{s, l, wrote})
		shares = append(shares, share)
	}
	if len(shares) > 0 {
		err := sc.dir.preallocator.trackSync(total, func() error { return sc.syncTogether(shares, urgent) })
		sc.metrics.observeSync(sc.o.Mono().Sub(began), err != nil)
		for _, share := range shares {
			share.Finish(err)
		}
		for i, m := range members { // no log is locked now
			err := shares[i].NotifySynced()
			sc.reportSync(m.log, err)
			if err == nil {
				sc.dir.checkpoints.progress.add(max(m.wrote, minRecoveryRead))
			}
			m.slot.afterSync(m.log)
		}
	}
	for _, s := range alone {
		sc.syncOne(s)
	}
}

// syncTogether syncs the file system. If the disk is contended and no client waits for the sync, it
// first writes the records back in small steps through the I/O scheduler.
func (sc *syncScheduler) syncTogether(shares []*commitlog.FileSystemSync, urgent bool) error {
	if !urgent && sc.dir.queue.Contended() {
		err := tasks.RunParallelUntilError(sc.o.SyncWorkers, len(shares), func(i int) error { return shares[i].WriteBack() })
		if err != nil {
			return err
		}
	}
	return commitlog.SyncFileSystem(sc.dir.disk, shares)
}

// syncAllOf syncs a directory's dirty logs with one shared sync, if there are enough of them.
func (sc *syncScheduler) syncAllOf(slots []*slot) {
	var dirty []*slot
	for _, s := range slots {
		l := sc.table.logOf(s)
		if l != nil && (!l.OldestUnsynced().IsZero() || l.RecoveryPoint() < l.End()) {
			dirty = append(dirty, s)
		}
	}
	if len(dirty) >= sc.dir.sharedSyncThreshold() {
		sc.syncShared(dirty)
	}
}
