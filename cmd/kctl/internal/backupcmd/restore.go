package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func restoreCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name: "restore", Usage: "restore a topic or the whole cluster from a backup",
		Description: cmdline.BuildDescription("Restores from the newest complete backup, unless you select another one. A "+
			"restore never overwrites data: a topic must be restored under an unused name, and a whole-cluster "+
			"restore requires a cluster without topics.\n\n"+
			"The restore runs on the brokers, so Ctrl-C does not stop it. Run the same command again, or use "+
			"--resume, to follow its progress or to resume it after a failure.",
			"kctl backup restore --topic orders --as orders-noon --at 2026-12-24T12:00Z",
			"kctl backup restore --from file:///mnt/karst --dry-run",
			"kctl backup restore --take-over"),
		Flags: flags(
			&cli.StringFlag{Name: "topic", Usage: "restore only the topic `NAME` (default: the whole cluster)"},
			&cli.StringFlag{Name: "as", Usage: "restore the topic under this `NAME`"},
			&cli.StringFlag{Name: "at", Usage: "use the newest backup taken at or before `TIME`, such as " +
				"2026-01-31T14:00Z or -2h"},
			&cli.StringFlag{Name: "point", Usage: "use the backup `NAME`"},
			&cli.BoolFlag{Name: "exact", Usage: "restore each partition up to the --at time, based on record " +
				"timestamps; this may split transactions"},
			&cli.BoolFlag{
				Name: "partial", Usage: "restore as much as possible: accept a partial backup, and skip lost objects",
			},
			&cli.BoolFlag{Name: "take-over", Usage: "take ownership of the object store from a lost cluster"},
			&cli.BoolFlag{
				Name:  "owner-is-gone",
				Usage: "with --take-over: skip checking whether the cluster that owns the object store is still running",
			},
			&cli.StringFlag{
				Name: "from", Usage: "restore from another object store at `URL`, read-only, using the brokers' credentials",
			},
			&cli.BoolFlag{Name: "resume", Usage: "resume a failed restore, or show the progress of a running one, " +
				"regardless of who started it"},
			&cli.BoolFlag{Name: "force", Usage: "restore even if there does not appear to be enough disk space"},
			&cli.BoolFlag{Name: "no-wait", Usage: "start the restore and return immediately; kctl backup status " +
				"shows the result"}),
		Action: output.PrintReportAction(s, restoreColumns(), restore, printRestored),
	})
}

// restoreResult is the result of a restore: its plan and its status.
type restoreResult struct {
	kctlmsg.RestorePlan
	status string
	lost   []kctlmsg.LostOffsets // nil until the restore has ended
}

func restoreColumns() []output.Column[restoreResult] {
	return []output.Column[restoreResult]{
		{Key: "point", Doc: "name of the backup being restored", Value: func(r restoreResult) any { return r.Backup.Name }},
		{
			Key: "time", Doc: "time at which the backup was taken",
			Value: func(r restoreResult) any { return timeOrNull(r.Backup.TimeMs) },
		},
		{Key: "store", Doc: "object store that contains the backup", Value: func(r restoreResult) any { return r.Store }},
		{Key: "status", Doc: "planned, started or done", Value: func(r restoreResult) any { return r.status }},
		{
			Key: "topics", Doc: "the restored topics, each with name, partitions, replication_factor, bytes (total " +
				"size), copy_bytes (copied to the brokers' disks) and tiered_bytes (tiered, so no disk space is " +
				"needed)",
			Value: func(r restoreResult) any { return output.EmptyIfNil(r.Topics) },
		},
		{Key: "users", Doc: "number of users that the restore adds", Value: func(r restoreResult) any { return r.Users }},
		{Key: "acls", Doc: "number of ACLs that the restore adds", Value: func(r restoreResult) any { return r.ACLs }},
		{Key: "quotas", Doc: "number of quotas that the restore adds", Value: func(r restoreResult) any { return r.Quotas }},
		{Key: "tokens", Doc: "number of tokens that the restore adds", Value: func(r restoreResult) any { return r.Tokens }},
		notesColumn("notes", "differences between the backup and the restored state",
			func(r restoreResult) []kctlmsg.Note { return r.Notes }),
		{
			Key: "lost", Head: "-", Value: func(r restoreResult) any { return r.lost },
			Doc: "offset ranges that --partial skipped, each with topic, partition, first_offset, last_offset and " +
				"cause; null if the restore has not completed",
		},
		{
			Key: "new_readers", Head: "-", Value: func(r restoreResult) any { return r.NewReaders },
			Doc: "principals that can read the topic under its new name (--as) but cannot read the original topic; " +
				"null if --as was not specified or the principals could not be determined",
		},
	}
}

