package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A failure of the object store alone does not make the cluster unhealthy. Producers, and consumers
// of local data, work without the store, and a rolling restart may be needed to restore access to
// it.

// uploadLagLimit is how long an upload may be due before it is reported.
const uploadLagLimit = 5 * time.Minute

const (
	checkStoreAdvice = "run `kctl store check` to test object store access from every broker"
	claimStoreAdvice = "unless another cluster has replaced this one, take ownership of the object store with `kctl store " +
		"claim --yes`"
)

// ArchiveChecks lists the checks of the store, backups and restores.
func ArchiveChecks() []Check {
	check := func(id, doc string, rule func(*Snapshot) []Finding) Check {
		return Check{ID: id, Doc: doc, Needs: SnapshotArchive, run: rule}
	}
	// These checks report only problems that a second snapshot also shows. A change of the store's
	// owner takes a moment to reach the brokers, and one failed request is not significant.
	persistent := func(id, doc string, rule func(*Snapshot) []Finding) Check {
		c := check(id, doc, func(s *Snapshot) []Finding {
			if len(rule(s)) == 0 {
				return nil
			}
			return rule(s.latest())
		})
		c.recheckDelay = func(s *Snapshot) time.Duration { return recheckIf(len(rule(s)) > 0) }
		return c
	}
	// The last good backup is briefly unknown after a controller election, and after corruption has
	// been reported.
	overdue := persistent("backup-overdue", "no backup has completed in three backup intervals", backupsOverdue)
	overdue.recheckDelay = func(s *Snapshot) time.Duration {
		b := s.Archive.Backups()
		return recheckIf(b != nil && b.Enabled && b.LastGoodMs < 0)
	}
	return []Check{
		check("store-missing", "brokers that have no object store configured, although other brokers do", storeMissing),
		persistent("store-halted", "brokers that have stopped writing to the object store", storeHalted),
		persistent("upload-failing", "partitions whose uploads to the object store are failing", uploadsFailing),
		check("upload-behind", "uploads to the object store that are more than five minutes overdue", uploadsBehind),
		check("archive-lost", "records that are missing from the object store and have not been uploaded again",
			archiveLost),
		persistent("archive-unchecked", "the check for missing objects in the object store is failing", archiveCheckFailing),
		check("backup-damaged", "backups with missing objects", backupRule(backupCorrupt)),
		persistent("backup-differs", "brokers that do not set karst.backup=true, although other brokers do", backupDiffers),
		overdue,
		check("backup-failing", "the last backup failed or is incomplete", scheduleRule(backupFailing)),
		check("backup-unencrypted", "backups that contain unencrypted password hashes", backupRule(backupUnencrypted)),
		check("objects-unencrypted", "objects that were written before encryption was enabled", objectsUnencrypted),
		check("sweep-failing", "garbage collection in the object store is failing", backupRule(gcFailing)),
		check("restore-unfinished", "a restore that is in progress or has failed", restoreUnfinished),
	}
}

// Findings runs ArchiveChecks on the brokers' reports.
func (a ArchiveReports) Findings(now time.Time) []Finding {
	return RunChecks(&Snapshot{Archive: a, Taken: now, Gathered: SnapshotArchive}, ArchiveChecks())
}

func storeMissing(s *Snapshot) (out []Finding) {
	store := s.Archive.StoreURL()
	fix := "copy the other brokers' karst.store.* settings"
	if slices.ContainsFunc(s.Archive, func(r kctlmsg.ArchiveStatus) bool { return len(r.Keys) > 0 }) {
		fix += " (including karst.store.key)"
	}
	fix += " and AWS_* variables to this broker"
	for _, r := range s.Archive {
		if r.Store == "" && store != "" {
			out = append(out, Finding{
				Severity: Critical, Subject: FindingSubjectForBroker(r.Broker),
				Evidence: "the broker has no object store configured, so it cannot upload segments or read archived records",
				Fix:      fix + "; then start the broker with --store " + humanize.ShellQuote(store),
			})
		}
	}
	return out
}

