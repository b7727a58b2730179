package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// chooser finds the backups that a request asks for, and reads them into its backupReader. It reads
// only the headers near those backups; see backupstore.History.
type chooser struct {
	*backupReader
	q kctlmsg.RestoreRequest
	// all has every backup. history has only those in lineage, the lineage of the store's owner.
	all, history *backupstore.History
	lineage      archive.GenerationLineage

	backupstore.Listing                               // the backups near the chosen one
	corrupt             map[metadata.ObjectName]error // backups with an intact header and an unreadable body
	tried               map[plan.BackupChoice]bool    // choices that do not contain the topic
	searchDeadline      time.Time                     // ends the search for the topic
}

func newChooser(src *backupReader, q kctlmsg.RestoreRequest) *chooser {
	return &chooser{
		backupReader: src, q: q, all: backupstore.NewHistory(src.store),
		corrupt: map[metadata.ObjectName]error{}, tried: map[plan.BackupChoice]bool{},
	}
}

// choose selects and reads the backups. For the restore of a single topic it searches ever older
// backups until one has the topic, which may have been deleted a while ago.
func (c *chooser) choose(ctx context.Context) (err error) {
	if c.lineage, err = c.all.OwnerLineage(ctx); err != nil {
		return err
	} else if c.q.Exact {
		c.lineage = c.lineage.ForExactRestore(c.q.AtMs)
	}
	c.history = c.all.WithinLineage(c.lineage)
	if c.q.Backup == "" || c.q.Exact {
		_, err := c.history.Search(ctx, c.q.AtMs, func(w backupstore.HeaderWindow) (bool, error) { return c.chooseIn(ctx, w) })
		return err
	}
	w := backupstore.HeaderWindow{HasOldest: true, HasNewest: true}
	if name, ok := archive.ParseObjectName(c.q.Backup); ok {
		switch head, err := backupstore.ReadHeader(ctx, c.store, name); {
		case err == nil:
			w.Headers = append(w.Headers, head)
		case !backupstore.IsPermanentlyUnreadable(err):
			return err
		case !errors.Is(err, objstore.ErrNotFound):
			w.Unreadable = append(w.Unreadable, backupstore.UnreadableBackup{Name: name, Err: err})
		}
	}
	_, err = c.chooseIn(ctx, w)
	return err
}

// chooseIn returns false and no error if the window is too small for a decision.
func (c *chooser) chooseIn(ctx context.Context, w backupstore.HeaderWindow) (bool, error) {
	c.Listing = backupstore.Listing{Unreadable: slices.Clone(w.Unreadable)}
	for _, h := range w.Headers {
		if err := c.corrupt[h.Name]; err != nil {
			c.Unreadable = append(c.Unreadable, backupstore.UnreadableBackup{Name: h.Name, Err: err})
		} else {
			c.Headers = append(c.Headers, h)
		}
	}
	if n := len(c.Unreadable); len(c.Headers) == 0 && n > 0 && isKeyMissing(c.Unreadable[n-1].Err) {
		return false, c.unreadableError(c.Unreadable[n-1])
	}
	if !plan.HasEnoughHeadersToChoose(c.Headers, c.q, w.HasOldest, w.HasNewest) {
		return false, nil
	}
	choices, err := plan.BackupChoices(c.Headers, c.q, c.lineage)
	if err != nil {
		return false, c.explain(err)
	}
	for _, choice := range choices {
		if c.tried[choice] {
			continue
		} else if len(c.tried) > 0 && time.Now().After(c.searchDeadline) {
			return false, archive.Rejectedf("the newest backups do not contain topic %s; use --at to specify a time "+
				"when the topic existed",
				c.q.Topic)
		}
		if name, err := c.read(ctx, choice, c.q.AtMs); backupstore.IsPermanentlyUnreadable(err) {
			c.corrupt[name] = err
			return c.chooseIn(ctx, w)
		} else if err != nil {
			return false, err
		}
		if t, ok := c.Topic(c.q.Topic); c.q.Topic == "" || ok && t.HasArchive() {
			return true, c.checkSkipped()
		}
		c.tried[choice], c.searchDeadline = true, cmp.Or(c.searchDeadline, time.Now().Add(kctlmsg.WorkerTimeout))
	}
	if !w.HasOldest {
		return false, nil
	}
	return false, c.explain(plan.TopicNotFoundError(c.Headers, c.q))
}

