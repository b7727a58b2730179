package archiveops

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const pollInterval = 100 * time.Millisecond

// BackupReader reads the backups in an object store. Client does so through a cluster, and
// DirectBackupReader without one.
type BackupReader interface {
	List(context.Context) ([]kctlmsg.Backup, error)
	// VerifyStep verifies the next part of a backup.
	VerifyStep(context.Context, kctlmsg.VerifyBackupRequest) (kctlmsg.VerifyBackupResponse, error)
}

// List implements BackupReader.
func (c *Client) List(ctx context.Context) (all []kctlmsg.Backup, _ error) {
	for q := (kctlmsg.ListBackupsRequest{Paged: true}); ; {
		a, err := call(ctx, c, kctlmsg.ListBackups, q)
		if err != nil {
			return nil, err
		}
		all, q.Next = append(all, a.Backups...), a.Next
		if a.Next == "" {
			slices.SortStableFunc(all, compareBackups)
			return all, nil
		}
	}
}

// compareBackups sorts the backups of several pages as within one page: oldest first, and
// unreadable ones last. Backups with the same metadata differ only in the last part of their names.
func compareBackups(a, b kctlmsg.Backup) int {
	if a.Error != "" || b.Error != "" {
		return cmp.Compare(min(len(a.Error), 1), min(len(b.Error), 1))
	}
	first, _ := archive.ParseObjectName(a.Name)
	second, _ := archive.ParseObjectName(b.Name)
	return archive.CompareBackups(
		archive.BackupHeader{Name: first, TimeMillis: a.TimeMs}, archive.BackupHeader{Name: second, TimeMillis: b.TimeMs})
}

// VerifyStep implements BackupReader.
func (c *Client) VerifyStep(ctx context.Context, q kctlmsg.VerifyBackupRequest) (kctlmsg.VerifyBackupResponse, error) {
	return call(ctx, c, kctlmsg.VerifyBackup, q)
}

// VerifyBackup checks a whole backup step by step, and returns the summed results of the steps.
func VerifyBackup(ctx context.Context, from BackupReader, q kctlmsg.VerifyBackupRequest, progress func(Progress),
) (sum kctlmsg.VerifyBackupResponse, _ error) {
	for began := time.Now(); ; {
		step, err := from.VerifyStep(ctx, q)
		if err != nil {
			return sum, err
		}
		sum.Backup, sum.Objects, sum.Bytes = step.Backup, sum.Objects+step.Objects, sum.Bytes+step.Bytes
		sum.Problems = append(sum.Problems, step.Problems...)
		sum.CorruptObjects = append(sum.CorruptObjects, step.CorruptObjects...)
		if step.Next == "" {
			return sum, nil
		}
		q.Backup, q.Next = step.Backup.Name, step.Next
		progress(Progress{"verifying", sum.Backup.Bytes, max(0, sum.Backup.Bytes-sum.Bytes), time.Since(began)})
	}
}

// IsBackupGone reports whether VerifyBackup has failed because the backup is no longer in the
// object store.
func IsBackupGone(err error) bool {
	f, ok := errors.AsType[*operr.Error](err)
	return ok && f.Kind == operr.KindNotFound
}

// CreateBackup makes a backup, and returns once the backup is in the object store. The backup may
// be partial.
func (c *Client) CreateBackup(ctx context.Context, keep bool, progress func(Progress)) (kctlmsg.CreatedBackup, error) {
	q := kctlmsg.CreateBackupRequest{Ticket: rand.Text(), Keep: keep}
	var most int64 // the most bytes that were ever left to upload
	for began := time.Now(); ; {
		a, err := call(ctx, c, kctlmsg.CreateBackup, q)
		if err != nil || a.Backup != nil {
			return a, err
		}
		most = max(most, a.LeftBytes)
		progress(Progress{cmp.Or(a.Waiting, "uploading"), most, a.LeftBytes, time.Since(began)})
		if !timeutil.Sleep(ctx.Done(), pollInterval) {
			return a, ctx.Err()
		}
	}
}

// DeleteBackup removes a backup from the object store.
func (c *Client) DeleteBackup(ctx context.Context, name string, dryRun bool) (kctlmsg.Backup, error) {
	a, err := call(ctx, c, kctlmsg.DeleteBackup, kctlmsg.DeleteBackupRequest{Backup: name, DryRun: dryRun})
	return a.Backup, err
}

// BackupState returns one word that indicates whether a backup can be restored.
func BackupState(p kctlmsg.Backup) string {
	switch {
	case p.Error != "":
		return "unreadable"
	case p.Partial:
		return "partial"
	}
	return "complete"
}

// BackupLabel is BackupState for display, where it is more important to show that a backup is
// abandoned.
func BackupLabel(p kctlmsg.Backup) string {
	if p.Abandoned {
		return "abandoned"
	}
	return BackupState(p)
}

// BackupScheduleText describes when backups are created. b may be nil.
func BackupScheduleText(b *kctlmsg.BackupStatus) string {
	switch {
	case b == nil:
		return "unknown"
	case !b.Enabled:
		return "off"
	case b.IntervalMs == 0:
		return "on request"
	}
	return "every " + humanize.Duration(time.Duration(b.IntervalMs)*time.Millisecond)
}
