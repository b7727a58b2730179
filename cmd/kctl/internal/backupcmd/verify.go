package backupcmd

import (
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func verifyCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name: "verify", Usage: "verify that a backup can be restored, without restoring it", ArgsUsage: "[NAME]",
		Description: cmdline.BuildDescription("Verifies the newest complete backup, or the backup that you specify. Checks "+
			"the backup's catalogs (its lists of objects), and that every object exists and has the expected "+
			"size.\n\n"+
			"Exits with 10 if anything is missing or corrupt.\n\n"+
			"With --from, kctl reads the object store directly, so no cluster is required.",
			"kctl backup verify", "kctl backup verify --deep", "kctl backup verify --all --from file:///mnt/karst"),
		Flags: flags(append(fromFlags(),
			&cli.BoolFlag{Name: "deep", Usage: "also read every batch and verify its checksum"},
			&cli.BoolFlag{Name: "all", Usage: "verify all backups"})...),
		Action: output.PrintListAction(s, verifyColumns(), withBackups(verify)),
	})
}

func verifyColumns() []output.Column[kctlmsg.VerifyBackupResponse] {
	type row = kctlmsg.VerifyBackupResponse
	return []output.Column[row]{
		{Key: "point", Doc: "backup name", Value: func(r row) any { return r.Backup.Name }},
		{Key: "time", Doc: "time at which the backup was taken", Value: func(r row) any { return timeOrNull(r.Backup.TimeMs) }},
		{
			Key: "state", Doc: "backup state, as in `kctl backup list`",
			Value: func(r row) any { return archiveops.BackupState(r.Backup) },
		},
		{Key: "objects", Right: true, Doc: "number of objects checked", Value: func(r row) any { return r.Objects }},
		output.SizeColumn("bytes", "SIZE", "size of the records in those objects, in bytes",
			func(r row) int64 { return r.Bytes }),
		{Key: "result", Doc: "result of the verification: intact or damaged", Value: func(r row) any {
			if len(r.Problems) > 0 {
				return "damaged"
			}
			return "intact"
		}},
		notesColumn("problems", "what is missing or corrupt", func(r row) []kctlmsg.Note { return r.Problems }),
	}
}

func verify(s *ui.Session, c *cli.Context, from archiveops.BackupReader) (rows []kctlmsg.VerifyBackupResponse, _ error) {
	backups, err := backupsToVerify(c, from)
	if err != nil {
		return nil, err
	}
	corrupt, report := 0, progressPrinter(s)
	for i, p := range backups {
		r := kctlmsg.VerifyBackupResponse{Backup: p, Problems: []kctlmsg.Note{{Text: p.Error}}}
		if p.Error == "" {
			q := kctlmsg.VerifyBackupRequest{Backup: p.Name, Deep: c.Bool("deep")}
			if n := len(rows) - 1; n >= 0 && listsAllCorruption(rows[n]) { // consecutive backups share most objects
				q.After, q.CorruptObjects = rows[n].Backup.Name, rows[n].CorruptObjects
			}
			r, err = archiveops.VerifyBackup(c.Context, from, q, func(step archiveops.Progress) {
				step.Step = fmt.Sprintf("verifying backup %d of %d", i+1, len(backups))
				report(step)
			})
		}
		if others := len(rows) + len(backups) - i - 1; others > 0 && archiveops.IsBackupGone(err) {
			s.Info("backup %s expired or was deleted during verification", p.Name)
			err = nil
			continue
		}
		printNotes(s, r.Problems)
		if err != nil {
			return rows, err
		}
		rows = append(rows, r)
		if len(r.Problems) > 0 {
			corrupt++
		}
	}
	if corrupt > 0 {
		return rows, &exit.Error{
			Status: exit.Unhealthy, Text: humanize.Count(corrupt, "backup") + " cannot be fully restored",
			Advice: "if the cluster is running, run `kctl backup create` to re-upload missing data from the brokers' " +
				"disks. If that command reports objects that are still missing, recover them from bucket versioning " +
				"or a copy of the bucket. If objects cannot be decrypted, set the correct karst.store.key",
		}
	}
	if !c.Bool("deep") {
		s.Info("all objects exist; use --deep to verify the records too")
	}
	return rows, nil
}

// listsAllCorruption reports whether a verification result lists all corrupt objects, so that every
// other object in the backup is known to be intact.
func listsAllCorruption(r kctlmsg.VerifyBackupResponse) bool {
	return len(r.Problems) == 0 || len(r.CorruptObjects) > 0 && len(r.CorruptObjects) < kctlmsg.MaxCorruptObjects
}

// backupsToVerify returns the backups that the command line selects. An entry without a name stands
// for the newest complete backup.
func backupsToVerify(c *cli.Context, from archiveops.BackupReader) ([]kctlmsg.Backup, error) {
	if !c.Bool("all") {
		return []kctlmsg.Backup{{Name: c.Args().First()}}, nil
	}
	if c.NArg() > 0 {
		return nil, exit.Usagef("specify either a backup name or --all, not both")
	}
	backups, err := from.List(c.Context)
	if err == nil && len(backups) == 0 {
		err = &exit.Error{Status: exit.NotFound, Text: "the object store contains no backups"}
	}
	return backups, err
}