func printRestored(_ *ui.Session, p *output.Printer, r restoreResult) error {
	type row = kctlmsg.RestoredTopic
	return output.PrintTable(p, []output.Column[row]{
		{Key: "topic", Value: func(t row) any { return t.Name }},
		{Key: "partitions", Right: true, Value: func(t row) any { return t.Partitions }},
		{Key: "rf", Right: true, Value: func(t row) any { return t.Replicas }},
		output.SizeColumn("size", "", "", func(t row) int64 { return t.Bytes }),
		output.SizeColumn("copy", "", "", func(t row) int64 { return t.CopyBytes }),
		{Key: "status", Value: func(row) any { return r.status }},
	}, r.Topics)
}

func restoreRequest(s *ui.Session, c *cli.Context) (q kctlmsg.RestoreRequest, _ error) {
	q = kctlmsg.RestoreRequest{
		Topic: c.String("topic"), As: c.String("as"), Backup: c.String("point"), From: c.String("from"),
		Exact: c.Bool("exact"), Partial: c.Bool("partial"), TakeOver: c.Bool("take-over"),
		OwnerIsGone: c.Bool("owner-is-gone"),
	}
	if err := checkArguments(c); err != nil {
		return q, err
	}
	for _, pair := range [][2]string{{"as", "topic"}, {"exact", "at"}, {"owner-is-gone", "take-over"}} {
		if c.IsSet(pair[0]) && !c.IsSet(pair[1]) {
			return q, exit.Usagef("--%s requires --%s", pair[0], pair[1])
		}
	}
	for _, pair := range [][2]string{
		{"at", "point"},
		{"take-over", "topic"},
		{"take-over", "from"},
		{"resume", "topic"},
		{"resume", "at"},
		{"resume", "point"},
		{"resume", "from"},
		{"resume", "take-over"},
	} {
		if c.IsSet(pair[0]) && c.IsSet(pair[1]) {
			return q, exit.Usagef("--%s and --%s cannot be used together", pair[0], pair[1])
		}
	}
	if _, err := config.ParseStoreLocation(q.From); q.From != "" && err != nil {
		return q, exit.Usagef("--from: %s", err)
	}
	if c.String("at") == "" {
		return q, nil
	}
	at, err := s.ParsePastTime(c, "at")
	if q.AtMs = at.UnixMilli(); err == nil && q.AtMs <= 0 { // 0 would select the newest backup
		err = exit.Usagef("--at %s is before 1970", c.String("at"))
	}
	return q, err
}

func restore(s *ui.Session, c *cli.Context) (*restoreResult, error) {
	q, err := restoreRequest(s, c)
	if err != nil {
		return nil, err
	}
	return withCluster(func(s *ui.Session, c *cli.Context, cluster *archiveops.Client) (*restoreResult, error) {
		return runRestore(s, c, cluster, q)
	})(s, c)
}

