package storage

import (
	"context"
	"errors"
	"sync"
)

// runDirectory does the work of one directory until ctx ends.
func (d *Dirs) runDirectory(ctx context.Context, dir *directory) {
	if dir.offline() != nil {
		return
	}
	var wg sync.WaitGroup
	for range d.o.SyncWorkers {
		wg.Go(func() { d.syncWorker(ctx, dir) })
	}
	for _, work := range []func(context.Context, *directory){d.flusher, d.keeper, d.tender, d.runReaper, d.scrub} {
		wg.Go(func() { work(ctx, dir) })
	}
	ended := make(chan struct{})
	go func() {
		wg.Wait()
		close(ended)
	}()
	<-ctx.Done()
	d.await(dir, ended)
}

// Close is the clean stop, after Run has returned: all logs are synced and closed, checkpoints and the markers that make
// recovery unnecessary are written. A directory in which anything fails is left without marker, and recovered next time.
func (d *Dirs) Close() error {
	d.mu.Lock()
	if d.mu.closed {
		d.mu.Unlock()
		return nil
	}
	d.mu.closed = true
	d.mu.Unlock()
	errs := make([]error, len(d.dirs))
	inParallel(len(d.dirs), len(d.dirs), func(i int) {
		errs[i] = d.leaveInTime(d.dirs[i])
		d.markFailed(d.dirs[i])
	})
	d.meter.unregister()
	return errors.Join(errs...)
}

// leaveInTime gives up on a disk that hangs.
func (d *Dirs) leaveInTime(dir *directory) error {
	if stall := dir.watch.stalled.Load(); stall != nil && dir.watch.longest() > stall.After {
		dir.watch.fail(stall)
	}
	if dir.offline() != nil {
		dir.unlock()
		return nil // was told already
	}
	ended, left := make(chan struct{}), error(nil)
	go func() {
		left = d.leave(dir)
		close(ended)
	}()
	if !d.await(dir, ended) {
		return dir.offline()
	}
	return left
}

func (d *Dirs) leave(dir *directory) error {
	defer dir.unlock()
	slots, logs := d.openIn(dir)
	d.syncAllOf(dir, slots)
	errs := make([]error, len(slots))
	inParallel(d.o.SyncWorkers, len(slots), func(i int) {
		if logs[i] != nil {
			errs[i] = logs[i].Close()
		}
	})
	for kind := range checkpointKinds {
		errs = append(errs, d.keep(dir, kind))
	}
	if err := errors.Join(append(errs, d.keepManifest(dir))...); err != nil {
		return err
	}
	clean := make(map[TopicPartition]cleanLog, len(slots))
	for i, s := range slots {
		switch {
		case logs[i] != nil:
			clean[s.tp] = cleanLog{s.id, logs[i].Ends()}
		case s.hint.clean && s.hint.ends != nil:
			clean[s.tp] = cleanLog{s.id, *s.hint.ends} // not touched in this run
		}
	}
	return writeMarkers(dir.fs, dir.path, &dir.start, clean)
}

// notify wakes the goroutine that waits on a channel of capacity 1, unless a wake-up is pending.
func notify(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
