package health

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// archived adds a healthy object store, and then applies change. Brokers 1 and 2 each lead one
// partition of t, and the last backup is a minute old.
func archived(change func(a ArchiveReports, b *kctlmsg.BackupStatus)) fault {
	return func(s *Snapshot) {
		b := &kctlmsg.BackupStatus{Enabled: true, IntervalMs: 900_000, LastGoodMs: s.Taken.UnixMilli() - 60_000}
		for id := int32(1); id <= 2; id++ {
			s.Archive = append(s.Archive, kctlmsg.ArchiveStatus{Broker: id, Store: "s3://b/p", Topics: []kctlmsg.ArchivedTopic{{
				Name: "t", PartitionCount: 2, ArchivedBytes: 900, LedPartitions: 1, LocalBytes: 100, LagBytes: 7,
			}}})
		}
		s.Archive[0].Backups = b
		change(s.Archive, b)
	}
}

func reported(change func(*kctlmsg.ArchiveStatus)) fault {
	return archived(func(a ArchiveReports, _ *kctlmsg.BackupStatus) { change(&a[1]) })
}

func backedUp(change func(*kctlmsg.BackupStatus)) fault {
	return archived(func(_ ArchiveReports, b *kctlmsg.BackupStatus) { change(b) })
}

var archiveFaults = []faultCase{
	{"store-missing", "critical broker 2: the broker has no object store", false, reported(func(r *kctlmsg.ArchiveStatus) {
		r.Store = ""
	})},
	{"store-halted", "local segments. Reason: why", false, reported(func(r *kctlmsg.ArchiveStatus) { r.HaltReason = "why" })},
	{"store-halted", "`kctl store claim --yes`", false, reported(func(r *kctlmsg.ArchiveStatus) {
		r.HaltReason, r.HaltCause = "why", kctlmsg.CauseStoreUnclaimed
	})},
	{"store-halted", "to restart the takeover", false, reported(func(r *kctlmsg.ArchiveStatus) {
		r.HaltReason, r.HaltCause = "why", kctlmsg.CauseTakeOverCancelled
	})},
	{"leader-behind-archive", "`kctl store claim --yes`", false, logFault(kctlmsg.LogProblem{
		Topic: "t", Kind: kctlmsg.LogMissingArchivedRecords, Reason: "why", Cause: kctlmsg.CauseStoreUnclaimed,
	})},
	{"upload-failing", "warning broker 2: topic t: 403 (and 1 more topic)", false, reported(func(r *kctlmsg.ArchiveStatus) {
		r.Topics[0].Error = "403"
		r.Topics = append(r.Topics, r.Topics[0])
	})},
	{"upload-failing", "in a topic that you are not authorized to describe", false, reported(func(r *kctlmsg.ArchiveStatus) {
		r.Topics[0].Name, r.Topics[0].Error = kctlmsg.HiddenName, "hidden"
	})},
	{"upload-behind", "overdue by 6m", false, reported(func(r *kctlmsg.ArchiveStatus) { r.Topics[0].LagMs = 360_000 })},
	{"backup-overdue", "critical backups: the last complete backup is 46m old", false, backedUp(
		func(b *kctlmsg.BackupStatus) { b.LastGoodMs -= 45 * 60_000 })},
	{"backup-overdue", "no complete backup yet", false, backedUp(func(b *kctlmsg.BackupStatus) { b.LastGoodMs = 0 })},
	{"backup-overdue", "critical backups: there is no complete", false, backedUp(
		func(b *kctlmsg.BackupStatus) { b.LastGoodMs, b.Failed = 0, []kctlmsg.Note{{Text: "t-0 lags"}} })},
	{"backup-differs", "critical broker 1: karst.backup=true is not set", false, reported(
		func(r *kctlmsg.ArchiveStatus) { r.BackupDefault = true })},
	{"backup-overdue", "is unknown", false, backedUp(func(b *kctlmsg.BackupStatus) { b.LastGoodMs = -1 })},
	{"backup-failing", "the last backup failed or is incomplete: t-0 lags", false, backedUp(
		func(b *kctlmsg.BackupStatus) { b.Failed = []kctlmsg.Note{{Topic: "t", Text: "t-0 lags."}} })},
	{"objects-unencrypted", "still unencrypted: 2 objects", false, archived(func(a ArchiveReports, b *kctlmsg.BackupStatus) {
		a[0].Keys, b.Encryption = []string{"k"}, &kctlmsg.EncryptionStatus{CountedMs: 1, Unencrypted: kctlmsg.ObjectCount{Objects: 2}}
	})},
	{"backup-unencrypted", "unencrypted in 1 backup", false, backedUp(func(b *kctlmsg.BackupStatus) {
		b.Encryption = &kctlmsg.EncryptionStatus{Exposed: 1, FirstExposed: []string{"name"}}
	})},
	{"backup-unencrypted", "karst.store.key", false, backedUp(func(b *kctlmsg.BackupStatus) { b.HashesUnencrypted = true })},
	{"archive-lost", "critical topic t: t-1 lacks offsets 5 to 9", false, backedUp(func(b *kctlmsg.BackupStatus) {
		b.Lost = []kctlmsg.ArchiveLoss{{Topic: "t", Text: "t-1 lacks offsets 5 to 9", Partition: 1, End: 10}}
	})},
	{"archive-unchecked", "missing objects: 503", false, backedUp(func(b *kctlmsg.BackupStatus) { b.CheckError = "503" })},
	{"backup-damaged", "warning backups: backup p (and 1 more backup)", false, backedUp(func(b *kctlmsg.BackupStatus) {
		b.Lost, b.CorruptBackups = []kctlmsg.ArchiveLoss{{Backup: "p"}}, 2
	})},
	{"backup-damaged", "critical backups: backup p cannot", false, backedUp(func(b *kctlmsg.BackupStatus) {
		b.Lost, b.CorruptBackups, b.LastGoodMs = []kctlmsg.ArchiveLoss{{Backup: "p"}}, 1, 0
	})},
	{"sweep-failing", "failed: why", false, backedUp(func(b *kctlmsg.BackupStatus) { b.GCError = "why" })},
	{"restore-unfinished", "warning restore: a restore is in progress", false, reported(
		func(r *kctlmsg.ArchiveStatus) { r.Restore = &kctlmsg.RestoreStatus{State: kctlmsg.RestoreRunning} })},
	{"restore-unfinished", "critical restore: the restore has failed", true, onBroker2(
		func(n *kctlmsg.Node) { n.Unrestored = 1 })},
	{"restore-unfinished", "critical restore: the restore has failed; " + RestoreClientImpact + ". Error: gone", false, reported(
		func(r *kctlmsg.ArchiveStatus) {
			r.Restore = &kctlmsg.RestoreStatus{State: kctlmsg.RestoreFailed, Errors: []kctlmsg.Note{{Text: "gone"}}}
		})},
}

