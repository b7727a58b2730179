package console

import (
	"cmp"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

var (
	backupTones  = map[string]page.Tone{"complete": page.ToneGood, "partial": page.ToneWarn, "unreadable": page.ToneBad}
	restoreTones = map[string]page.Tone{kctlmsg.RestoreDone: page.ToneGood, kctlmsg.RestoreFailed: page.ToneBad}
)

// archiveStatus asks the brokers for the status that `kctl store status` shows. It sends no
// request if the cluster has no object store.
func (v *request) archiveStatus() health.ArchiveReports {
	ctx, cancel := v.shortContext()
	defer cancel()
	status, gaps := v.ops().QueryClusterArchive(ctx, v.healthCluster())
	for _, g := range gaps {
		v.MarkIncomplete("Status is unavailable for " + g.What + ": " + g.Why)
	}
	return status
}

func backupsPage(v *request) error {
	status, now := v.archiveStatus(), time.Now()
	if status.StoreURL() == "" && status.Restore() == nil {
		v.AddNote(page.ToneInfo, "This cluster has no object store. Tiered storage and backups require a bucket or a shared "+
			"directory. To configure one, start every broker with --store.")
		v.Command = "kctl serve --help"
		return nil
	}
	v.Command = "kctl store status"
	backupTabs(v, "Status")
	archived, upload := status.Total()
	v.AddTile("Last good backup", health.LastBackupText(status.Backups(), now))
	v.AddTile("Backups", archiveops.BackupScheduleText(status.Backups()))
	v.AddTile("Local", page.Bytes(upload.LocalBytes))
	uploadTiles(v, archived, upload)
	showFindingsAbout(v, health.SnapshotArchive, func(f health.Finding) bool { return f.RequiredSnapshotParts()&health.SnapshotArchive != 0 })
	showRestore(v, status.Restore(), now)
	var topics [][]any
	for _, t := range status.Topics() {
		if v.seesTopic(t.Name) {
			topics = append(topics, []any{
				topicLink(t.Name), archiveops.ArchiveReason(t), page.Bytes(t.LocalBytes), page.Bytes(t.ArchivedBytes),
				page.Bytes(t.LagBytes), page.Millis(t.LagMs), t.Error,
			})
		}
	}
	v.AddTable("Topics", "Topic, Use, Local, Archived, To upload, Due for, Error", topics)
	if status.StoreURL() != "" {
		v.AddNote(page.ToneInfo, "The object store is "+status.StoreURL()+".")
		showBackups(v)
	}
	return nil
}

func uploadTiles(v *request, archivedBytes int64, u kctlmsg.UploadStatus) {
	v.AddTile("Archived", page.Bytes(archivedBytes))
	v.AddTile("To upload", page.Bytes(u.LagBytes))
}

func showRestore(v *request, r *kctlmsg.RestoreStatus, now time.Time) {
	var rows [][]any
	if r != nil {
		shown := *r
		if shown.Topic != "" && !v.seesTopic(shown.Topic) {
			shown.Topic = kctlmsg.HiddenName
		}
		row := []any{
			archiveops.RestoreDescription(shown), badge(cmp.Or(restoreTones[r.State], page.ToneInfo), r.State), r.Backup,
			time.UnixMilli(r.StartedMs), page.Bytes(r.Bytes), nil, nil, nil,
		}
		p := archiveops.RestoreProgress(*r, now)
		if r.State == kctlmsg.RestoreRunning {
			row[5], row[6], row[7] = r.Step, page.Progress(p.Percent()), page.Millis(p.RemainingMs())
		}
		rows = append(rows, row)
	}
	tableIfAny(v, "Last restore", "Subject, State, Point, Started, Size, Step, Copied, Time left", rows)
}

// showBackups adds the table of backups. It is the only part of the page that waits for the
// object store.
func showBackups(v *request) {
	ctx, cancel := v.shortContext()
	defer cancel()
	list, err := kctlmsg.ListBackups.Call(ctx, v.client.SeedBrokers()[0], kctlmsg.ListBackupsRequest{Newest: true})
	if err = cmp.Or(err, list.Err()); err != nil {
		v.MarkIncomplete("The backups could not be listed: " + err.Error())
		return
	}
	var rows [][]any
	for _, p := range slices.Backward(list.Backups) {
		state := archiveops.BackupLabel(p)
		row := []any{p.Name, badge(backupTones[state], state), nil, nil, nil, nil, p.Error}
		if p.Error == "" {
			row[2], row[3], row[4], row[5] = time.UnixMilli(p.TimeMs), p.Topics, page.Bytes(p.Bytes), "never"
		}
		if p.ExpiresMs > 0 {
			row[5] = time.UnixMilli(p.ExpiresMs)
		}
		rows = append(rows, row)
	}
	// The table's key in exports is "points".
	v.AddTable("Points", "Point, State, Time, Topics, Size, Expires, Error", rows).Title = "Backups"
	if list.Next != "" {
		v.AddNote(page.ToneInfo, "Only the most recent backups are shown. Run `kctl backup list` to see all of them.")
	}
}

// showArchivedTopic adds the status of tiering and backup to a topic's page, if the user may
// describe the cluster.
func showArchivedTopic(v *request, name string) {
	if !v.healthCluster().HasArchive() || !v.mayDescribeCluster() {
		return
	}
	ctx, cancel := v.shortContext()
	defer cancel()
	t := archiveops.TopicStatus(ctx, v.ops(), name)
	if t == nil {
		return
	}
	uploadTiles(v, t.ArchivedBytes, t.UploadStatus)
	if t.Error != "" {
		v.AddNote(page.ToneWarn, "Uploads are failing: "+t.Error)
	}
	var rows [][]any
	for _, p := range t.Partitions {
		rows = append(rows, []any{
			page.ID(p.Partition), page.ID(p.LocalStart), offsetCell(p.ArchivedEnd), page.Bytes(p.LocalBytes),
			page.Bytes(p.ArchivedBytes), page.Bytes(p.LagBytes), page.Millis(p.LagMs), p.Error,
		})
	}
	v.AddTable("Archive", "Partition, Local start, Archived end, Local, Archived, To upload, Due for, Error", rows)
}
