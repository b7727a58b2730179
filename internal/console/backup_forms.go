package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// outcomeTimeout is how long a form waits for a change, such as a backup or a restore, to finish.
// An operation that takes longer continues on the brokers.
const outcomeTimeout = pageTimeout / 2

func backupTabs(v *request, current string) {
	if v.mayAlterCluster() {
		v.Tab, v.Tabs = current, []page.Link{
			link("Status", "/backups"), link("Back up now", "/backups/create"), link("Restore a topic", "/backups/restore"),
		}
	}
}

// backupTab serves a page that makes or restores a backup.
func backupTab(tab string, show func(*request, *archiveops.Client, health.ArchiveReports) error) func(*request) error {
	return func(v *request) error {
		if err := v.requireAlterCluster(); err != nil {
			return err
		}
		backupTabs(v, tab)
		status := v.archiveStatus()
		if status.StoreURL() == "" {
			return toHTTPError(archiveops.ErrNoStore)
		}
		cluster, err := archiveops.Open(v.ops())
		if err != nil {
			return err
		}
		defer cluster.Close()
		return show(v, cluster, status)
	}
}

func createBackupPage(v *request, cluster *archiveops.Client, status health.ArchiveReports) error {
	if b := status.Backups(); b != nil && !b.Enabled {
		return httpErrorf(http.StatusConflict, "Backups are not enabled for any topic. Set karst.backup=true on a topic "+
			"or on the brokers.")
	}
	v.Command = "kctl backup create"
	v.SetHeadline(page.ToneInfo, "The brokers will back up all topics with karst.backup=true.",
		"The backup will be written to the object store `"+status.StoreURL()+"`.",
		"Producers and consumers are not interrupted.")
	v.AddTile("Last good backup", health.LastBackupText(status.Backups(), time.Now()))
	var rows [][]any
	for _, t := range status.Topics() {
		if t.Backup && v.seesTopic(t.Name) {
			rows = append(rows, []any{topicLink(t.Name), t.PartitionCount, page.Bytes(t.LocalBytes), t.Error})
		}
	}
	v.AddTable("Topics", "Topic, Partitions, Local, Error", rows)
	v.addPlannedAction(page.Form{Title: "Start backup", Fields: []page.Field{
		{Name: "keep", Label: "Keep this backup until it is deleted manually", Type: "checkbox"},
	}}, status.StoreURL(), func() (ops.Change, error) { return createBackup(v, cluster), nil })
	return nil
}

func createBackup(v *request, cluster *archiveops.Client) ops.Change {
	var made kctlmsg.CreatedBackup
	var last *archiveops.Progress
	ch := cluster.BackupChange(v.input("keep") != "", &made, func(p archiveops.Progress) { last = &p })
	backUp := ch.Apply
	v.redirect = "/backups"
	ch.Apply = func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, outcomeTimeout)
		defer cancel()
		err := backUp(ctx)
		switch {
		case err == nil:
			v.setSuccessMessage("Backup %s is complete and saved in the object store.", made.Backup.Name)
			addBackupNotes(v, made.Notes)
		case made.Backup != nil:
			return fmt.Errorf("%s: %w: %s", made.Backup.Name, err, strings.Join(backupNoteTexts(v, made.Notes), "; "))
		case ctx.Err() != nil && last != nil:
			v.setNeutralMessage("The backup has started (%s) and continues in the background. Reload this page to "+
				"check whether it has finished.", last)
			return nil
		}
		return err
	}
	return ch
}

func backupNoteTexts(v *request, notes []kctlmsg.Note) (texts []string) {
	for _, n := range notes {
		if n.Topic == "" || v.seesTopic(n.Topic) {
			texts = append(texts, n.Text)
		}
	}
	return texts
}

// addBackupNotes adds the notes of a backup or restore to the action's message, which is then no
// longer shown as a success.
func addBackupNotes(v *request, notes []kctlmsg.Note) {
	if texts := backupNoteTexts(v, notes); len(texts) > 0 {
		v.setNeutralMessage("%s However, %s.", v.resultMessage, strings.TrimSuffix(strings.Join(texts, "; "), "."))
	}
}

