package backupcmd

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func statusCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name: "status", Aliases: []string{"describe"},
		Usage: "show the age of the last good backup and the status of the last restore",
		Description: cmdline.BuildDescription("Shows the backup and restore status, and any `kctl doctor` findings about the "+
			"object store.\n\n"+
			"Exits with 10 if a finding is critical. With --wait, the exit status reflects the result of the restore.",
			"kctl backup status", "kctl backup status --wait -o json"),
		Flags:  flags(&cli.BoolFlag{Name: "wait", Usage: "follow the last restore until it finishes"}),
		Action: output.PrintReportAction(s, statusColumns(s), withCluster(backupStatus), nil),
	})
}

func statusColumns(s *ui.Session) []output.Column[health.ArchiveReports] {
	type status = health.ArchiveReports
	ofBackups := func(value func(*kctlmsg.BackupStatus) any) func(status) any {
		return func(a status) any {
			if a.Backups() == nil {
				return nil
			}
			return value(a.Backups())
		}
	}
	ago := func(millis func(*kctlmsg.BackupStatus) int64) func(status) string {
		return func(a status) string {
			if a.Backups() == nil || millis(a.Backups()) == 0 {
				return "not yet"
			}
			return units.FormatAgo(time.UnixMilli(millis(a.Backups())), s.Now())
		}
	}
	return []output.Column[status]{
		{Key: "store", Doc: "URL of the object store", Value: func(a status) any { return output.NilIfEmpty(a.StoreURL()) }},
		{
			Key: "enabled", Head: "-", Doc: "whether any topic is backed up; null if unknown",
			Value: ofBackups(func(b *kctlmsg.BackupStatus) any { return b.Enabled }),
		},
		{
			Key: "interval_ms", Head: "BACKUPS", Doc: "backup interval in milliseconds; 0 if backups are created " +
				"only on demand",
			Value: ofBackups(func(b *kctlmsg.BackupStatus) any { return b.IntervalMs }),
			Text:  func(a status) string { return archiveops.BackupScheduleText(a.Backups()) },
		},
		{
			Key: "last_good_time", Head: "LAST GOOD",
			Doc: "time of the newest complete backup with no missing objects; null if there is no such backup or " +
				"the backup status is unknown",
			Value: ofBackups(func(b *kctlmsg.BackupStatus) any { return timeOrNull(b.LastGoodMs) }),
			Text:  func(a status) string { return health.LastBackupText(a.Backups(), s.Now()) },
		},
		{
			Key: "last_good_point", Head: "LAST GOOD NAME", Doc: "name of the last good backup",
			Value: ofBackups(func(b *kctlmsg.BackupStatus) any { return output.NilIfEmpty(b.LastGood) }),
		},
		{
			Key: "restore",
			Doc: "the last restore: state (RUNNING, DONE, FAILED, CANCELLED), step, topic (null if the whole cluster " +
				"is restored), point, started, ended, bytes, left_bytes, left_ms, errors, notes, lost",
			Value: func(a status) any { return restoreObject(a.Restore(), s.Now()) },
			Text:  func(a status) string { return restoreText(a.Restore(), s.Now()) },
		},
		{
			Key: "checked_time", Head: "CHECKED", Doc: "when the controller last checked for missing objects; null " +
				"if it has not checked yet",
			Value: ofBackups(func(b *kctlmsg.BackupStatus) any { return timeOrNull(b.CheckedMs) }),
			Text:  ago(func(b *kctlmsg.BackupStatus) int64 { return b.CheckedMs }),
		},
		{
			Key: "sampled_time", Head: "SAMPLE READ", Doc: "when the controller last read a sample of the newest " +
				"backup; null if it has not read one yet",
			Value: ofBackups(func(b *kctlmsg.BackupStatus) any { return timeOrNull(b.SampledMs) }),
			Text:  ago(func(b *kctlmsg.BackupStatus) int64 { return b.SampledMs }),
		},
		{
			Key: "encryption", Head: "-",
			Doc: "numbers of objects, bytes and backups, grouped into keys (encrypted, one entry per key id), clear " +
				"(unencrypted) and unknown (the key id has not been read), plus counted_time and error; null if the " +
				"objects have not been counted yet",
			Value: func(a status) any { return encryptionObject(a.Encryption()) },
		},
	}
}

