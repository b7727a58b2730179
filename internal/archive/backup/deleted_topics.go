package backup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// A deleted topic can be restored from a backup that has the image from just before the deletion;
// see archive.BackupHeader.Deletion. The deletion does not wait for the store, so every broker
// retains that image until the store has the backup, and whichever broker is the controller writes
// it.
//
// That backup is written before any later one. So garbage collection, which keeps everything that
// follows its horizon, cannot delete the topic's objects first. For the same reason, any backup
// whose name is at or after the deletion shows that nothing is left to do, for example after a
// replay of the metadata log.

// recordDeletedTopics makes sure that the backups of deleted topics get written, until ctx ends.
func (s *Service) recordDeletedTopics(ctx context.Context) {
	work := taskhealth.Task{Kind: taskhealth.KindBackups, Name: "the backup of a deleted topic", Grace: taskhealth.FailoverGrace}
	backoff := timeutil.Backoff{First: pollInterval, Max: 10 * time.Second}
	for ctx.Err() == nil {
		select {
		case <-s.o.Deleted.added:
		case <-ctx.Done():
			continue
		}
		for failures := 0; ; failures++ {
			err := errors.Join(s.o.Deleted.save(), s.processDeletions(ctx))
			if len(s.o.Deleted.list()) == 0 {
				s.o.Failures.Report(work, nil)
				break
			}
			s.o.Failures.Report(work, err)
			if !timeutil.Sleep(ctx.Done(), backoff.Delay(failures)) {
				break
			}
		}
	}
	if err := s.o.Deleted.save(); err != nil {
		s.o.Logger.Error("failed to save the metadata of a deleted topic, so its final backup might not be created",
			"err", err)
	}
}

// processDeletions writes the missing backups of deleted topics if this broker is the controller,
// and removes the deletions that no longer need one from the list.
func (s *Service) processDeletions(ctx context.Context) error {
	t := s.term.Load()
	if t == nil {
		_, err := s.unrecordedDeletions(ctx)
		return err
	}
	if err := t.writing.Acquire(ctx); err != nil {
		return err
	}
	defer t.writing.Release()
	return t.writeDeletions(ctx)
}

// unrecordedDeletions returns the deletions that still need a backup, and removes the others from
// the list.
func (s *Service) unrecordedDeletions(ctx context.Context) ([]deletedTopic, error) {
	all, im := s.o.Deleted.list(), s.o.Quorum.Image()
	for i, d := range all {
		if im.Index() < d.before.Index() || metadata.ArchivesOf(im).Ownership() == metadata.ArchivesOf(d.before).Ownership() {
			from := archive.BackupsPrefix + archive.FormatObjectName(metadata.ObjectName{ArchiveVersion: d.stamp()})
			later, _, err := s.o.Store.ListAfter(ctx, archive.BackupsPrefix, from)
			if err != nil || !slices.ContainsFunc(later, isBackupObject) {
				return all[i:], err
			}
		}
		s.o.Deleted.forget(d)
	}
	return nil, nil
}

func isBackupObject(o objstore.Object) bool {
	k, ok := archive.ParseObjectKey(o.Name)
	return ok && k.Kind == archive.KindBackup
}

// writeDeletions writes the backups of the deleted topics. The caller holds t.writing.
func (t *term) writeDeletions(ctx context.Context) error {
	due, err := t.unrecordedDeletions(ctx)
	if err != nil {
		return err
	}
	for _, d := range due {
		head := archive.BackupHeader{TimeMillis: d.millis, Partial: true, Deletion: true}
		if err := t.putBackup(ctx, &archive.Backup{BackupHeader: head, Image: d.before}, d.stamp(), false); err != nil {
			return err
		}
		t.o.Deleted.forget(d)
	}
	return nil
}