func TestHealthyObjectStoreHasNoFindings(t *testing.T) {
	for name, cause := range map[string]fault{
		"as it is":           backedUp(func(*kctlmsg.BackupStatus) {}),
		"backups are off":    backedUp(func(b *kctlmsg.BackupStatus) { b.Enabled, b.LastGoodMs = false, 0 }),
		"backups on request": backedUp(func(b *kctlmsg.BackupStatus) { b.IntervalMs, b.LastGoodMs = 0, 1 }),
		"a finished restore": reported(func(r *kctlmsg.ArchiveStatus) { r.Restore = &kctlmsg.RestoreStatus{State: kctlmsg.RestoreDone} }),
		"a failure that passes": func(s *Snapshot) {
			reported(func(r *kctlmsg.ArchiveStatus) { r.Topics[0].Error = "503" })(s)
			s.Recheck = healthySnapshot()
		},
	} {
		s := healthySnapshot()
		cause(s)
		if len(findingTexts(s, "")) > 0 {
			t.Errorf("%s: %q", name, findingTexts(s, ""))
		}
	}
}

func TestUploadTotalIsUnknownUnlessAllLeadersReport(t *testing.T) {
	const unknown = "local unknown, archived 900 B, to upload unknown; last good backup: "
	for _, c := range []struct {
		name  string
		cause fault
		want  string
	}{
		{
			"all report", reported(func(*kctlmsg.ArchiveStatus) {}),
			"local 200 B, archived 900 B, to upload 14 B; last good backup: 60s ago",
		},
		{
			"the topic is hidden",
			archived(func(a ArchiveReports, _ *kctlmsg.BackupStatus) {
				a[0].Topics[0].Name, a[1].Topics[0].Name = kctlmsg.HiddenName, kctlmsg.HiddenName
			}),
			"local 200 B, archived 900 B, to upload 14 B; last good backup: 60s ago",
		},
		{"a leader is silent", reported(func(r *kctlmsg.ArchiveStatus) { r.Topics = nil }), unknown + "60s ago"},
		{"two lead one partition", reported(func(r *kctlmsg.ArchiveStatus) { r.Topics[0].LedPartitions = 2 }), unknown + "60s ago"},
		{
			"a leader does not know",
			reported(func(r *kctlmsg.ArchiveStatus) { r.Topics[0].LocalBytes, r.Topics[0].LagBytes = -1, -1 }),
			unknown + "60s ago",
		},
		{
			"the controller is silent", archived(func(a ArchiveReports, _ *kctlmsg.BackupStatus) { a[0] = kctlmsg.ArchiveStatus{} }),
			unknown + "unknown",
		},
	} {
		s := healthySnapshot()
		c.cause(s)
		if s.Archive.Summary(s.Taken) != "object store s3://b/p: "+c.want {
			t.Errorf("%s: %s", c.name, s.Archive.Summary(s.Taken))
		}
		for _, topic := range s.Archive.Topics() { // it is the only one
			if _, total := s.Archive.Total(); topic.UploadStatus != total {
				t.Errorf("%s: the topic has %+v", c.name, topic.UploadStatus)
			}
		}
	}
}

func TestOnlyClusterRestoreSuppressesBackupFindings(t *testing.T) {
	for topic, want := range map[string][]string{
		"":     {"restore-unfinished"},
		"copy": {"restore-unfinished", "backup-overdue", "backup-failing"},
	} {
		s := healthySnapshot()
		archived(func(a ArchiveReports, b *kctlmsg.BackupStatus) {
			a[0].Restore = &kctlmsg.RestoreStatus{State: kctlmsg.RestoreFailed, Topic: topic}
			b.LastGoodMs, b.Failed = -1, []kctlmsg.Note{{Text: "the object store belongs to another cluster"}}
		})(s)
		var got []string
		for _, f := range RunChecks(s, ArchiveChecks()) {
			got = append(got, f.ID)
		}
		if !slices.Equal(got, want) {
			t.Errorf("restore of %q: %q, want %q", topic, got, want)
		}
	}
}