// runRestore shows the plan first, and then requests the restore.
func runRestore(s *ui.Session, c *cli.Context, cluster *archiveops.Client, q kctlmsg.RestoreRequest,
) (*restoreResult, error) {
	var err error
	if c.Bool("resume") {
		if q.ID, err = cluster.UnfinishedRestore(c.Context); err != nil {
			return nil, err
		} else if q.ID == "" {
			return nil, &exit.Error{Status: exit.NotFound, Text: "there is no running or failed restore"}
		}
	}
	job := archiveops.RestoreJob{Request: q, Force: c.Bool("force"), Progress: progressPrinter(s)}
	shown := ""
	showPlan := func() {
		if job.Plan.Backup.Name != shown {
			shown = job.Plan.Backup.Name
			printPlan(s, job.Plan)
		}
	}
	ch, err := job.Change(c.Context, cluster)
	showPlan()
	if err != nil {
		return nil, err
	}
	ch.Apply = ch.Apply.Then(ops.ProgressStep(showPlan)) // a backup may have been made meanwhile
	status, err := runChange(s, c, cluster, ch)
	if status == ops.ChangeFailed {
		return nil, err
	}
	noteIfInterrupted(s, err)
	r := &restoreResult{RestorePlan: job.Plan, status: status}
	newNotes := slices.DeleteFunc(job.LastStatus.Notes, func(n kctlmsg.Note) bool { return slices.Contains(r.Notes, n) })
	if status == ops.ChangePlanned {
		newNotes = append(newNotes, archiveops.RestoreLimitationsNote(shown, q.From))
	}
	printNotes(s, newNotes)
	r.Notes = append(r.Notes, newNotes...)
	if job.LastStatus.State == kctlmsg.RestoreDone {
		r.lost = output.EmptyIfNil(job.LastStatus.Lost)
	}
	return r, err
}

func printPlan(s *ui.Session, p kctlmsg.RestorePlan) {
	if p.Resumed {
		s.Info("this restore was already started; kctl will show its progress, and will resume the restore if it has " +
			"failed")
	}
	what := humanize.Count(len(p.Topics), "topic")
	if p.Users+p.ACLs+p.Quotas+p.Tokens > 0 {
		what += fmt.Sprintf(", %s, %s, %s and %s", humanize.Count(p.Users, "user"), humanize.Count(p.ACLs, "ACL"),
			humanize.Count(p.Quotas, "quota"), humanize.Count(p.Tokens, "token"))
	}
	s.Info("%s in %s: %s", describeBackup(p.Backup, s.Now()), cmp.Or(p.Store, "the object store"), what)
	printNotes(s, p.Notes)
}

func followRestore(s *ui.Session, c *cli.Context, cluster *archiveops.Client, id string) (kctlmsg.RestoreStatus, error) {
	ended, err := cluster.WaitForRestore(c.Context, id, progressPrinter(s))
	noteIfInterrupted(s, err)
	return ended, err
}

func noteIfInterrupted(s *ui.Session, err error) {
	if errors.Is(err, context.Canceled) {
		s.Info("the restore continues on the brokers; follow it with `kctl backup status --wait`, or cancel it with " +
			"`kctl backup cancel`")
	}
}

func cancelCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name: "cancel", Usage: "cancel a running or failed restore, and delete the topics that it created",
		Description: cmdline.BuildDescription("Cancels the current restore and deletes the topics that the restore created. "+
			"The backup is not changed.", "kctl backup cancel --dry-run", "kctl backup cancel"),
		Flags:  flags(),
		Action: output.PrintListAction(s, cancelColumns(), withCluster(cancelRestore)),
	})
}

type cancelResult struct{ topic, status string }

func cancelColumns() []output.Column[cancelResult] {
	return []output.Column[cancelResult]{
		{Key: "topic", Doc: "topic name", Value: func(r cancelResult) any { return r.topic }},
		{Key: "action", Doc: "always delete", Value: func(cancelResult) any { return "delete" }},
		{Key: "status", Doc: "planned or done", Value: func(r cancelResult) any { return r.status }},
	}
}

func cancelRestore(s *ui.Session, c *cli.Context, cluster *archiveops.Client) (rows []cancelResult, _ error) {
	id, err := cluster.UnfinishedRestore(c.Context) // another restore may start during the prompt
	if err != nil {
		return nil, err
	}
	topics, err := cluster.CancelRestore(c.Context, id, true)
	if err != nil {
		return nil, err
	}
	status, err := cmdline.RunChange(s, c, cluster.Client, ops.Change{
		Losses: ops.KnownLosses("the restore will be cancelled, and the " + humanize.Count(len(topics), "topic") + " that it " +
			"created will be deleted"),
		ApprovalWord: "cancel",
		Apply: func(ctx context.Context) (err error) {
			topics, err = cluster.CancelRestore(ctx, id, false)
			return err
		},
		Confirm: cluster.WaitForMetadata,
	})
	if err != nil {
		return nil, err
	}
	for _, t := range topics {
		rows = append(rows, cancelResult{t, status})
	}
	return rows, nil
}
