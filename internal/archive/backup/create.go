package backup

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/repair"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// attempts is how often a complete and consistent backup is tried before a partial backup is
	// accepted. The backoff between attempts begins at firstAttemptBackoff and grows fourfold, so
	// that the attempts span the election of new leaders.
	attempts            = 4
	firstAttemptBackoff = 250 * time.Millisecond
	// backlogTimeout is how long a backup waits for a large backlog of uploads that does not
	// shrink.
	backlogTimeout = time.Minute
	// minInterimRetention is the minimum retention of an interim backup, which garbage collection
	// writes if there is no recent backup. The interim backup must not expire during that garbage
	// collection, however short the retention of backups is.
	minInterimRetention = time.Hour
)

// createBackup makes a backup. It returns an error only if nothing was written: a partial backup is
// not an error. It first runs an integrity check of the given depth.
func (t *term) createBackup(ctx context.Context, keep bool, depth repair.CheckDepth, a *kctlmsg.CreatedBackup) error {
	if err := t.prepareStore(ctx); err != nil {
		return err
	}
	im, err := t.imageIfOwner(ctx)
	if storereader.IsMissingOrCorrupt(err) || errors.As(err, new(*archive.RejectedError)) {
		t.awaitCheck(ctx, repair.CheckDepthSuspectPartitions) // rewrites a lost owner object
		im, err = t.imageIfOwner(ctx)
	}
	switch {
	case err != nil:
		return err
	case restoringCluster(im):
		return archive.Rejectedf("the cluster is being restored")
	case !t.enabled(im):
		return archive.Rejectedf("no topics are enabled for backup; set karst.backup=true on the brokers or on a topic")
	}
	if depth > repair.CheckDepthSuspectPartitions || !t.checker.IsArchiveVerifiedIntact(im) {
		t.setProgress("checking for missing objects", -1)
		t.awaitCheck(ctx, depth)
	}
	if err := t.awaitBacklog(ctx); err != nil {
		return err
	}
	backoff := timeutil.Backoff{First: firstAttemptBackoff, Factor: 4}
	for n := 1; ; n++ {
		if err := t.attemptBackup(ctx, keep, n == attempts, a); err != nil {
			return err
		} else if a.Backup != nil {
			break
		}
		if !timeutil.Sleep(ctx.Done(), backoff.Delay(n-1)) {
			return ctx.Err()
		}
	}
	if !a.Backup.Partial && t.status().SampledMs == 0 { // sample the first backup now, and not in an hour
		t.awaitCheck(ctx, repair.CheckDepthListAndSample)
	}
	return nil
}

// imageIfOwner returns the current metadata image, and an error unless the cluster owns the object
// store and this broker has its key.
func (t *term) imageIfOwner(ctx context.Context) (*metadata.Image, error) {
	im, err := t.image(ctx)
	if err != nil {
		return nil, err
	}
	if err = storereader.CheckOwner(ctx, t.o.Store, im); err == nil {
		err = t.key.Check(ctx, t.o.Store, im)
	}
	return im, err
}

// awaitBacklog waits until no partition has more than one object's worth of records left to upload.
// A backup pauses the periodic uploads and fails if any leader changes, so its own uploads must be
// short.
func (t *term) awaitBacklog(ctx context.Context) error {
	least, since := int64(math.MaxInt64), time.Now()
	for {
		im := t.o.Quorum.Image()
		c := newAttempt(t, im)
		c.runStep(ctx, stepBacklog, 0)
		total, largest := c.uploadBacklog()
		if total < least {
			least, since = total, time.Now()
		}
		t.setProgress("uploading pending records", total)
		if largest <= t.settings(im).DataObjectBytes || time.Since(since) > backlogTimeout {
			return nil
		}
		if !timeutil.Sleep(ctx.Done(), firstAttemptBackoff) {
			return ctx.Err()
		}
	}
}

