package storage

import (
	"cmp"
	"context"
	"slices"

	"github.com/karstlog/karst/internal/util/tasks"
)

// syncDisks syncs the file system once for many new or crashed logs, which saves several syncs per
// log.
//
// A killed process may have left records and file names only in the page cache, where a power loss
// could still destroy them. No log is used before this sync, so it covers everything that recovery
// reads. Recovery syncs its own changes. Each call of OpenAll syncs again, to cover the changes of
// an earlier attempt.
//
// Like fsync, this sync reports a write-back error that the previous process never saw.
func (d *Dirs) syncDisks(ctx context.Context, jobs []openJob, limits recoveryLimits) {
	of := map[*directory][]*openJob{}
	for i := range jobs {
		if j := &jobs[i]; j.sharesSync || j.err == nil && j.slot != nil && j.slot.log == nil && !j.slot.hint.Clean {
			of[j.slot.dir] = append(of[j.slot.dir], j)
		}
	}
	tasks.RunParallel(len(d.dirs), len(d.dirs), func(i int) {
		dir, jobs := d.dirs[i], of[d.dirs[i]]
		made := slices.ContainsFunc(jobs, func(j *openJob) bool { return j.sharesSync })
		if !made && len(jobs) < dir.sharedSyncThreshold() {
			return
		}
		tasks.RunParallel(d.o.SyncWorkers, len(jobs), func(i int) { d.recoverBeforeSync(ctx, jobs[i], limits) })
		err := dir.disk.Sync()
		if err != nil {
			err = dir.offline()
		}
		for _, j := range jobs {
			j.err, j.durable = cmp.Or(j.err, err), err == nil
		}
	})
}

// recoverBeforeSync tries to recover a log before the sync of its file system. That is cheaper, but
// works only after a kill, and only for a log with few unsynced records.
func (d *Dirs) recoverBeforeSync(ctx context.Context, j *openJob, limits recoveryLimits) {
	if j.sharesSync || !j.slot.hint.SameBoot || ctx.Err() != nil {
		return
	}
	o := d.logOptions(j.slot, j.r.Config)
	o.AlreadySynced, o.SyncAfterOpen = true, true
	j.log, _ = limits.open(j.slot.dir, o) // after an error, finishOpen tries again and reports it
}

// syncOpened schedules a sync for the logs whose recovery has left something unsynced.
func (d *Dirs) syncOpened(jobs []openJob) {
	for _, dir := range d.dirs {
		var ask []*slot
		for i := range jobs {
			j := &jobs[i]
			switch {
			case !j.durable || j.log == nil || j.slot.dir != dir || j.log.OldestUnsynced().IsZero():
			case !j.r.Config.Fsync && dir.syncs.flushAfter(j.slot) < flushRecheck:
				// Leave the sync to the periodic flusher: nobody waits for it, and it would slow
				// down startup.
				j.slot.markDirty()
			case j.slot.markSyncWanted():
				ask = append(ask, j.slot)
			}
		}
		dir.syncs.queue.push(ask...)
	}
}
