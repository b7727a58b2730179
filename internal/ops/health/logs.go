package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// logsOfKind returns a finding for each log that has the given kind of problem.
func (s *Snapshot) logsOfKind(kind string, describe func(broker int32, l kctlmsg.LogProblem) Finding) (out []Finding) {
	for _, a := range s.Logs {
		for _, l := range a.Logs {
			if l.Kind == kind {
				f := describe(a.Broker, l)
				f.Subject, f.Topic = fmt.Sprintf("%s-%d on broker %d", l.Topic, l.Partition, a.Broker), l.Topic
				out = append(out, f)
			}
		}
	}
	return out
}

func (s *Snapshot) partitionOf(l kctlmsg.LogProblem) Partition {
	for _, p := range s.topic(l.Topic).Partitions {
		if p.Index == l.Partition {
			return p
		}
	}
	return Partition{}
}

func atOffsets(l kctlmsg.LogProblem) string {
	if l.To <= l.From {
		return l.Reason
	}
	return fmt.Sprintf("offsets %d to %d: %s", l.From, l.To-1, l.Reason)
}

func logsFailedToOpen(s *Snapshot) []Finding {
	return s.logsOfKind(kctlmsg.LogOpenFailed, func(_ int32, l kctlmsg.LogProblem) Finding {
		fix := "fix the cause, then restart the broker; no restart is needed if the cause is a full or stalled disk"
		if l.Cause.Is(kctlmsg.CauseMetadataOlderThanLog, l.Reason) {
			fix = "do not delete this log: it is not corrupt. Stop all brokers, and recover the metadata with kctl " +
				"cluster recover, as described in docs/backup.md#restore-disk-snapshots"
		}
		return Finding{Severity: Critical, Evidence: l.Reason, Fix: fix}
	})
}

// directoryOf returns the log's directory, quoted for a shell.
func directoryOf(l kctlmsg.LogProblem) string {
	return humanize.ShellQuote(cmp.Or(l.Dir, fmt.Sprintf("LOG_DIR/%s-%d", l.Topic, l.Partition)))
}

func logsCorrupt(s *Snapshot) []Finding {
	return s.logsOfKind(kctlmsg.LogCorrupt, func(broker int32, l kctlmsg.LogProblem) Finding {
		p := s.partitionOf(l)
		fix := fmt.Sprintf("repair the log. Stop broker %d. On its machine, as the broker's user, run `kctl storage "+
			"repair %s --dry-run` to list the unreadable records, and `kctl storage repair %[2]s --yes` to discard "+
			"them. Then start the broker", broker, directoryOf(l))
		copies, strayAdvice := s.recoverySources(l.Topic, l.OtherCopies, l.From, l.To), s.strayRecoveryAdvice(l)
		switch {
		case len(p.Replicas) <= 1 && len(copies) == 0 && strayAdvice == "":
			fix = "this is the only known copy of the records, so " + fix
		case len(p.Replicas) <= 1:
			fix = strayAdvice + recoverySourcesText(copies) + "the partition has no other replica, so " + fix
		case slices.ContainsFunc(p.ISR, func(id int32) bool { return id != broker }):
			fix = "no repair is needed as long as another replica is in sync: the broker copies the log again from " +
				"that replica. Check the disk for errors"
		default:
			fix = strayAdvice + recoverySourcesText(copies) + "no other replica is in sync, so start any stopped brokers. If that " +
				"does not help, " + fix + ". The most complete replica becomes the leader"
		}
		return Finding{Severity: Critical, Evidence: atOffsets(l), Fix: fix}
	})
}

// replicasDiffer reports replicas whose records differ. It cannot know which replica is right. Its
// fix removes the wrong replica and adds it again, which also works when every broker has a
// replica.
func replicasDiffer(s *Snapshot) []Finding {
	return s.logsOfKind(kctlmsg.LogDiffersFromLeader, func(broker int32, l kctlmsg.LogProblem) Finding {
		replicas, partition := max(2, len(s.partitionOf(l).Replicas)), fmt.Sprintf("%s:%d", l.Topic, l.Partition)
		return Finding{
			Severity: Critical, Evidence: atOffsets(l),
			Fix: fmt.Sprintf("compare this replica's log with the leader's: run `kctl log dump %s --records --from "+
				"%d` on the machine of broker %d, and the equivalent on the leader's machine. Then rebuild whichever "+
				"replica is incorrect. If that is the replica on broker %d, remove it with %s, then restore the "+
				"replication factor with %s",
				directoryOf(l), l.From, broker, broker,
				humanize.Command("`kctl partition reassign %s --away-from %d -r %d --wait --yes`", partition, broker, replicas-1),
				humanize.Command("`kctl partition reassign %s -r %d --wait --yes`", partition, replicas)),
		}
	})
}