// skipped returns the unreadable backups, from the stamp chosen on, that might match the request.
func (c *chooser) skipped(chosen metadata.ArchiveVersion) []backupstore.UnreadableBackup {
	return slices.DeleteFunc(slices.Clone(c.Unreadable), func(u backupstore.UnreadableBackup) bool {
		// A backup that follows one made after the requested time was also made after that time.
		return u.Name.Compare(chosen) < 0 || slices.ContainsFunc(c.Headers, func(h archive.BackupHeader) bool {
			return c.q.AtMs != 0 && h.TimeMillis > c.q.AtMs && h.Name.Compare(u.Name.ArchiveVersion) < 0
		})
	})
}

// checkSkipped rejects restoring an older backup instead of an unreadable one, unless the request
// allows that. A missing encryption key is always rejected, because it is a configuration error and
// not a loss.
func (c *chooser) checkSkipped() error {
	for _, u := range c.skipped(c.MetadataBackup().Name.ArchiveVersion) {
		if isKeyMissing(u.Err) {
			return c.unreadableError(u)
		} else if !c.q.Partial {
			return archive.Rejectedf("backup %s cannot be read: %v; fix the problem, or add --partial to use the "+
				"previous backup", archive.FormatObjectName(u.Name), u.Err)
		}
	}
	return nil
}

// explain returns the reason why no backup matches: an unreadable backup if there is one, and
// otherwise err.
func (c *chooser) explain(err error) error {
	if skipped := c.skipped(metadata.ArchiveVersion{}); len(skipped) > 0 {
		return c.unreadableError(skipped[0])
	}
	return c.withAbandonedHint(err)
}

func (c *chooser) unreadableError(u backupstore.UnreadableBackup) error {
	return archive.Rejectedf("backup %s cannot be read: %v; fix the problem, or specify another backup",
		archive.FormatObjectName(u.Name), u.Err)
}

func isKeyMissing(err error) bool {
	return errors.Is(err, objstore.ErrNoEncryptionKey) || errors.Is(err, objstore.ErrWrongEncryptionKey)
}

// readPlanInput chooses the backups, and reads into in what else the plan needs from the store.
func (c *chooser) readPlanInput(ctx context.Context, in *plan.Input) error {
	if err := c.choose(ctx); err != nil {
		return err
	}
	in.Source, in.Headers, in.Newest, in.Lineage = c.SourceBackups, c.Headers, c.NewestBackup().Image, c.lineage
	for _, u := range c.skipped(c.MetadataBackup().Name.ArchiveVersion) {
		in.Warnings = append(in.Warnings, metadata.RestoreNote{Text: fmt.Sprintf(
			"Backup %s cannot be read, so an earlier one is restored. The error was: %v.",
			archive.FormatObjectName(u.Name), u.Err)})
		in.Skipped = u.Err
	}
	if err := c.warnAboutAbandoned(ctx, in); err != nil {
		return err
	}
	if plan.IsTakeoverOfNewestState(c.q) || in.Skipped != nil && c.q.AtMs == 0 {
		var err error
		if in.LaterUploads, err = backupstore.FindUploadsAfterBackup(ctx, c.store, c.Base); err != nil {
			return err
		}
	}
	if err := c.checkExact(ctx, in); err != nil {
		return err
	}
	if c.q.Topic != "" {
		// A topic that is restored alone gets a new id, so the newest leader epochs do not matter.
		in.EarlierTopicBackup = c.findEarlierTopic(ctx)
		return nil
	}
	return c.readNewest(ctx, in)
}

// readNewest reads the leader epochs and generations from the store's newest backups.
func (c *chooser) readNewest(ctx context.Context, in *plan.Input) error {
	w, err := c.all.Search(ctx, 0, func(w backupstore.HeaderWindow) (bool, error) { return len(w.Headers) > 0, nil })
	if err != nil || len(w.Headers) == 0 {
		return err
	}
	newest := w.Headers[len(w.Headers)-1]
	in.Generation, in.NewestMillis = newest.Name.Generation, max(newest.TimeMillis, in.LaterUploads.UploadedMillis)
	for _, u := range w.Unreadable {
		in.Generation = max(in.Generation, u.Name.Generation)
	}
	if newest.Name == c.NewestBackup().Name {
		return nil
	}
	p, err := backupstore.Read(ctx, c.store, newest.Name)
	if err == nil {
		in.Newest = p.Image
	} else if backupstore.IsPermanentlyUnreadable(err) { // a corrupt newest backup must not prevent restoring an older one
		return nil
	}
	return err
}

