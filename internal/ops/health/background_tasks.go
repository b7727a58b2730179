package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// taskRule describes the impact and the fix of a failure of one kind of background task.
type taskRule struct {
	effect   string
	severity Severity
	// stopsClients indicates that the failure affects clients, and so makes the cluster unhealthy.
	// Other failures do not block a rolling restart, which may be what fixes them.
	stopsClients bool
	fix          string // default: defaultTaskFix
	// supersededBy lists the ids of findings that describe this failure better, and replace it.
	supersededBy []string
}

const defaultTaskFix = "fix the reported error; see the broker's log for details. The broker retries automatically"

func ruleForTask(part taskhealth.Kind) taskRule {
	stops := func(effect string) taskRule { return taskRule{effect: effect, severity: Critical, stopsClients: true} }
	warns := func(effect string, supersededBy ...string) taskRule {
		return taskRule{effect: effect, severity: Warning, supersededBy: supersededBy}
	}
	switch part {
	case taskhealth.KindGroupCoordinator:
		r := stops("consumers cannot join groups or commit offsets, because the group coordinator has not " +
			"finished loading")
		r.fix = "check that the replicas of " + metadata.OffsetsTopic + " are in sync, and start any brokers that " +
			"are down. Also check this broker's log for read errors; loading continues automatically"
		return r
	case taskhealth.KindShareCoordinator:
		return stops("share groups receive no records, because their state cannot be loaded or saved")
	case taskhealth.KindTxnCoordinator:
		return stops("transactions cannot be completed, which blocks their producers and read_committed consumers")
	case taskhealth.KindTxnMarkers:
		return stops("transaction markers cannot be written, which blocks read_committed consumers")
	case taskhealth.KindSchemaRegistry:
		return stops("the schema registry cannot read its topic")
	case taskhealth.KindReads:
		return stops("consumers and followers cannot fetch records, because a segment cannot be read")
	case taskhealth.KindLostRecords:
		r := stops("consumers are stuck at lost or corrupt records")
		r.fix = "to recover the records or accept their loss, follow the advice in the archive-lost or log-damaged " +
			"finding in `kctl doctor`. Alternatively, move the consumers past the affected offsets, or stop " +
			"the consumers"
		return r
	case taskhealth.KindSyncs:
		return stops("logs cannot be synced to disk, so writes with acks=all are blocked, and topics with " +
			"karst.durability=cache may lose records in a power loss")
	case taskhealth.KindAuditLog:
		return taskRule{effect: "the audit log cannot be written, so audit events are being lost", severity: Critical}
	case taskhealth.KindArchiveReads:
		return taskRule{
			effect: "consumers cannot read archived records", severity: Critical, fix: checkStoreAdvice,
			supersededBy: []string{"readers-stuck"},
		}
	case taskhealth.KindGroupWrites: // a client or an operator's limit causes it, so the cluster stays healthy
		r := warns("a group cannot rebalance or commit offsets, because its state update is too large for the " +
			"internal topic")
		r.fix = "increase max.message.bytes of the internal topic named in this finding, and make sure that the " +
			"topic's segment.bytes is at least as large. Alternatively, split the group into smaller groups. See " +
			"docs/limits.md for the size limits"
		return r
	case taskhealth.KindDeadLetters:
		return warns("share groups cannot write dead-letter records, so the failed records remain in flight")
	case taskhealth.KindReplication:
		return warns("follower replicas cannot write the records that they fetch from their leaders")
	case taskhealth.KindReplicaMoves:
		r := warns("replicas cannot be moved")
		r.fix = "fix the reported error. A partition reassignment then resumes automatically, but a move between " +
			"log directories must be requested again. To cancel a move between log directories, repeat the " +
			"request with the replica's current directory as the destination"
		return r
	case taskhealth.KindEventHistory:
		return warns("the event history cannot be saved, so a restart will lose the most recent events")
	case taskhealth.KindCheckpoints:
		return warns("checkpoints cannot be written, so recovery after a crash will take longer")
	case taskhealth.KindCompaction:
		return warns("log compaction is failing, so compacted logs keep growing")
	case taskhealth.KindRetention:
		return warns("retention cannot delete old records from the disk")
	case taskhealth.KindScrubber:
		return warns("background checksum verification is failing, so corruption may go undetected")
	case taskhealth.KindUploads:
		return warns("records cannot be uploaded to the object store", "upload-failing", "store-halted")
	case taskhealth.KindBackups:
		return warns("backups are not completing", "backup-failing")
	case taskhealth.KindArchiveGC:
		return warns("unused objects cannot be deleted from the object store", "sweep-failing")
	case taskhealth.KindStoreHeartbeat:
		r := warns("the cluster cannot write its heartbeat to the object store, so other clusters cannot detect that " +
			"the object store is in use")
		r.fix = "allow the brokers to overwrite the heartbeat object, which is named \"alive\"; a lock or a " +
			"retention policy on the bucket may be blocking the write. See " +
			"docs/tiering.md#bucket-versioning-and-object-locks for the supported locks"
		return r
	case taskhealth.KindNotifications:
		r := warns("notifications cannot be delivered to the webhook or heartbeat URL")
		r.fix = "fix the receiving service, or correct the URL setting and restart the brokers one at a time; alerts " +
			"are queued in the meantime"
		return r
	case taskhealth.KindMirrors:
		return warns("a mirror cannot replicate from its source cluster", "mirror-source-down", "mirror-stalled")
	case taskhealth.KindCertificates:
		return warns("new certificates or revocation lists cannot be loaded",
			"certificate-renewal-rejected", "crl-outdated")
	case taskhealth.KindKeyReload:
		return warns("gossip or OAUTHBEARER keys cannot be reloaded, so the previous keys remain in use")
	case taskhealth.KindController:
		return warns("the controller cannot write a metadata change")
	case taskhealth.KindInitialSetup:
		return warns("topics or users that are declared in the broker's configuration cannot be created")
	case taskhealth.KindMemory:
		r := warns("the broker needs more memory than its limit allows, so it is slow and may be OOM-killed in a container")
		r.fix = "increase karst.memory.limit and the container's memory limit, add brokers, or reduce the memory " +
			"usage of the component named in this finding. See docs/production.md#set-a-memory-limit for the " +
			"settings that limit each component"
		return r
	case taskhealth.KindTxnIDEviction:
		r := warns("transactional ids exceed their memory budget, so idle ids may be evicted before they expire")
		r.fix = "change the application to reuse its transactional ids. Alternatively, lower " +
			"transactional.id.expiration.ms or increase karst.memory.limit on all brokers; see " +
			"docs/transactions.md#transactional-id-and-producer-expiration for the effect on clients"
		return r
	case taskhealth.KindProducerEviction:
		r := warns("producer state exceeds its memory budget, so idle producers are evicted before they expire")
		r.fix = "change the applications that write to this topic to reuse their producer instances, or " +
			"increase karst.memory.limit"
		return r
	case taskhealth.KindRegistrySpace:
		r := warns("the schema registry is full or nearly full; when full, it rejects new schemas")
		r.fix = "delete the subjects or schema versions that no record uses: soft-delete them first, and then " +
			"delete them permanently. Alternatively, increase karst.memory.limit on all brokers. See " +
			"docs/schemas.md#registry-capacity"
		return r
	}
	return warns("a background task is failing") // a kind of task that only a later release knows
}

