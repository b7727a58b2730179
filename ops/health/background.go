package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/karstlog/karst/internal/failing"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// partRule says what it means when one kind of background work fails.
type partRule struct {
	effect   string
	severity Severity
	// stopsClients says that the failure affects clients, and so makes the cluster unhealthy. Other
	// failures do not hold up a rolling restart, which may be what repairs them.
	stopsClients bool
	fix          string // default: retriedFix
	// toldBy lists the ids of findings that describe this failure better, and replace it.
	toldBy []string
}

const retriedFix = "remove the cause; the broker tries again by itself"

func ruleOf(part failing.Part) partRule {
	stops := func(effect string) partRule { return partRule{effect: effect, severity: Critical, stopsClients: true} }
	warns := func(effect string, toldBy ...string) partRule {
		return partRule{effect: effect, severity: Warning, toldBy: toldBy}
	}
	switch part {
	case failing.Groups:
		return stops("groups can neither join nor commit, because their coordinator has not loaded")
	case failing.ShareGroups:
		return stops("share groups get no records, because their state cannot be loaded or saved")
	case failing.Transactions:
		return stops("transactions are not completed, so their producers and read_committed consumers wait")
	case failing.Markers:
		return stops("transaction markers are not written, so read_committed consumers wait")
	case failing.Registry:
		return stops("the schema registry cannot read its topic")
	case failing.Reads:
		return stops("consumers and followers get no records, because a segment cannot be read")
	case failing.LostRecords:
		r := stops("consumers are stuck at records that are lost or damaged")
		r.fix = "bring the records back or give them up, as `kctl doctor` advises under archive-lost or log-damaged; " +
			"or move the consumers past those offsets, or stop them"
		return r
	case failing.Syncs:
		return stops("logs are not synced, so a power cut may lose their records and karst.durability=fsync waits")
	case failing.Audit:
		return partRule{effect: "the audit log cannot be written, and its events are lost", severity: Critical}
	case failing.ArchiveReads:
		return partRule{
			effect: "consumers cannot read archived records", severity: Critical, fix: checkStore,
			toldBy: []string{"readers-stuck"},
		}
	case failing.GroupWrites: // a client or an operator's limit causes it, so the cluster stays healthy
		r := warns("a group cannot rebalance or commit, because the change is too large to be stored")
		r.fix = "raise max.message.bytes of that topic, and its segment.bytes if that is smaller, or divide the " +
			"group; docs/limits.md has the sizes"
		return r
	case failing.DeadLetters:
		return warns("dead letters of share groups are not written, and their records stay in flight")
	case failing.Replication:
		return warns("followers cannot write what their leaders send")
	case failing.Moves:
		r := warns("replicas are not moved")
		r.fix = "remove the cause. A reassignment then goes on by itself. A move between log directories must be " +
			"requested again; to give it up, request a move to the directory that has the log"
		return r
	case failing.History:
		return warns("the history of events is not saved, so a restart loses the newest ones")
	case failing.Checkpoints:
		return warns("checkpoints are not written, so a start after a crash takes longer")
	case failing.Compaction:
		return warns("logs are not compacted, and grow")
	case failing.Retention:
		return warns("old records are not deleted from the disk")
	case failing.Scrubber:
		return warns("checksums are not verified, so damage stays unnoticed")
	case failing.Uploads:
		return warns("records are not uploaded to the object store", "upload-failing", "store-halted")
	case failing.Backups:
		return warns("no complete backup is made", "backup-failing")
	case failing.Sweep:
		return warns("objects that nothing needs stay in the object store", "sweep-failing")
	case failing.Signs:
		r := warns("the object store gets no sign of life, so another cluster cannot tell that its owner runs")
		r.fix = "let the brokers overwrite the object alive, which a bucket lock or a retention policy forbids; " +
			"docs/tiering.md#versioning-and-locks says which locks work"
		return r
	case failing.Notifications:
		r := warns("notifications do not reach their receiver")
		r.fix = "repair the receiver, or correct that setting and restart one broker at a time; messages wait meanwhile"
		return r
	case failing.Mirrors:
		return warns("a mirror does not follow its source", "mirror-source-down", "mirror-stalled")
	case failing.Certificates:
		return warns("renewed certificates or revocation lists are not in use",
			"certificate-renewal-rejected", "crl-outdated")
	case failing.Keys:
		return warns("keys are not reloaded, and the old ones stay in use")
	case failing.Controller:
		return warns("the controller cannot record a change of the metadata")
	case failing.Setup:
		return warns("topics or users that the settings name are not created")
	case failing.Memory:
		r := warns("it needs more memory than its limit allows, so it is slow and a container may kill it")
		r.fix = "raise karst.memory.limit and the container's limit, add brokers, or reduce what the largest owner " +
			"holds; docs/production.md#set-a-memory-limit says what bounds each"
		return r
	case failing.TxnIDs:
		r := warns("transactional ids outgrow their share of the memory, so idle ones cannot stay until they expire")
		r.fix = "let that application reuse its ids; or lower transactional.id.expiration.ms, or raise " +
			"karst.memory.limit, on all brokers; docs/transactions.md#when-ids-and-producers-pile-up says who can notice"
		return r
	case failing.Producers:
		r := warns("producers outgrow their share of the memory, so idle ones cannot stay until they expire")
		r.fix = "let that topic's applications keep their producers open, or raise karst.memory.limit"
		return r
	case failing.RegistrySpace:
		r := warns("the schema registry is nearly full, or full, and then refuses new schemas")
		r.fix = "delete the subjects or versions that no record needs, first softly and then permanently, or raise " +
			"karst.memory.limit on all brokers; docs/schemas.md says what takes space"
		return r
	}
	return warns("background work fails") // a kind of work that only a later release knows
}