// restorePage shows the plan of `kctl backup restore --topic`, and starts it.
func restorePage(v *request, cluster *archiveops.Client, status health.ArchiveReports) error {
	// The brokers' messages mention kctl's flags, so the labels include them too.
	v.addQueryForm("Preview",
		page.Field{Name: "topic", Label: "Topic to restore", Suggestions: restorableTopics(v, status)},
		page.Field{Name: "as", Label: "New name (--as)", Hint: "the original name"},
		page.Field{Name: "at", Label: "As of (--at)", Hint: "now, -2h, 2026-01-31 14:30", Time: true},
		page.Field{Name: "point", Label: "Backup (--point)", Hint: "the latest"},
		page.Field{Name: "exact", Label: "Stop exactly at that time (--exact)", Type: "checkbox"},
		page.Field{Name: "partial", Label: "Accept missing data (--partial)", Type: "checkbox"})
	if v.param("topic")+v.param("as") == "" {
		v.SetHeadline(page.ToneInfo, "A restore creates a new topic from a backup and does not overwrite any data.",
			"You can also restore a topic that was deleted after the backup.")
		return nil
	}
	q, err := restoreRequest(v)
	if err != nil {
		return err
	}
	job := archiveops.RestoreJob{Request: q, Progress: func(archiveops.Progress) {}}
	ch, err := job.Change(v.ctx, cluster)
	if err != nil {
		return toHTTPError(err)
	}
	showRestorePlan(v, q, job.Plan)
	name, f := cmp.Or(q.As, q.Topic), page.Form{Title: "Start restore"}
	if q.Exact { // a relative time such as -2h must mean the same when the form is submitted
		f.Fields = []page.Field{hiddenField("at-ms", fmt.Sprint(q.AtMs))}
	} else {
		q.AtMs, q.Backup = 0, job.Plan.Backup.Name // ignore backups that are created later
	}
	job.Request, v.Command = q, restoreCommand(q)
	v.addPlannedAction(f, fmt.Sprintln(job.Plan.Backup.Name, v.Command), func() (ops.Change, error) {
		v.redirect = "/backups"
		v.setSuccessMessage("The restore of %s as %s has started and continues in the background. Reload this page "+
			"to see its state under Last restore.", q.Topic, name)
		ch.Confirm = ch.Confirm.Then(ops.ProgressStep(func() {
			v.setSuccessMessage("The topic %s was restored as %s.", q.Topic, name)
			addBackupNotes(v, job.LastStatus.Notes)
		}))
		return ch, nil
	})
	return nil
}

// restorableTopics returns the topics that are backed up, and the recently deleted topics, which
// may have a backup.
func restorableTopics(v *request, status health.ArchiveReports) (topics []string) {
	for _, t := range status.Topics() {
		if t.Backup {
			topics = append(topics, t.Name)
		}
	}
	for _, e := range v.events(time.Time{}, time.Time{}, maxEventPages).Events {
		if e.Name == "topic-deleted" {
			topics = append(topics, e.Topic)
		}
	}
	topics = slices.DeleteFunc(topics, func(t string) bool { return metadata.IsInternal(t) || !v.seesTopic(t) })
	return slices.Compact(slices.Sorted(slices.Values(topics)))
}

func restoreCommand(q kctlmsg.RestoreRequest) string {
	command := "kctl backup restore --topic " + humanize.ShellQuote(q.Topic)
	if q.As != "" {
		command += " --as " + humanize.ShellQuote(q.As)
	}
	if q.Exact {
		command += " --exact --at " + humanize.Timestamp(q.AtMs)
	} else {
		command += " --point " + humanize.ShellQuote(q.Backup)
	}
	if q.Partial {
		command += " --partial"
	}
	return command
}

// restoreRequest builds the restore request from the query parameters. It requires a topic, because
// a request without one would restore the whole cluster.
func restoreRequest(v *request) (q kctlmsg.RestoreRequest, err error) {
	q.Topic, q.As = strings.TrimSpace(v.param("topic")), strings.TrimSpace(v.param("as"))
	q.Backup, q.Exact, q.Partial = strings.TrimSpace(v.param("point")), v.param("exact") != "", v.param("partial") != ""
	switch {
	case q.Topic == "":
		return q, invalid("The topic to restore is required.")
	case strings.TrimSpace(v.param("at")) == "":
		return q, nil
	case q.Backup != "":
		return q, invalid("--at and --point cannot be used together")
	case v.input("at-ms") != "":
		q.AtMs, err = requiredNumber[int64]("at-ms", v.input("at-ms"))
		return q, err
	}
	at, err := v.timeParam("at")
	q.AtMs = max(1, at.UnixMilli()) // 0 would ask for the newest backup
	return q, err
}

func showRestorePlan(v *request, q kctlmsg.RestoreRequest, plan kctlmsg.RestorePlan) {
	notes := backupNoteTexts(v, append(plan.Notes, archiveops.RestoreLimitationsNote(plan.Backup.Name, "")))
	if plan.Resumed {
		notes = append(notes, "This restore was already started by an earlier request. Submitting the form does not "+
			"start a second restore. It tracks the existing restore, and resumes it if it has failed.")
	}
	v.SetHeadline(page.ToneInfo, fmt.Sprintf("The topic %s will be restored as %s.", q.Topic, cmp.Or(q.As, q.Topic)),
		append([]string{"The data will be read from backup `" + plan.Backup.Name + "`."}, notes...)...)
	if q.AtMs != 0 {
		v.AddTileWithTitle("Asked for", "Requested time", time.UnixMilli(q.AtMs))
	}
	v.AddTileWithTitle("Time of the backup", "Backup time", time.UnixMilli(plan.Backup.TimeMs))
	for _, t := range plan.Topics { // the plan has exactly one topic
		v.AddTile("Partitions", t.Partitions)
		v.AddTile("Replicas", t.Replicas)
		v.AddTile("Size", page.Bytes(t.Bytes))
		v.AddTileWithTitle("To copy", "Data to copy", page.Bytes(t.CopyBytes))
	}
}
