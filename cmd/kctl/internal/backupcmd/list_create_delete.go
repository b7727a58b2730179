package backupcmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// timeOrNull formats a time in milliseconds since 1970. It returns nil for 0 and -1, which
// mean that there is no time.
func timeOrNull(ms int64) *string {
	if ms <= 0 {
		return nil
	}
	return new(humanize.Timestamp(ms))
}

func backupColumns(s *ui.Session) []output.Column[kctlmsg.Backup] {
	type backup = kctlmsg.Backup
	count := func(key, doc string, wide bool, of func(backup) int64) output.Column[backup] {
		return output.Column[backup]{Key: key, Doc: doc, Right: true, Wide: wide, Value: func(p backup) any {
			if p.Error != "" {
				return nil
			}
			return of(p)
		}}
	}
	size := count("bytes", "size of the records in the backup, in bytes", false, func(p backup) int64 { return p.Bytes })
	size.Head, size.Text = "SIZE", func(p backup) string {
		if p.Error != "" {
			return ""
		}
		return humanize.Size(p.Bytes)
	}
	return []output.Column[backup]{
		{Key: "name", Doc: "backup name", Value: func(p backup) any { return p.Name }},
		{Key: "time", Doc: "time at which the backup was taken", Value: func(p backup) any { return timeOrNull(p.TimeMs) }},
		{
			Key: "state",
			Doc: "complete, partial or unreadable; a partial backup is inconsistent or is missing objects, and can " +
				"be restored only with --partial",
			Value: func(p backup) any { return archiveops.BackupState(p) },
			Text:  archiveops.BackupLabel,
		},
		count("topics", "number of non-internal topics", false, func(p backup) int64 { return int64(p.Topics) }),
		count("partitions", "number of partitions", true, func(p backup) int64 { return int64(p.Partitions) }),
		size,
		{
			Key: "expires", Doc: "time after which garbage collection may delete the backup; null if the backup " +
				"never expires",
			Value: func(p backup) any { return timeOrNull(p.ExpiresMs) },
			Text:  func(p backup) string { return expiryText(p, s.Now()) },
		},
		{
			Key: "cluster_id", Wide: true, Doc: "ID of the cluster that created the backup",
			Value: func(p backup) any { return p.ClusterID },
		},
		count("generation", "ownership generation of the object store, incremented by `kctl store claim` and by a "+
			"restore with --take-over",
			true, func(p backup) int64 { return p.Generation }),
		notesColumn("lagging", "what is missing from a partial backup", func(p backup) []kctlmsg.Note { return p.Lagging }),
		{Key: "error", Head: "-", Doc: "why the backup is unreadable", Value: func(p backup) any {
			return output.NilIfEmpty(p.Error)
		}},
		{
			Key: "abandoned", Head: "-", Doc: "whether the backup is abandoned, which means that the cluster later " +
				"continued from an older state (after a restore with --take-over, or `kctl store claim`); an " +
				"abandoned backup can be restored only with --point",
			Value: func(p backup) any { return p.Abandoned },
		},
	}
}

func expiryText(p kctlmsg.Backup, now time.Time) string {
	switch left := time.UnixMilli(p.ExpiresMs).Sub(now); {
	case p.Error != "":
		return ""
	case p.ExpiresMs == 0:
		return "never"
	case p.ExpiresMs == p.TimeMs:
		return "when replaced"
	case left > 0:
		return "in " + humanize.Duration(left.Round(time.Second))
	}
	return "expired"
}

func listCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name: "list", Usage: "list the backups, oldest first",
		Description: cmdline.BuildDescription("Lists the backups in the object store.\n\n"+
			"With --from, kctl reads the object store directly, so no cluster is required.\n\n"+
			"Exits with 10 if a backup cannot be read.",
			"kctl backup list", "kctl backup list --from file:///mnt/karst -o json"),
		Flags:  flags(fromFlags()...),
		Action: output.PrintListAction(s, backupColumns(s), withBackups(listBackups)),
	})
}