// failureFindings returns a finding for each broker and each chosen kind of background work that
// fails on that broker.
func (s *Snapshot) failureFindings(chosen func(failing.Part) bool) (out []Finding) {
	for _, m := range s.Members() {
		for _, p := range s.failingOn(m) {
			if chosen(failing.Part(p.Part)) {
				out = append(out, s.failureFinding(m.ID, p))
			}
		}
	}
	return out
}

// failingOn returns the background work that fails on a broker. It prefers the broker's answer
// about its logs, which has more details.
func (s *Snapshot) failingOn(m Member) []private.FailingPart {
	if m.Node.Background == nil {
		return nil
	}
	i := slices.IndexFunc(s.Logs, func(l private.Logs) bool { return l.Broker == m.ID })
	if i >= 0 && len(s.Logs[i].Failing) > 0 {
		return s.Logs[i].Failing
	}
	return m.Node.Background.Failing
}

func (s *Snapshot) failureFinding(broker int32, p private.FailingPart) Finding {
	rule := ruleOf(failing.Part(p.Part))
	f := Finding{
		Severity: rule.severity, Subject: BrokerSubject(broker) + " " + p.Part, Fix: cmp.Or(rule.fix, retriedFix),
		Evidence:  fmt.Sprintf("for %s, %s", millisText(p.ForMs), rule.effect),
		unhealthy: rule.stopsClients, toldBy: rule.toldBy, Names: namedInFailure(p), Kind: p.Part,
	}
	switch failing.Part(p.Part) {
	case failing.Replication, failing.History, failing.Checkpoints, failing.Compaction, failing.Retention,
		failing.Syncs, failing.Audit, failing.Controller:
		f.needsRoom = []int32{broker}
	case failing.Groups, failing.ShareGroups, failing.Transactions, failing.Markers, failing.DeadLetters, failing.Moves:
		f.needsRoom = []int32{someBroker} // this work writes to replicated partitions
	}
	if slices.Contains([]failing.Part{failing.Transactions, failing.Markers, failing.Registry}, failing.Part(p.Part)) {
		f.brokers = s.cutOffBy(broker) // this work waits for other brokers
	}
	switch {
	case p.Reason == "" && failing.Part(p.Part) == failing.LostRecords: // its fix needs no details
	case p.Reason == "" && len(s.Logs) == 0:
		f.Fix = "`kctl doctor` names the cause"
	case p.Reason == "":
		f.Fix = "ask a user with Describe on all topics and groups, and DescribeConfigs on the cluster, to run " +
			"`kctl doctor`"
	case p.Subject == "":
		f.Evidence += ": " + p.Reason + andMore(p.Count)
	default:
		f.Evidence += ": " + p.Subject + ": " + p.Reason + andMore(p.Count)
	}
	return f
}

func namedInFailure(p private.FailingPart) (names []Resource) {
	switch {
	case p.Reason == "":
		return nil
	case p.Names == nil:
		return []Resource{{Type: acl.Topic}}
	}
	for _, topic := range p.Names.Topics {
		names = append(names, Resource{Type: acl.Topic, Name: topic})
	}
	if failing.Part(p.Part) == failing.TxnIDs {
		names = append(names, Resource{Type: acl.TransactionalID, Name: p.Subject})
	}
	if p.Names.Group != "" {
		names = append(names, Resource{Type: acl.Group, Name: p.Names.Group})
	}
	return append(names, clusterResource(p.Names.Settings))
}

// withoutRepeats drops each failure of background work that another finding describes.
func withoutRepeats(found []Finding) []Finding {
	ids := map[string]bool{}
	for _, f := range found {
		ids[f.ID] = true
	}
	return slices.DeleteFunc(found, func(f Finding) bool {
		return slices.ContainsFunc(f.toldBy, func(id string) bool { return ids[id] })
	})
}

// backgroundFailures reports failing background work, and names the brokers that are too old to
// report theirs. Those cause no warning, so that a rolling upgrade fails no check.
func backgroundFailures(s *Snapshot) []Finding {
	out := s.failureFindings(func(part failing.Part) bool {
		return part != failing.Memory && part != failing.RegistrySpace && part != failing.LostRecords && !isCrowding(part)
	})
	var old []int32
	for _, m := range s.Members() {
		if m.Responded && m.Node.Background == nil {
			old = append(old, m.ID)
		}
	}
	if len(old) == 0 {
		return out
	}
	gap := Gap{
		What: "coordinators and background work of " + BrokerList(old), Why: "an earlier release does not report them",
		Excused: true,
	}
	return append(out, gap.Finding())
}

func readersStuck(s *Snapshot) []Finding {
	return s.failureFindings(func(part failing.Part) bool { return part == failing.LostRecords })
}

func memoryOverLimit(s *Snapshot) []Finding {
	return s.failureFindings(func(part failing.Part) bool { return part == failing.Memory })
}

func isCrowding(part failing.Part) bool { return part == failing.TxnIDs || part == failing.Producers }

func droppedEarly(s *Snapshot) []Finding {
	found := s.failureFindings(func(part failing.Part) bool { return part == failing.Producers })
	for i := range found {
		found[i].Fix += "; `kctl config set broker default producer.id.expiration.ms=600000` lets idle ones expire sooner"
	}
	return append(found, s.failureFindings(func(part failing.Part) bool { return part == failing.TxnIDs })...)
}

// registryFull returns one finding, because all brokers have the same registry.
func registryFull(s *Snapshot) []Finding {
	all := s.failureFindings(func(part failing.Part) bool { return part == failing.RegistrySpace })
	return all[:min(1, len(all))]
}
