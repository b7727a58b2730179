package storage

import (
	"context"
	"errors"
	"sync"

	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// runDirectory does the background work of one log directory until ctx ends.
func (d *Dirs) runDirectory(ctx context.Context, dir *directory) {
	if dir.offline() != nil {
		return
	}
	var wg sync.WaitGroup
	for range d.o.SyncWorkers {
		wg.Go(func() { dir.syncs.runWorker(ctx, &dir.syncs.queue) })
		wg.Go(func() { dir.syncs.runWorker(ctx, &dir.syncs.backlogs) })
	}
	for range commitsInFlight {
		wg.Go(func() { dir.journal.runCommits(ctx) })
	}
	for _, work := range []func(context.Context){
		dir.syncs.runFlusher, dir.journal.runPreparer, dir.journal.runRetirer, dir.preallocator.run,
		dir.checkpoints.run, dir.runRetention, dir.runScrubber, dir.runFileChecks, dir.runRetained,
	} {
		wg.Go(func() { work(ctx) })
	}
	wg.Go(func() { d.runDeletions(ctx, dir) })
	ended := make(chan struct{})
	go func() {
		wg.Wait()
		close(ended)
	}()
	<-ctx.Done()
	dir.awaitUnlessStalled(ended)
}

// Close performs a clean shutdown, and must be called after Run has returned. It syncs and closes
// all logs, and then writes the checkpoints and the clean shutdown markers. A directory in which a
// step fails gets no marker, and is recovered at the next startup.
func (d *Dirs) Close() error {
	d.table.mu.Lock()
	if d.table.mu.closed {
		d.table.mu.Unlock()
		return nil
	}
	d.table.mu.closed = true
	d.table.mu.Unlock()
	errs := make([]error, len(d.dirs))
	tasks.RunParallel(len(d.dirs), len(d.dirs), func(i int) {
		errs[i] = d.dirs[i].closeWithTimeout()
		d.dirs[i].recordFailure()
	})
	d.saveEmptyPlaceholders()
	d.metrics.unregister()
	return errors.Join(errs...)
}

// closeWithTimeout closes the directory and its logs, but times out if the disk hangs.
func (dir *directory) closeWithTimeout() error {
	if stall := dir.watch.stalled.Load(); stall != nil && dir.watch.oldestOpAge() > stall.After {
		dir.watch.fail(stall)
	}
	if dir.offline() != nil {
		dir.unlock()
		return nil // the failure was reported when the directory went offline
	}
	ended, left := make(chan struct{}), error(nil)
	go func() {
		left = dir.close()
		close(ended)
	}()
	if !dir.awaitUnlessStalled(ended) {
		return dir.offline()
	}
	return left
}

func (dir *directory) close() error {
	defer dir.unlock()
	slots, logs := dir.table.slotsAndLogsOf(dir)
	dir.syncs.syncAllOf(slots)
	errs := make([]error, len(slots))
	tasks.RunParallel(dir.o.SyncWorkers, len(slots), func(i int) {
		if logs[i] != nil {
			err := logs[i].Close()
			if !logs[i].FilesMissing() {
				errs[i] = err
			}
		}
	})
	errs = append(errs, dir.journal.Close())
	for kind := range dirstate.NumCheckpointKinds {
		errs = append(errs, dir.checkpoints.write(kind))
	}
	if err := errors.Join(append(errs, dir.checkpoints.writeManifest())...); err != nil {
		return err
	}
	clean := make(map[files.TopicPartition]dirstate.ClosedLog, len(slots))
	for i, s := range slots {
		switch {
		case logs[i] != nil && logs[i].FilesMissing(): // the next startup compares the log with the checkpoints
		case logs[i] != nil:
			clean[s.tp] = dirstate.ClosedLog{ID: s.id, Ends: logs[i].ShutdownState()}
		case s.hint.Clean && s.hint.Ends != nil:
			clean[s.tp] = dirstate.ClosedLog{ID: s.id, Ends: *s.hint.Ends} // the log was not opened in this run
		}
	}
	return dirstate.WriteShutdownMarkers(dir.fs, dir.path, &dir.start, clean)
}