func replicasAhead(s *Snapshot) []Finding {
	return s.logsOfKind(kctlmsg.LogAheadOfLeader, func(_ int32, l kctlmsg.LogProblem) Finding {
		return Finding{
			Severity: Critical, Evidence: atOffsets(l),
			Fix: "do not delete this replica's files, because they may be the only copy of these records. The " +
				"leader should give up leadership automatically. If " +
				humanize.Command("`kctl partition list %s`", l.Topic) + " still shows the same leader, stop the " +
				"leader's broker immediately",
		}
	})
}

// leadersBehindArchive names the partitions if the snapshot has the brokers' logs, and otherwise
// counts them.
func leadersBehindArchive(s *Snapshot) []Finding {
	out := s.logsOfKind(kctlmsg.LogMissingArchivedRecords, func(_ int32, l kctlmsg.LogProblem) Finding {
		fix := "if the object store is responding, wait for the leader to download the records; otherwise run " +
			"`kctl store check` to find the cause"
		if l.Cause.Is(kctlmsg.CauseStoreUnclaimed, l.Reason) {
			fix = claimStoreAdvice
		}
		fix += ". Alternatively, to abandon the records in the object store and make the partition available, " +
			"disable tiered storage and backup for the topic"
		if s.Archive.restoresCluster() {
			fix = "these records will be recovered when the cluster restore finishes; resolve the " +
				"restore-unfinished finding"
		}
		return Finding{Severity: Critical, Evidence: l.Reason, Fix: fix}
	})
	if len(out) > 0 {
		return out
	}
	for _, m := range s.RegisteredBrokers() {
		if n := m.Node.WaitingLeaders; n > 0 {
			out = append(out, Finding{
				Severity: Critical, Subject: FindingSubjectForBroker(m.ID), unhealthy: true,
				Evidence: fmt.Sprintf("clients cannot use %s until the leader, broker %d, has downloaded missing "+
					"records from the object store", humanize.Count(n, "partition"), m.ID),
				Fix: "run `kctl doctor` to see each partition and how to fix it",
			})
		}
	}
	return out
}

// trimAdvice explains how to delete the records that retention would have deleted. DeleteRecords
// requests are rejected for internal and compacted topics.
func trimAdvice(t Topic, l kctlmsg.LogProblem) string {
	switch {
	case t.Internal:
		return "these records cannot be deleted manually, because the topic is internal; only compaction removes them"
	case t.CleanupPolicy == "compact":
		return "to delete the existing records, write tombstones or set cleanup.policy=compact,delete"
	}
	return "run " + humanize.Command("`kctl topic trim %s --before-offset %d:%d --yes`", t.Name, l.Partition, l.To) +
		" to delete these records now"
}

func cleanupBlocked(s *Snapshot) []Finding {
	out := s.logsOfKind(kctlmsg.LogCleanupBlocked, func(broker int32, l kctlmsg.LogProblem) Finding {
		f := Finding{
			Severity: Warning,
			Evidence: fmt.Sprintf("%s of records starting at offset %d cannot be deleted or compacted: %s",
				humanize.Size(l.Bytes), l.From, l.Reason),
		}
		if l.UntilMs > 0 {
			f.Evidence += "; cleanup is blocked until " + time.UnixMilli(l.UntilMs).UTC().Format(time.RFC3339)
		}
		switch l.HeldBy {
		case "timestamps":
			f.Fix = trimAdvice(s.topic(l.Topic), l) + ". To reject new records with timestamps more than an hour in " +
				"the future, run " +
				humanize.Command("`kctl config set topic %s message.timestamp.after.max.ms=3600000`", l.Topic)
		case "transaction":
			f.Fix = fmt.Sprintf("run `kctl txn find-hanging --topic %s` to see whether the transaction is hanging, "+
				"and how to end it",
				humanize.ShellQuote(l.Topic))
		case "replicas":
			f.Fix = "run " + humanize.Command("`kctl partition list %s`", l.Topic) + " to see the lagging replicas"
		case "room":
			f.Fix = "compaction temporarily needs more disk space: enlarge the disk, or delete records from " +
				"other topics"
			f.needsSpaceOn = []int32{broker}
		default:
			f.Fix, f.needsSpaceOn = "see the broker's log for details", []int32{broker}
		}
		return f
	})
	return append(out, retentionDeferred(s)...)
}

