package upload

import (
	"context"
	"errors"
	"sync"

	"github.com/karstlog/karst/internal/archive"
)

// PauseBackupUploads keeps periodic uploads of backed-up partitions from starting until resume is
// called. Uploads that are already running end at or below a high watermark that was read before
// the pause. So no archive grows beyond an offset that a backup chooses during the pause.
func (u *Uploader) PauseBackupUploads() (resume func()) {
	u.pauses.Add(1)
	return sync.OnceFunc(func() { u.pauses.Add(-1) })
}

// UploadToOffsets uploads each partition exactly up to its target offset, and returns an error or
// nil for each target. Call it while PauseBackupUploads is in effect. If a log starts above its
// target, its archive is left empty. A partition that was never archived and has no records gets no
// archive.
func (u *Uploader) UploadToOffsets(ctx context.Context, targets []archive.UploadTarget) []error {
	errs := make([]error, len(targets))
	var g sync.WaitGroup
	for i, t := range targets {
		if errs[i] = u.jobs.Acquire(ctx); errs[i] == nil {
			g.Go(func() {
				defer u.jobs.Release()
				errs[i] = u.uploadTo(ctx, t)
			})
		}
	}
	g.Wait()
	return errs
}

// uploadTo runs upload jobs for one partition until one of them has reached the target.
func (u *Uploader) uploadTo(ctx context.Context, t archive.UploadTarget) error {
	return u.runJobs(ctx, job{u: u, id: t.PartitionID, epoch: t.Epoch, backupEnd: t.End})
}

// runJobs runs a job repeatedly, each time from a fresh copy of first, until it is complete or
// finds nothing to do.
func (u *Uploader) runJobs(ctx context.Context, first job) error {
	for ctx.Err() == nil {
		v, err := u.currentView(first.id, first.epoch)
		if err != nil {
			return err
		}
		if running := u.markJobRunning(v); running != nil {
			select {
			case <-running:
			case <-ctx.Done():
			}
			continue
		}
		j := first
		err = j.run(ctx)
		u.finishJob(ctx, v, &j, err)
		if err != nil && !errors.Is(err, errSuperseded) || err == nil && (j.complete || !j.committed) {
			return err
		}
	}
	return ctx.Err()
}

// BacklogBytes estimates how many bytes wait for upload in the backed-up partitions that this
// broker leads: in total, and in the partition that has most.
func (u *Uploader) BacklogBytes() (total, largest int64) {
	for v := range u.ledPartitions(u.o.Replicas.Image()) {
		if v.Backup {
			lag := u.status(v).LagBytes
			total, largest = total+lag, max(largest, lag)
		}
	}
	return total, largest
}