// isStarting reports whether some broker has only just started, and the controller has seen no
// object store failure. Taking ownership of the store, checking it and creating the first backup
// then take a few seconds.
func (s *Snapshot) isStarting() bool {
	const startTime = 20 * time.Second
	if b := s.Archive.Backups(); b != nil && (b.CheckError != "" || len(b.Failed) > 0) {
		return false
	}
	return slices.ContainsFunc(s.RegisteredBrokers(), func(m RegisteredBroker) bool {
		return m.Node.UptimeMs > 0 && m.Node.UptimeMs < startTime.Milliseconds()
	})
}

// backupsOverdue is the check backup-overdue. It gives a starting cluster time to find or create
// its first backup.
func backupsOverdue(s *Snapshot) []Finding {
	found := scheduleRule(backupOverdue)(s)
	if len(found) > 0 && s.Archive.Backups().LastGoodMs <= 0 && s.isStarting() {
		found[0].Severity = Info
	}
	return found
}

func storeHalted(s *Snapshot) (out []Finding) {
	for _, r := range s.Archive {
		// The check storeMissing reports the other cases.
		if r.HaltReason != "" && (r.Store != "" || s.Archive.StoreURL() == "") {
			severity, fix := Critical, checkStoreAdvice
			if r.Starting && s.isStarting() {
				severity = Info
			}
			if r.HaltCause.Is(kctlmsg.CauseStoreUnclaimed, r.HaltReason) {
				fix = claimStoreAdvice
			} else if r.HaltCause.Is(kctlmsg.CauseTakeOverCancelled, r.HaltReason) {
				fix = "run `kctl backup restore --take-over` to restart the takeover. To continue without the " +
					"backups in this object store, set karst.store to an empty prefix on all brokers, and take " +
					"ownership of that prefix with `kctl store claim`"
			} else if b := s.Archive.Backups(); b != nil && b.StoreEmptied {
				fix = "if this is the correct object store and it was emptied, run `kctl store claim --yes` to " +
					"upload the data from the local disks again. If the location is wrong, correct karst.store, or " +
					"mount the directory that karst.store refers to"
			}
			out = append(out, Finding{
				Severity: severity, Subject: FindingSubjectForBroker(r.Broker), Fix: fix,
				Evidence: "uploads to the object store are suspended, so the broker keeps its local segments. " +
					"Reason: " + r.HaltReason,
			})
		}
	}
	return out
}

const restoreKeyAdvice = "add the previous encryption key to karst.store.key on all brokers, and restart them"

func archiveLost(s *Snapshot) (out []Finding) {
	b := s.Archive.Backups()
	if b == nil {
		return nil
	}
	for _, l := range b.Lost {
		if l.Backup != "" {
			continue
		}
		fix := fmt.Sprintf("restore the missing objects from the bucket's version history or from a copy. "+
			"Alternatively, delete all records of the partition up to and including the last lost record: `kctl "+
			"topic trim %s --before-offset %d:%d --yes`",
			humanize.ShellQuote(l.Topic), l.Partition, l.End)
		if l.KeyMissing {
			fix = restoreKeyAdvice + ". If that key is permanently lost, " + fix
		}
		if l.RepairFailed {
			fix = "the records may still be on a broker's disk. Fix the cause of the upload failure, and the " +
				"cluster will retry the upload automatically; " + checkStoreAdvice
		}
		out = append(out, Finding{
			Severity: Critical, Subject: "topic " + l.Topic, Topic: l.Topic, Evidence: l.Text, Fix: fix,
		})
	}
	if n := len(out); n > 0 && b.LostPartitions > n {
		out[n-1].Evidence += "; offsets are also missing in " + humanize.Count(b.LostPartitions-n, "other partition")
	}
	return out
}

// archiveCheckFailing reports that the search for missing objects fails. If a broker has stopped
// using the store, storeHalted reports that instead.
func archiveCheckFailing(s *Snapshot) []Finding {
	b := s.Archive.Backups()
	halted := slices.ContainsFunc(s.Archive, func(r kctlmsg.ArchiveStatus) bool { return r.HaltReason != "" })
	if b == nil || b.CheckError == "" || halted {
		return nil
	}
	return []Finding{{
		Severity: Warning, Subject: "store", Fix: checkStoreAdvice,
		Evidence: "cannot check the object store for missing objects: " + b.CheckError,
	}}
}