// failureFindings returns a finding for each broker and each failing background task whose kind is
// selected by chosen.
func (s *Snapshot) failureFindings(chosen func(taskhealth.Kind) bool) (out []Finding) {
	for _, m := range s.RegisteredBrokers() {
		for _, p := range s.failingTasks(m) {
			if chosen(taskhealth.Kind(p.Part)) {
				out = append(out, s.failureFinding(m.ID, p))
			}
		}
	}
	return out
}

// failingTasks returns the background tasks that are failing on a broker. It prefers the broker's
// entry in s.Logs, which has more details.
func (s *Snapshot) failingTasks(m RegisteredBroker) []kctlmsg.FailingTask {
	if m.Node.Background == nil {
		return nil
	}
	i := slices.IndexFunc(s.Logs, func(l kctlmsg.DescribeLogsResponse) bool { return l.Broker == m.ID })
	if i >= 0 && len(s.Logs[i].Failing) > 0 {
		return s.Logs[i].Failing
	}
	return m.Node.Background.Failing
}

func (s *Snapshot) failureFinding(broker int32, p kctlmsg.FailingTask) Finding {
	rule := ruleForTask(taskhealth.Kind(p.Part))
	f := Finding{
		Severity: rule.severity, Subject: FindingSubjectForBroker(broker) + " " + p.Part, Fix: cmp.Or(rule.fix, defaultTaskFix),
		Evidence:  fmt.Sprintf("%s (problem began %s ago)", rule.effect, millisText(p.ForMs)),
		unhealthy: rule.stopsClients, supersededBy: rule.supersededBy, Names: resourcesInFailure(p), Kind: p.Part,
	}
	switch taskhealth.Kind(p.Part) {
	case taskhealth.KindReplication, taskhealth.KindEventHistory, taskhealth.KindCheckpoints,
		taskhealth.KindCompaction, taskhealth.KindRetention,
		taskhealth.KindSyncs, taskhealth.KindAuditLog, taskhealth.KindController:
		f.needsSpaceOn = []int32{broker}
	case taskhealth.KindGroupCoordinator, taskhealth.KindShareCoordinator, taskhealth.KindTxnCoordinator,
		taskhealth.KindTxnMarkers, taskhealth.KindDeadLetters, taskhealth.KindReplicaMoves:
		f.needsSpaceOn = []int32{unknownBroker} // these tasks write to replicated partitions
	}
	if slices.Contains([]taskhealth.Kind{
		taskhealth.KindTxnCoordinator, taskhealth.KindTxnMarkers, taskhealth.KindSchemaRegistry,
	}, taskhealth.Kind(p.Part)) {
		f.brokers = s.isolationCauses(broker) // these tasks wait for other brokers
	}
	switch {
	case p.Reason == "" && taskhealth.Kind(p.Part) == taskhealth.KindLostRecords: // its fix needs no details
	case p.Reason == "" && len(s.Logs) == 0:
		f.Fix = "run `kctl doctor` to see the cause"
	case p.Reason == "":
		f.Fix = "ask a user with Describe permission on all topics and groups, and DescribeConfigs on the cluster, " +
			"to run `kctl doctor`"
	case p.Subject == "":
		f.Evidence += ": " + p.Reason + andMore(p.Count, "failure")
	default:
		f.Evidence += ": " + p.Subject + ": " + p.Reason + andMore(p.Count, "failure")
	}
	return f
}