func encryptionObject(e *kctlmsg.EncryptionStatus) any {
	if e == nil {
		return nil
	}
	count := func(n kctlmsg.ObjectCount) output.OrderedObject {
		return output.OrderedObject{
			{Key: "objects", Value: n.Objects}, {Key: "bytes", Value: n.Bytes}, {Key: "backups", Value: n.Backups},
		}
	}
	keys := []output.OrderedObject{}
	for _, id := range slices.Sorted(maps.Keys(e.Keys)) {
		keys = append(keys, append(output.OrderedObject{{Key: "id", Value: id}}, count(e.Keys[id])...))
	}
	return output.OrderedObject{
		{Key: "counted_time", Value: timeOrNull(e.CountedMs)},
		{Key: "error", Value: output.NilIfEmpty(e.Error)},
		{Key: "keys", Value: keys},
		{Key: "clear", Value: count(e.Unencrypted)},
		{Key: "unknown", Value: count(e.Unknown)},
	}
}

func restoreObject(r *kctlmsg.RestoreStatus, now time.Time) any {
	if r == nil {
		return nil
	}
	return output.OrderedObject{
		{Key: "state", Value: r.State},
		{Key: "step", Value: output.NilIfEmpty(r.Step)},
		{Key: "topic", Value: output.NilIfEmpty(r.Topic)},
		{Key: "point", Value: r.Backup},
		{Key: "started", Value: timeOrNull(r.StartedMs)},
		{Key: "ended", Value: timeOrNull(r.EndedMs)},
		{Key: "bytes", Value: r.Bytes},
		{Key: "left_bytes", Value: output.NilIfNegative(r.LeftBytes)},
		{Key: "left_ms", Value: output.NilIfNegative(archiveops.RestoreProgress(*r, now).RemainingMs())},
		{Key: "errors", Value: noteTexts(r.Errors)},
		{Key: "notes", Value: noteTexts(r.Notes)},
		{Key: "lost", Value: output.EmptyIfNil(r.Lost)},
	}
}

func restoreText(r *kctlmsg.RestoreStatus, now time.Time) string {
	if r == nil {
		return ""
	}
	source := "backup " + r.Backup
	if r.Backup == "" {
		source = "the retained logs"
	}
	text := fmt.Sprintf("%s from %s: %s", archiveops.RestoreDescription(*r), source, r.State)
	if r.State == kctlmsg.RestoreRunning {
		text += ", " + archiveops.RestoreProgress(*r, now).String()
	} else if r.EndedMs > 0 {
		text += " " + units.FormatAgo(time.UnixMilli(r.EndedMs), now)
	}
	if len(r.Lost) > 0 {
		text += fmt.Sprintf(", with %s of offsets lost (use --wait for the list)", humanize.Count(len(r.Lost), "range"))
	}
	return text
}

func backupStatus(s *ui.Session, c *cli.Context, cluster *archiveops.Client) (*health.ArchiveReports, error) {
	status, err := cluster.Status(c.Context)
	if err != nil {
		return nil, err
	}
	r := status.Restore()
	switch {
	case r == nil && status.StoreURL() == "":
		return nil, archiveops.ErrNoStore
	case r == nil && c.Bool("wait"):
		return &status, &exit.Error{Status: exit.NotFound, Text: "found no restore to wait for; if a restore was " +
			"started, the controller may be unavailable"}
	case c.Bool("wait"):
		ended, err := followRestore(s, c, cluster, r.ID)
		printNotes(s, ended.Notes)
		if err != nil {
			return nil, err
		}
		if status, err = cluster.Status(c.Context); err != nil {
			return nil, err
		}
		return &status, nil
	case status.Backups() == nil && status.StoreURL() != "":
		return &status, &exit.Error{
			Status: exit.Timeout, Text: "cannot get the backup status: no controller has reported it",
			Advice: "kctl doctor",
		}
	}
	return &status, printFindings(s, status)
}

// printFindings prints doctor's findings about the store, and fails if one is critical.
func printFindings(s *ui.Session, status health.ArchiveReports) (err error) {
	for _, f := range status.Findings(s.Now()) {
		text := ui.EscapeControlChars(f.Subject + ": " + f.Evidence)
		if f.Severity == health.Critical && err == nil {
			err = &exit.Error{Status: exit.Unhealthy, Text: text, Advice: f.Fix}
		} else {
			s.Warn("%s", text)
		}
	}
	return err
}

// statusOfStore returns the status of the cluster's object store, or an error if the cluster
// has none.
func statusOfStore(c *cli.Context, cluster *archiveops.Client) (health.ArchiveReports, error) {
	status, err := cluster.Status(c.Context)
	if err == nil && status.StoreURL() == "" {
		err = archiveops.ErrNoStore
	}
	return status, err
}