// backupCorrupt reports the newest backup that is known to have missing objects. The finding is
// critical if no good backup remains.
func backupCorrupt(b *kctlmsg.BackupStatus, _ time.Time) Finding {
	i := slices.IndexFunc(b.Lost, func(l kctlmsg.ArchiveLoss) bool { return l.Backup != "" })
	if i < 0 {
		return Finding{}
	}
	l := b.Lost[i]
	f := Finding{
		Severity: Warning, Topic: l.Topic,
		Evidence: "backup " + l.Backup + andMore(b.CorruptBackups, "backup") + " cannot be fully restored: " + l.Text,
		Fix: "restore the missing objects from the bucket's version history or from a copy. If you cannot " +
			"restore them, delete the backup or let it expire; any topics or records that exist only in this " +
			"backup are then lost. To delete the backup, run " +
			humanize.Command("`kctl backup delete %s --yes`", l.Backup),
	}
	if b.LastGoodMs == 0 && b.Enabled {
		f.Severity, f.Fix = Critical, "no good backup remains; run `kctl backup create`, which creates a backup or "+
			"reports why it cannot"
	}
	if l.KeyMissing {
		f.Fix = restoreKeyAdvice + ". If that key is permanently lost, " + f.Fix
	}
	return f
}

// backupDiffers reports the brokers that do not set karst.backup=true although others do. A backup
// cannot detect this itself, because the controller sees only its own default and those of the
// partition leaders.
func backupDiffers(s *Snapshot) (out []Finding) {
	if !s.Archive.backsUpByDefault() {
		return nil
	}
	for _, r := range s.Archive {
		if r.Store != "" && !r.BackupDefault {
			out = append(out, Finding{
				Severity: Critical, Subject: FindingSubjectForBroker(r.Broker),
				Evidence: "karst.backup=true is not set on this broker, so backups may stop or omit topics while it " +
					"is the controller",
				Fix: "set karst.backup to the same value on all brokers: `kctl config set broker default " +
					"karst.backup=true`",
			})
		}
	}
	return out
}

func uploadsFailing(s *Snapshot) []Finding {
	return s.findingPerBroker(func(t kctlmsg.ArchivedTopic) string {
		if t.Error == "" {
			return ""
		}
		return "topic " + t.Name + ": " + t.Error
	}, checkStoreAdvice)
}

// uploadsBehind reports uploads that are late. Uploads that fail have a check of their own.
func uploadsBehind(s *Snapshot) []Finding {
	return s.findingPerBroker(func(t kctlmsg.ArchivedTopic) string {
		if t.Error != "" || t.LagMs <= uploadLagLimit.Milliseconds() {
			return ""
		}
		return fmt.Sprintf("an upload to the object store is overdue by %s for topic %s", millisText(t.LagMs), t.Name)
	}, "increase remote.log.manager.copy.max.bytes.per.second, or check the network connection to the object store")
}

// findingPerBroker returns at most one finding per broker, about the first topic for which problem
// returns a text. An outage of the object store affects all topics, and one finding per topic would
// bury the other findings.
func (s *Snapshot) findingPerBroker(problem func(kctlmsg.ArchivedTopic) string, fix string) (out []Finding) {
	for _, r := range s.Archive {
		topics := slices.DeleteFunc(slices.Clone(r.Topics), func(t kctlmsg.ArchivedTopic) bool { return problem(t) == "" })
		if len(topics) > 0 && r.HaltReason == "" {
			out = append(out, Finding{
				Severity: Warning, Subject: FindingSubjectForBroker(r.Broker), Topic: topics[0].Name,
				Evidence: problem(topics[0]) + andMore(len(topics), "topic"), Fix: fix,
			})
		}
	}
	return out
}

func andMore(all int, noun string) string {
	if all < 2 {
		return ""
	}
	return " (and " + humanize.Count(all-1, "more "+noun) + ")"
}

// backupRule turns a rule about the backup status into a check. The rule returns the zero Finding
// if all is well.
func backupRule(rule func(*kctlmsg.BackupStatus, time.Time) Finding) func(*Snapshot) []Finding {
	return func(s *Snapshot) []Finding {
		if b := s.Archive.Backups(); b != nil {
			if f := rule(b, s.Taken); f.Severity != "" {
				f.Subject = "backups"
				return []Finding{f}
			}
		}
		return nil
	}
}

