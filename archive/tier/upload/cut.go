package upload

import (
	"context"
	"errors"
	"sync"

	"github.com/karstlog/karst/archive"
)

// Pause keeps new uploads of backed-up partitions from starting until resume is called. Those under
// way end at or below high watermarks that were read before, so no archive passes a cut that is
// taken now.
func (u *Uploader) Pause() (resume func()) {
	u.pauses.Add(1)
	return sync.OnceFunc(func() { u.pauses.Add(-1) })
}

// UploadTo makes the archives end exactly at the targets, and returns an error for each. Call it
// during a Pause. An archive is empty instead if its log starts above the target, and a partition
// without a pointer gets none unless it has records.
func (u *Uploader) UploadTo(ctx context.Context, targets []archive.Target) []error {
	errs := make([]error, len(targets))
	var g sync.WaitGroup
	for i, t := range targets {
		if errs[i] = u.jobs.acquire(ctx); errs[i] == nil {
			g.Go(func() {
				defer u.jobs.release()
				errs[i] = u.uploadTo(ctx, t)
			})
		}
	}
	g.Wait()
	return errs
}

// uploadTo runs jobs until one finds nothing to do.
func (u *Uploader) uploadTo(ctx context.Context, t archive.Target) error {
	for ctx.Err() == nil {
		v, err := u.currentView(t.PartitionID, t.Epoch)
		if err != nil {
			return err
		}
		if running := u.begin(v); running != nil {
			select {
			case <-running:
			case <-ctx.Done():
			}
			continue
		}
		j := job{u: u, id: t.PartitionID, epoch: t.Epoch, cut: t.End}
		err = j.run(ctx)
		u.end(ctx, v, &j, err)
		if err != nil && !errors.Is(err, errSuperseded) || err == nil && !j.committed {
			return err
		}
	}
	return ctx.Err()
}

// Backlog estimates the bytes that wait in the backed-up partitions that this broker leads, and in
// the one of them that has most.
func (u *Uploader) Backlog() (total, largest int64) {
	for v := range u.ledPartitions(u.o.Replicas.Image()) {
		if v.Backup {
			lag := u.status(v).LagBytes
			total, largest = total+lag, max(largest, lag)
		}
	}
	return total, largest
}