func listBackups(s *ui.Session, c *cli.Context, from archiveops.BackupReader) ([]kctlmsg.Backup, error) {
	backups, err := from.List(c.Context)
	if err != nil {
		return nil, err
	}
	if len(backups) == 0 {
		s.Info("the object store contains no backups")
	}
	unreadable := slices.DeleteFunc(slices.Clone(backups), func(p kctlmsg.Backup) bool { return p.Error == "" })
	if len(unreadable) > 0 {
		return backups, &exit.Error{Status: exit.Unhealthy, Text: fmt.Sprintf("%d of %s cannot be read: %s",
			len(unreadable), humanize.Count(len(backups), "backup"), unreadable[0].Error)}
	}
	return backups, nil
}

func createCommand(s *ui.Session) *cli.Command {
	return cmdline.KindMutating.Command(&cli.Command{
		Name: "create", Usage: "create a backup now, and wait until it is in the object store",
		Description: cmdline.BuildDescription("Backs up all topics that have karst.backup=true. Any objects that are missing "+
			"from the object store are first uploaded again.\n\n"+
			"Exits with 7 if the backup is only partial. Ctrl-C does not stop the backup.",
			"kctl backup create", "kctl backup create --keep"),
		Flags:  flags(&cli.BoolFlag{Name: "keep", Usage: "retain the backup and its records until you delete it"}),
		Action: output.PrintListAction(s, backupColumns(s), withCluster(create)),
	})
}

func create(s *ui.Session, c *cli.Context, cluster *archiveops.Client) ([]kctlmsg.Backup, error) {
	var made kctlmsg.CreatedBackup
	ch := cluster.BackupChange(c.Bool("keep"), &made, progressPrinter(s))
	ch.DryRun = func(context.Context) error { return previewBackup(s, c, cluster) }
	_, err := runChange(s, c, cluster, ch)
	printNotes(s, made.Notes)
	if made.Backup == nil {
		return nil, err
	}
	return []kctlmsg.Backup{*made.Backup}, err
}

func previewBackup(s *ui.Session, c *cli.Context, cluster *archiveops.Client) error {
	status, err := statusOfStore(c, cluster)
	if err != nil {
		return err
	}
	topics := slices.DeleteFunc(status.Topics(), func(t kctlmsg.ArchivedTopic) bool { return !t.Backup })
	s.Info("a backup would cover %s; %s", humanize.Count(len(topics), "topic"), status.Summary(s.Now()))
	return nil
}

func deleteCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name: "delete", Usage: "delete a backup before it expires", ArgsUsage: "NAME",
		Description: cmdline.BuildDescription("Deletes a backup. The next garbage collection run deletes the records that "+
			"are no longer needed by any topic or other backup.",
			`kctl backup delete "$BACKUP" --dry-run`, `kctl backup delete "$BACKUP"`),
		Flags:  flags(),
		Action: output.PrintListAction(s, backupColumns(s), withCluster(deleteBackup)),
	})
}

func deleteBackup(s *ui.Session, c *cli.Context, cluster *archiveops.Client) ([]kctlmsg.Backup, error) {
	p, err := cluster.DeleteBackup(c.Context, c.Args().First(), true)
	if err != nil {
		return nil, err
	}
	p.Lagging = slices.DeleteFunc(p.Lagging, func(n kctlmsg.Note) bool {
		if n.Topic != "" {
			s.Warn("%s", ui.EscapeControlChars(n.Text))
		}
		return n.Topic != ""
	})
	status, err := runChange(s, c, cluster, ops.Change{
		Losses: ops.KnownLosses(describeBackup(p, s.Now()) + " will no longer be restorable"), ApprovalWord: "delete",
		Apply: func(ctx context.Context) error {
			_, err := cluster.DeleteBackup(ctx, p.Name, false)
			return err
		},
	})
	if err != nil {
		return nil, err
	}
	if status == ops.ChangeDone {
		s.Info("the backup was deleted")
	}
	return []kctlmsg.Backup{p}, nil
}

func describeBackup(p kctlmsg.Backup, now time.Time) string {
	if p.Error != "" {
		return "backup " + p.Name
	}
	return fmt.Sprintf("backup %s taken at %s (%s)",
		p.Name, humanize.Timestamp(p.TimeMs), units.FormatAgo(time.UnixMilli(p.TimeMs), now))
}