// attemptBackup chooses end offsets once, uploads up to them and writes the backup. If the backup
// would be partial and this is not the last attempt, it writes nothing and leaves a.Point nil.
func (t *term) attemptBackup(ctx context.Context, keep, last bool, a *kctlmsg.CreatedBackup) error {
	if err := t.writing.Acquire(ctx); err != nil {
		return err
	}
	defer t.writing.Release()
	im, err := t.image(ctx)
	if err != nil {
		return err
	}
	c := newAttempt(t, im)
	defer c.abandon(ctx)
	backup, notes, err := c.takeBackup(ctx, im)
	if err != nil {
		return err
	}
	if backup.Partial && !last {
		t.o.Logger.Debug("the backup would be partial, so it is tried again", "reason", notes[0].Text)
		t.setProgress("retrying, because the backup would be partial", -1)
		return nil
	}
	notes = append(t.checker.IncompleteBackupReasons(backup), notes...)
	backup.Partial = len(notes) > 0
	if err := t.writeBackup(ctx, backup, keep); err != nil {
		return err
	}
	if !backup.Partial {
		t.checker.RecordBackup(backup.BackupHeader)
	}
	t.recordFailure(notes)
	a.Backup = new(backupstore.HeaderToMessage(backup.BackupHeader))
	if backup.Partial {
		a.Backup.Lagging = notes
	}
	if t.exposesPasswords(backup.Image) {
		a.Notes = append(a.Notes, kctlmsg.Note{Text: unencryptedWarning})
	}
	return nil
}

func (t *term) writeInterim(ctx context.Context) error {
	if err := t.writing.Acquire(ctx); err != nil {
		return err
	}
	defer t.writing.Release()
	im, err := t.image(ctx)
	if err != nil {
		return err
	}
	head := archive.BackupHeader{TimeMillis: t.o.Wall().UnixMilli(), Partial: true, Interim: true}
	return t.writeBackup(ctx, &archive.Backup{BackupHeader: head, Image: im}, false)
}

// writeBackup writes a backup to the object store, after the backups of the topics that were
// deleted before it. The caller holds t.writing.
func (t *term) writeBackup(ctx context.Context, p *archive.Backup, keep bool) error {
	if err := t.writeDeletions(ctx); err != nil {
		return err
	}
	return t.putBackup(ctx, p, metadata.ArchiveVersionOf(p.Image), keep)
}

// putBackup gives a backup its name and expiry, and stores it in the object store.
func (t *term) putBackup(ctx context.Context, p *archive.Backup, stamp metadata.ArchiveVersion, keep bool) error {
	im, err := t.imageIfOwner(ctx)
	if err != nil {
		return err
	} else if metadata.ArchivesOf(im).Ownership() != metadata.ArchivesOf(p.Image).Ownership() {
		return archive.Rejectedf("the ownership of the object store changed during the backup")
	}
	p.Name = archive.NewBackupName(p.Image, p.TimeMillis, rand.Uint64())
	p.Name.ArchiveVersion, p.Cluster, p.Defaults = stamp, im.ClusterID(), t.topicDefaults(p.Image)
	retention := t.settings(im).BackupRetention
	if p.Interim {
		retention = max(retention, minInterimRetention)
	}
	if !keep {
		p.ExpiresMillis = t.o.Wall().UnixMilli() + retention.Milliseconds()
	}
	object, err := p.Encode()
	if err != nil {
		return err
	}
	if err := t.o.Store.Put(ctx, archive.BackupKey(p.Name), objstore.BytesBody(object)); err != nil {
		t.collector.RecordUnconfirmedBackup(p)
		return err
	}
	t.collector.RecordBackup(p.Name)
	t.mu.Lock()
	t.recordBackupLocked(p.BackupHeader)
	t.mu.Unlock()
	if t.exposesPasswords(im) && !t.warned.Swap(true) {
		t.o.Logger.Warn(unencryptedWarning)
	}
	if !p.Interim {
		t.o.Logger.Info("wrote a backup", "backup", archive.FormatObjectName(p.Name), "partial", p.Partial)
	}
	return nil
}