// scheduleRule is like backupRule, for a rule about creating backups. During a restore of the whole
// cluster, the controller neither creates nor checks backups, so the finding restore-unfinished
// supersedes the rule's finding.
func scheduleRule(rule func(*kctlmsg.BackupStatus, time.Time) Finding) func(*Snapshot) []Finding {
	return func(s *Snapshot) []Finding {
		found := backupRule(rule)(s)
		if len(found) > 0 && s.Archive.restoresCluster() {
			found[0].supersededBy = []string{"restore-unfinished"}
		}
		return found
	}
}

// backupOverdue reports a backup that is late. It allows at least a minute, however short the
// configured interval is.
func backupOverdue(b *kctlmsg.BackupStatus, now time.Time) Finding {
	f := Finding{Severity: Warning, Fix: "run `kctl backup create`, which creates a backup or reports why it cannot"}
	switch age := now.UnixMilli() - b.LastGoodMs; {
	case !b.Enabled, b.LastGoodMs == 0 && b.CorruptBackups > 0: // backupCorrupt reports the latter
		return Finding{}
	case b.LastGoodMs < 0:
		f.Evidence = "the age of the last backup is unknown, because the controller has not checked the object store"
		f.Fix = checkStoreAdvice
	case b.LastGoodMs == 0 && len(b.Failed) > 0:
		f.Severity, f.Evidence = Critical, "there is no complete backup, and the last attempt did not produce one"
	case b.LastGoodMs == 0:
		f.Evidence = "there is no complete backup yet"
	case b.IntervalMs > 0 && age/3 > b.IntervalMs && age > time.Minute.Milliseconds():
		f.Severity = Critical
		f.Evidence = fmt.Sprintf("the last complete backup is %s old, but backups are scheduled every %s",
			millisText(age), millisText(b.IntervalMs))
	default:
		return Finding{}
	}
	return f
}

func backupFailing(b *kctlmsg.BackupStatus, _ time.Time) Finding {
	if len(b.Failed) == 0 {
		return Finding{}
	}
	return Finding{
		Severity: Warning, Topic: b.Failed[0].Topic, Evidence: "the last backup failed or is incomplete: " +
			firstNoteText(b.Failed),
		Fix: "fix the cause, then run `kctl backup create`",
	}
}

func firstNoteText(notes []kctlmsg.Note) string {
	return strings.TrimSuffix(notes[0].Text, ".") + andMore(len(notes), "problem")
}

func gcFailing(b *kctlmsg.BackupStatus, _ time.Time) Finding {
	if b.GCError == "" {
		return Finding{}
	}
	return Finding{
		Severity: Warning, Fix: checkStoreAdvice,
		Evidence: "the last garbage collection in the object store failed: " + b.GCError,
	}
}

// RestoreClientImpact describes how a running or failed restore affects clients. A leader that is
// still missing records of an adopted archive does not serve consumers.
const RestoreClientImpact = "topics that are not fully restored reject writes and may reject reads"

// restoreUnfinished reports a running or failed restore. It makes the cluster unhealthy only if a
// restore of the whole cluster has failed before opening its topics. A running restore opens them
// automatically, and the restore of a single topic does not affect the clients of other topics.
func restoreUnfinished(s *Snapshot) []Finding {
	r := s.Archive.Restore()
	unrestored := r == nil && slices.ContainsFunc(s.RegisteredBrokers(), func(m RegisteredBroker) bool { return m.Node.Unrestored > 0 })
	if unrestored { // the controller's report is missing from the snapshot
		r = &kctlmsg.RestoreStatus{State: kctlmsg.RestoreFailed}
	}
	if !r.Unfinished() {
		return nil
	}
	f := Finding{
		Severity: Warning, Subject: "restore", Evidence: "a restore is in progress; " + RestoreClientImpact,
		Fix: "run `kctl backup status --wait` to follow its progress", unhealthy: unrestored,
	}
	if r.State == kctlmsg.RestoreFailed {
		f.Severity, f.Evidence = Critical, "the restore has failed; "+RestoreClientImpact
		f.Fix = "fix the cause and run `kctl backup restore --resume`, or cancel the restore and delete its topics " +
			"with `kctl backup cancel --yes`"
	}
	if len(r.Errors) > 0 {
		f.Topic, f.Evidence = r.Errors[0].Topic, f.Evidence+". Error: "+firstNoteText(r.Errors)
	} else if unrestored {
		f.Evidence += "; `kctl backup status` shows the cause"
	}
	return []Finding{f}
}