func unknownPolicies(s *Snapshot) (out []Finding) {
	running := map[string]bool{} // whether retention runs, by topic
	for _, a := range s.Logs {
		for _, p := range a.UnknownPolicy {
			running[p.Topic] = running[p.Topic] || !p.KeepsAll
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(running)) {
		f := Finding{
			Severity: Warning, Subject: topic, Topic: topic,
			Evidence: "the topic's original cleanup policy is unknown, so the topic retains all records and " +
				"grows without limit",
			Fix: "set the topic's cleanup.policy explicitly, as described in " +
				"docs/migration.md#topics-with-an-unknown-cleanup-policy. To retain all records, run " +
				humanize.Command("`kctl topic alter %s -c cleanup.policy=delete -c retention.ms=-1 -c retention.bytes=-1`", topic),
		}
		if running[topic] {
			f.Severity = Critical
			f.Evidence = "an older version of Karst imported the topic from Kafka without its cleanup policy, so the " +
				"broker's defaults may delete records that Kafka would have retained"
		}
		out = append(out, f)
	}
	return out
}

func raisedRetention(s *Snapshot) (out []Finding) {
	values, flags := map[string][]string{}, map[string]string{} // by topic
	for _, a := range s.Logs {
		for _, r := range a.Raised {
			value, flag := r.Name+"="+r.Value, " --unset "+r.Name
			if r.Before != "" {
				flag = " -c " + r.Name + "=" + humanize.ShellQuote(r.Before)
			}
			if !slices.Contains(values[r.Topic], value) { // every broker repeats them
				values[r.Topic], flags[r.Topic] = append(values[r.Topic], value), flags[r.Topic]+flag
			}
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(values)) {
		out = append(out, Finding{
			Severity: Info, Subject: topic, Topic: topic, Setting: true,
			Evidence: "a restore from backup extended the topic's retention to " + strings.Join(values[topic], " and ") +
				", so records are retained for longer than originally configured",
			Fix: "once you no longer need the oldest records, revert to the original retention: " +
				humanize.Command("`kctl topic alter %s%s --yes`", topic, flags[topic]),
		})
	}
	return out
}

func outsideVolume(s *Snapshot) (out []Finding) {
	for _, a := range s.Logs {
		if a.Ephemeral != "" {
			out = append(out, Finding{
				Severity: Warning, Subject: fmt.Sprint("broker ", a.Broker), Evidence: a.Ephemeral, Setting: true,
				Fix: "move the data to a named volume before you remove the container. If stopping the broker would " +
					"delete the data (as with tmpfs, a Kubernetes pod or docker run --rm), first reassign its " +
					"partitions or create a backup. To move the data, stop the broker, copy the data into the " +
					"volume, and mount the volume at the same path",
			})
		}
	}
	return out
}

func settingsOutdated(s *Snapshot) (out []Finding) {
	seen := map[kctlmsg.IncompatibleStoredSetting]bool{} // every broker repeats those of topics and of the cluster
	for _, a := range s.Logs {
		for _, v := range a.Settings {
			if seen[v] {
				continue
			}
			seen[v] = true
			f := Finding{Severity: Warning, Subject: v.Resource + " " + v.Name, Evidence: v.Reason, Fix: v.Fix, Setting: true}
			if v.Name == kctlmsg.HiddenName {
				f.Subject = v.Resource
			}
			kind, name, _ := strings.Cut(v.Resource, " ")
			if kind == "topic" {
				f.Topic = name
			}
			if v.Set != "" {
				f.Fix += ". To keep the current behavior and clear this finding, run " +
					humanize.Command("`kctl config set "+kind+" %s %s`", name, v.Set)
			}
			out = append(out, f)
		}
	}
	return out
}