// earlierTopicLookback is how many backups findEarlierTopic searches at most.
const earlierTopicLookback = 1024

// findEarlierTopic returns the last backup in which an earlier topic had the requested name, or nil
// if it finds none. Clients often recreate a topic as soon as it is deleted, and then the newest
// backups have the new topic and not the one that the user wants. To stay fast, it tries only the
// backups that are 1, 2, 4, 8 and so on before the chosen one, and then bisects the last step. It
// skips unreadable backups.
func (c *chooser) findEarlierTopic(ctx context.Context) (found *archive.BackupHeader) {
	ctx, cancel := context.WithTimeout(ctx, kctlmsg.WorkerTimeout/4)
	defer cancel()
	chosen, _ := c.Topic(c.q.Topic)
	names, _ := c.history.BackupNamesBefore(ctx, chosen.Backup.Name, earlierTopicLookback) // empty after an error
	try := func(back int) bool {
		p, err := backupstore.Read(ctx, c.store, names[max(0, len(names)-back)])
		for ; err == nil && p.Deletion && !c.q.Partial && back < len(names); back++ { // prefer a regular backup
			p, err = backupstore.Read(ctx, c.store, names[len(names)-back-1])
		}
		if err != nil {
			return false
		}
		t, ok := (plan.SourceBackups{Base: p}).Topic(c.q.Topic)
		if !ok || t.ID == chosen.ID || !t.HasArchive() {
			return false
		}
		found = &p.BackupHeader
		return true
	}
	for back := 1; back < 2*len(names); back *= 2 {
		if try(back) {
			for step := back / 4; step > 0; step /= 2 {
				if try(back - step) {
					back -= step
				}
			}
			break
		}
	}
	return found
}

// A restore uses an abandoned backup (see archive.GenerationLineage) only if it is requested by
// name. The following functions notify the user of abandoned backups that a restore uses or skips.

// warnAboutAbandoned warns if the chosen backup is abandoned, or was chosen instead of an abandoned
// one.
func (c *chooser) warnAboutAbandoned(ctx context.Context, in *plan.Input) error {
	warn := func(format string, h archive.BackupHeader) {
		in.Warnings = append(in.Warnings, metadata.RestoreNote{Text: fmt.Sprintf(format, archive.FormatObjectName(h.Name))})
	}
	chosen := c.MetadataBackup().BackupHeader
	if c.lineage.ExcludesBackup(chosen) {
		warn("Backup %s is abandoned, because a takeover or `kctl store claim` continued from an earlier state. The "+
			"cluster that now owns the object store may have different records at the same offsets.", chosen)
	} else if c.lineage.MayExcludeBackup(chosen) {
		warn("Cannot determine whether backup %s was abandoned by a takeover or `kctl store claim`. If it was, the "+
			"cluster that now owns the object store may have different records at the same offsets.", chosen)
	}
	if c.q.Backup != "" || !c.history.HasSkippedAbandonedBackup() {
		return nil
	}
	w, err := c.all.Search(ctx, c.q.AtMs, func(w backupstore.HeaderWindow) (bool, error) { return len(w.Headers) > 0, nil })
	if h, ok := archive.ChooseBackup(w.Headers, c.q.AtMs, c.q.Partial); ok && c.lineage.ExcludesBackup(h) {
		warn("A newer backup was skipped because it is abandoned: a takeover or `kctl store claim` continued from an "+
			"earlier state. To restore that backup instead, use --point %s.", h)
		in.SkipsAbandoned = !h.Partial && h.Name.Generation == chosen.Name.Generation
	}
	return err
}

// withAbandonedHint extends the error that no backup matches, if the store has abandoned backups.
func (c *chooser) withAbandonedHint(err error) error {
	const hint = "%v. Backups that were abandoned when the object store changed owners were not considered; " +
		"`kctl backup list` marks them, and you can restore one with --point"
	switch {
	case !c.history.HasSkippedAbandonedBackup():
		return err
	case errors.As(err, new(*archive.NotFoundError)):
		return archive.NotFoundf(hint, err)
	}
	return archive.Rejectedf(hint, err)
}
