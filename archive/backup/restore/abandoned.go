package restore

import (
	"context"
	"errors"
	"fmt"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/backup/restore/plan"
	"github.com/karstlog/karst/cluster/metadata"
)

// A restore takes an abandoned backup (see archive.Lineage) only by its name. This file tells the
// user of those that it takes or passes over.

// warnAboutAbandoned warns if the chosen backup is abandoned, or was chosen in place of such a one.
func (c *chooser) warnAboutAbandoned(ctx context.Context, in *plan.Input) error {
	warn := func(format string, h archive.BackupHeader) {
		in.Warnings = append(in.Warnings, metadata.RestoreNote{Text: fmt.Sprintf(format, archive.FormatName(h.Name))})
	}
	chosen := c.Main().BackupHeader
	if c.lineage.IsAbandoned(chosen) {
		warn("Backup %s is abandoned, because a takeover or `kctl store claim` continued from an earlier state. The "+
			"cluster that now owns the object store may have different records at the same offsets.", chosen)
	} else if c.lineage.IsUncertain(chosen) {
		warn("Cannot determine whether backup %s was abandoned by a takeover or `kctl store claim`. If it was, the "+
			"cluster that now owns the object store may have different records at the same offsets.", chosen)
	}
	if c.q.Backup != "" || !c.history.SkippedAbandoned() {
		return nil
	}
	w, err := c.all.Search(ctx, c.q.AtMs, func(w points.Window) (bool, error) { return len(w.Headers) > 0, nil })
	if h, ok := archive.ChooseBackup(w.Headers, c.q.AtMs, c.q.Partial); ok && c.lineage.IsAbandoned(h) {
		warn("A newer backup was skipped because it is abandoned: a takeover or `kctl store claim` continued from an "+
			"earlier state. To restore that backup instead, use --point %s.", h)
		in.SkipsAbandoned = !h.Partial && h.Name.Generation == chosen.Name.Generation
	}
	return err
}

// withAbandonedHint corrects the reason why no backup fits, if the store has abandoned ones.
func (c *chooser) withAbandonedHint(err error) error {
	const hint = "%v. Backups that were abandoned when the object store changed owners were not considered; " +
		"`kctl backup list` marks them, and you can restore one with --point"
	switch {
	case !c.history.SkippedAbandoned():
		return err
	case errors.As(err, new(*archive.NotFoundError)):
		return archive.NotFoundf(hint, err)
	}
	return archive.Rejectedf(hint, err)
}