// skipCorruptRecords returns the advice that moves a group past the corrupt offsets of a partition,
// or "" if the broker reports none.
func (s *Snapshot) skipCorruptRecords(broker int32, partition string) string {
	for _, a := range s.Logs {
		for _, l := range a.Logs {
			if a.Broker == broker && l.Kind == kctlmsg.LogCorrupt && l.From < l.To &&
				fmt.Sprintf("%s-%d", l.Topic, l.Partition) == partition {
				return fmt.Sprintf(". To skip offsets %d to %d, run `kctl group reset GROUP --topic=%s --to %d --live --yes`",
					l.From, l.To-1, humanize.ShellQuote(fmt.Sprintf("%s:%d", l.Topic, l.Partition)), l.To)
			}
		}
	}
	return ""
}

func resourcesInFailure(p kctlmsg.FailingTask) (names []Resource) {
	switch {
	case p.Reason == "":
		return nil
	case p.Names == nil:
		return []Resource{{Type: acl.Topic}}
	}
	for _, topic := range p.Names.Topics {
		names = append(names, Resource{Type: acl.Topic, Name: topic})
	}
	if taskhealth.Kind(p.Part) == taskhealth.KindTxnIDEviction {
		names = append(names, Resource{Type: acl.TransactionalID, Name: p.Subject})
	}
	if p.Names.Group != "" {
		names = append(names, Resource{Type: acl.Group, Name: p.Names.Group})
	}
	return append(names, clusterResource(p.Names.Settings))
}

// withoutSuperseded drops each finding whose supersededBy lists the id of another finding that is
// present.
func withoutSuperseded(found []Finding) []Finding {
	ids := map[string]bool{}
	for _, f := range found {
		ids[f.ID] = true
	}
	return slices.DeleteFunc(found, func(f Finding) bool {
		return slices.ContainsFunc(f.supersededBy, func(id string) bool { return ids[id] })
	})
}

// backgroundFailures reports the failing background tasks that have no check of their own.
func backgroundFailures(s *Snapshot) []Finding {
	return s.failureFindings(func(part taskhealth.Kind) bool {
		return part != taskhealth.KindMemory && part != taskhealth.KindRegistrySpace &&
			part != taskhealth.KindLostRecords && !isEvictionTask(part)
	})
}

func consumersStuck(s *Snapshot) (out []Finding) {
	for _, m := range s.RegisteredBrokers() {
		for _, p := range s.failingTasks(m) {
			if taskhealth.Kind(p.Part) == taskhealth.KindLostRecords {
				f := s.failureFinding(m.ID, p)
				f.Fix += s.skipCorruptRecords(m.ID, p.Subject)
				out = append(out, f)
			}
		}
	}
	return out
}

func memoryOverLimit(s *Snapshot) []Finding {
	return s.failureFindings(func(part taskhealth.Kind) bool { return part == taskhealth.KindMemory })
}

func isEvictionTask(part taskhealth.Kind) bool {
	return part == taskhealth.KindTxnIDEviction || part == taskhealth.KindProducerEviction
}

func evictedEarly(s *Snapshot) []Finding {
	found := s.failureFindings(func(part taskhealth.Kind) bool { return part == taskhealth.KindProducerEviction })
	for i := range found {
		found[i].Fix += "; to expire idle producers sooner, run `kctl config set broker default " +
			"producer.id.expiration.ms=600000`"
	}
	return append(found, s.failureFindings(func(part taskhealth.Kind) bool { return part == taskhealth.KindTxnIDEviction })...)
}

// registryFull returns one finding, because all brokers have the same registry.
func registryFull(s *Snapshot) []Finding {
	all := s.failureFindings(func(part taskhealth.Kind) bool { return part == taskhealth.KindRegistrySpace })
	return all[:min(1, len(all))]
}
