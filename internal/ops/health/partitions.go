package health

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// topicsWhere makes a finding of each topic that has partitions for which the function bad returns
// true. It also counts those partitions.
func (s *Snapshot) topicsWhere(bad func(Topic, Partition) bool,
	describe func(Topic, []int32) Finding,
) (out []Finding, n int) {
	for _, t := range s.Topics {
		var ids []int32
		for _, p := range t.Partitions {
			if bad(t, p) {
				ids = append(ids, p.Index)
			}
		}
		if len(ids) > 0 {
			slices.Sort(ids)
			f := describe(t, ids)
			f.Subject, f.Topic = fmt.Sprintf("%s (%d of %d partitions)", t.Name, len(ids), len(t.Partitions)), t.Name
			out, n = append(out, f), n+len(ids)
		}
	}
	return out, n
}

// unlistedPartitionsFinding returns the finding about n partitions that the brokers count but that
// are not in s.Topics, either because the topics were not gathered or because the user may not
// describe them.
func (s *Snapshot) unlistedPartitionsFinding(n int, severity Severity, one, many, fix string) []Finding {
	if n <= 0 {
		return nil
	}
	what := many
	if n == 1 {
		what = one
	}
	f := Finding{
		Severity: severity, Subject: theCluster, unhealthy: true, Fix: fix + "; `kctl partition list` shows the " +
			"affected partitions",
		Evidence: fmt.Sprintf("%d of %d partitions %s", n, s.Partitions.Total, what),
	}
	if s.Controller < 0 {
		f.Evidence += ", according to the last known metadata; the current number is unknown because the cluster " +
			"has no controller"
	}
	f.brokers = s.causesForCount(n)
	if s.Partitions.Leaderless == 0 {
		f.needsSpaceOn = []int32{unknownBroker}
	}
	return []Finding{f}
}

// firstTenIDs formats the first ten numbers of a list.
func firstTenIDs(ids []int32) string {
	var texts []string
	for _, id := range ids[:min(10, len(ids))] {
		texts = append(texts, strconv.Itoa(int(id)))
	}
	if len(ids) > 10 {
		texts = append(texts, "...")
	}
	return strings.Join(texts, ",")
}

// partitionList formats partitions for a sentence: "partition 3", "partitions 0,1,2".
func partitionList(ids []int32) string {
	if len(ids) == 1 {
		return "partition " + firstTenIDs(ids)
	}
	return "partitions " + firstTenIDs(ids)
}

// PickExampleForMessage returns the item that a message should mention, out of one or more. It
// prefers an application's topic, which means more to the user than an internal one.
func PickExampleForMessage[T any](items []T, topic func(T) string) T {
	return items[max(0, slices.IndexFunc(items, func(item T) bool { return !metadata.IsInternal(topic(item)) }))]
}

const leaderlessID = "leaderless"

func leaderless(s *Snapshot) []Finding {
	removal, lost := s.decommissionFacts(), s.quorumLossCauses()
	out, n := s.topicsWhere(func(_ Topic, p Partition) bool { return p.Leader < 0 }, func(t Topic, ids []int32) Finding {
		f := Finding{
			Severity: Critical, Evidence: "no leader for " + partitionList(ids), brokers: s.outOfSyncCauses(t, ids),
			Fix: "start the brokers that host the replicas (see " +
				humanize.Command("`kctl partition list %s`", t.Name) + ")" + s.adviceIfBrokersLost(t, removal),
		}
		f.ownFix = !slices.ContainsFunc(f.brokers, s.isImpaired)
		if s.Controller >= 0 && !slices.ContainsFunc(f.brokers, func(id int32) bool { return !s.alive(id) }) {
			f.Fix = "all brokers that host the replicas are running, but no replica is known to have all committed " +
				"records. If a broker was started without its disk, restart it with that disk. Otherwise run " +
				humanize.Command("`kctl partition elect --unclean %s`", t.Name) + " to elect the replica with the " +
				"longest log; any records that this replica is missing will be lost"
		}
		if len(lost) > 0 && slices.ContainsFunc(f.brokers, s.hasResponded) {
			f.brokers, f.ownFix = lost, false // a live replica would lead if there were a controller
		}
		var absent []int32
		for _, b := range s.Brokers {
			if slices.Contains(b.LeaderlessTopics, t.Name) {
				absent = append(absent, b.ID)
			}
		}
		if len(absent) > 0 {
			f.Evidence += "; leader election is waiting for broker " + firstTenIDs(absent)
		}
		return f
	})
	others := s.Partitions.Leaderless - n
	const fix = "start the brokers that host the replicas, or check their logs for errors if they are already running"
	return append(out, s.unlistedPartitionsFinding(others, Critical, "has no leader", "have no leader", fix)...)
}

// adviceIfBrokersLost explains how the leaderless partitions of a topic can get leaders if their
// brokers never return. An election needs a live replica in each partition.
func (s *Snapshot) adviceIfBrokersLost(t Topic, removal decommissionFacts) string {
	var down []int32
	for _, p := range t.Partitions {
		if p.Leader < 0 && !slices.ContainsFunc(p.Replicas, s.alive) {
			// Skip removed brokers: once decommissioning another broker has replaced their
			// replicas, the cluster no longer knows them.
			holders := slices.DeleteFunc(slices.Clone(p.Replicas), s.isRemoved)
			if len(holders) == 0 {
				holders = p.Replicas[:min(1, len(p.Replicas))]
			}
			down = append(down, holders...)
		}
	}
	slices.Sort(down)
	switch {
	case len(down) == 0:
		return ". If those brokers are permanently lost, run " +
			humanize.Command("`kctl partition elect --unclean %s`", t.Name) + " to make a replica on a running " +
			"broker the leader. That replica may be incomplete or even empty, and any records that it is missing " +
			"will be lost"
	case len(s.Nodes) == 0:
		return ". If those brokers are permanently lost, start brokers with the same ids and empty data directories"
	}
	var commands []string
	for _, id := range slices.Compact(down) {
		commands = append(commands, removal.decommissionCommand(id))
	}
	return ". If those brokers are permanently lost, " + removal.addBrokerFirst(down...) + "run " +
		strings.Join(commands, " and ") + ". With --give-up, you lose all records that are neither on a live " +
		"broker nor in the object store"
}

// isRemoved reports whether a replica's broker is not registered, as after `remove --force`.
func (s *Snapshot) isRemoved(id int32) bool {
	return len(s.Nodes) > 0 && !slices.ContainsFunc(s.Brokers, func(b kctlmsg.Broker) bool { return b.ID == id })
}

// decommissionFacts holds what the advice to remove a broker depends on. Computing it visits every
// partition, so a check does that once, and not for each of its findings.
type decommissionFacts struct {
	hasLeaderless map[int32]bool // one of the broker's replicas has no leader to be copied from
	noSpareBroker map[int32]bool // one of the broker's replicas has no other broker to move to
	incomplete    bool           // the snapshot does not list all partitions
	// electable has an entry for each broker with leaderless partitions. The value is whether one
	// of those partitions has a live replica.
	electable map[int32]bool
}

func (s *Snapshot) decommissionFacts() decommissionFacts {
	r := decommissionFacts{
		hasLeaderless: map[int32]bool{}, noSpareBroker: map[int32]bool{}, electable: map[int32]bool{},
		incomplete: s.unlistedPartitions() > 0,
	}
	for _, b := range s.Brokers {
		r.hasLeaderless[b.ID] = b.LeaderlessPartitions > 0
	}
	for _, t := range s.Topics {
		for _, p := range t.Partitions {
			isSpare := func(l Listener) bool { return !slices.Contains(p.Replicas, l.Broker) }
			noSpare := len(p.Adding) == 0 && !slices.ContainsFunc(s.Live, isSpare)
			for _, id := range p.Replicas {
				if p.Leader < 0 {
					r.hasLeaderless[id] = true
					r.electable[id] = r.electable[id] || slices.ContainsFunc(p.Replicas, s.alive)
				}
				if noSpare {
					r.noSpareBroker[id] = true
				}
			}
		}
	}
	return r
}

// decommissionCommand returns the command that decommissions a broker which is down. The command
// abandons replicas only if some are known to have no leader to copy from, or no broker to move to.
func (r decommissionFacts) decommissionCommand(id int32) string {
	if r.hasLeaderless[id] || r.noSpareBroker[id] {
		return fmt.Sprintf("`kctl cluster decommission %d --give-up`", id)
	}
	return fmt.Sprintf("`kctl cluster decommission %d`", id)
}

// addBrokerFirst returns the step that must precede a decommissionCommand so that no partition ends
// up with fewer replicas. It returns "" if the live brokers are known to be enough.
func (r decommissionFacts) addBrokerFirst(ids ...int32) string {
	if slices.ContainsFunc(ids, func(id int32) bool { return r.noSpareBroker[id] }) {
		return "add a broker to keep the replication factor; then "
	}
	if r.incomplete {
		return "add a broker if there are fewer remaining brokers than the replication factor; then "
	}
	return ""
}

// The brokers may also count leaderless partitions as under-replicated and as below
// min.insync.replicas. If all counted partitions are leaderless, only the finding about leaderless
// partitions is made.

func underMinISR(s *Snapshot) []Finding {
	bad := func(t Topic, p Partition) bool { return p.Leader >= 0 && len(p.ISR) < t.minISR(p) }
	out, n := s.topicsWhere(bad, func(t Topic, ids []int32) Finding {
		missing := s.outOfSyncCauses(t, ids)
		fix := "check that the brokers with out-of-sync replicas are running and healthy; " +
			humanize.Command("`kctl partition list %s`", t.Name) + " shows those replicas"
		for _, b := range s.Brokers {
			if b.State == "draining" && slices.Contains(missing, b.ID) {
				fix += fmt.Sprintf(". Broker %d cannot join an ISR while it is draining; to stop draining it, run "+
					"`kctl broker drain %[1]d --undo`", b.ID)
			}
		}
		return Finding{
			Severity: Critical, Evidence: fmt.Sprintf("the number of in-sync replicas is below "+
				"min.insync.replicas=%d for %s, so writes with acks=all are rejected", t.MinISR, partitionList(ids)),
			Fix: fix, brokers: missing, needsSpaceOn: missing, Setting: true,
		}
	})
	// The brokers' count may include leaderless partitions. Whether it includes one is known only
	// if the snapshot lists that partition.
	others, undetermined := s.Partitions.UnderMinISR-n, s.Partitions.Leaderless
	for _, t := range s.Topics {
		for _, p := range t.Partitions {
			if p.Leader >= 0 || t.MinISR == 0 && len(p.ISR) > 0 { // 0: the setting is hidden
				continue
			}
			undetermined--
			if len(p.ISR) < max(1, t.minISR(p)) {
				others--
			}
		}
	}
	if others <= max(0, undetermined) {
		return out
	}
	return append(out, s.unlistedPartitionsFinding(others, Critical,
		"rejects writes with acks=all because too few replicas are in sync",
		"reject writes with acks=all because too few replicas are in sync",
		"check that the brokers with out-of-sync replicas are running and healthy")...)
}

type topicPartition struct {
	topic     string
	partition int32
}

// outOfSync lists the replicas outside the ISR that no reassignment is adding, grouped by the
// result of outOfSyncCause.
func (s *Snapshot) outOfSync() map[int32][]topicPartition {
	out := map[int32][]topicPartition{}
	for _, t := range s.Topics {
		for _, p := range t.Partitions {
			for _, id := range p.Replicas {
				if p.Leader >= 0 && !slices.Contains(p.ISR, id) && !slices.Contains(p.Adding, id) {
					blamed := s.outOfSyncCause(p, id)
					out[blamed] = append(out[blamed], topicPartition{t.Name, p.Index})
				}
			}
		}
	}
	return out
}

// countedOutOfSync returns the brokers' count of under-replicated partitions, unless all of those
// may be leaderless. The leaderless ones cannot simply be subtracted, because one with a single
// replica is not under-replicated.
func (s *Snapshot) countedOutOfSync() int {
	if s.Partitions.UnderReplicated <= s.Partitions.Leaderless {
		return 0
	}
	return s.Partitions.UnderReplicated
}

func isrRecheckDelay(s *Snapshot) time.Duration {
	return recheckIf(len(s.outOfSync()) > 0 || s.countedOutOfSync() > 0)
}

// underReplicated reports the replicas that are out of sync in both snapshots.
func underReplicated(s *Snapshot) (out []Finding) {
	first, second := s.outOfSync(), s.latest().outOfSync()
	if len(first) == 0 {
		n := min(s.countedOutOfSync(), s.latest().countedOutOfSync())
		return s.unlistedPartitionsFinding(n, Warning, "has replicas out of sync", "have replicas out of sync",
			"check the followers' disks and network")
	}
	removal := s.decommissionFacts()
	for _, id := range slices.Sorted(maps.Keys(first)) {
		still := map[topicPartition]bool{}
		for _, p := range second[id] {
			still[p] = true
		}
		behind := slices.DeleteFunc(first[id], func(p topicPartition) bool { return !still[p] })
		if len(behind) == 0 {
			continue
		}
		example := PickExampleForMessage(behind, func(p topicPartition) string { return p.topic }).topic
		f := Finding{
			Severity: Warning, Subject: FindingSubjectForBroker(id), Topic: example, Fix: "start the broker",
			Evidence: fmt.Sprintf("the broker has %s out of sync; affected topics include %s",
				humanize.Count(len(behind), "replica"), example),
		}
		switch {
		case s.isImpaired(id):
			f.Subject, f.brokers = causeText([]int32{id}), []int32{id}
			f.Evidence = fmt.Sprintf("a problem with %s keeps %s out of sync; affected topics include %s",
				f.Subject, humanize.Count(len(behind), "replica"), example)
		case s.stateOf(id) == "draining":
			f.Evidence = fmt.Sprintf("the broker is draining, which keeps %s out of the ISR; affected topics include %s",
				humanize.Count(len(behind), "replica"), example)
			f.Fix = fmt.Sprintf("restart the broker after its maintenance, or run `kctl broker drain %d --undo`", id)
		case s.alive(id):
			f.needsSpaceOn = []int32{id}
			f.Fix = "resolve the other findings about this broker. If there are none, the broker may still be " +
				"catching up. If the replicas stay out of sync, check the broker's log for the cause"
		case s.isRemoved(id):
			f.Fix = "the broker was removed from the cluster; " + removal.addBrokerFirst(id) + "run " +
				removal.decommissionCommand(id) + " to replace its replicas"
		default:
			f.brokers = []int32{id}
		}
		out = append(out, f)
	}
	return out
}

// partitionSelector names some partitions of a topic for kctl, so that the others stay as they are.
func partitionSelector(t Topic, ids []int32) string {
	if len(ids) == len(t.Partitions) {
		return t.Name
	}
	return t.Name + ":" + humanize.IDs(ids)
}

// adviceToTolerateFailure explains how to make the given partitions, which have at least two
// replicas, accept writes after the loss of one. It offers min.insync.replicas=1 only as a last
// resort.
func (s *Snapshot) adviceToTolerateFailure(t Topic, ids []int32) string {
	least := t.MinISR
	for _, p := range t.Partitions {
		if _, listed := slices.BinarySearch(ids, p.Index); listed {
			least = min(least, len(p.Replicas))
		}
	}
	lower := humanize.Command("kctl config set topic %s min.insync.replicas=%d", t.Name, least-1)
	grow := humanize.Command("kctl partition reassign %s -r %d --yes", partitionSelector(t, ids), minRedundancy)
	risk := ". The alternative, `" + lower +
		"`, puts acknowledged records at risk, because they may exist on only one replica"
	switch {
	case least >= minRedundancy:
		return lower
	case t.MinISR >= minRedundancy:
		return "increase the replication factor to 3, adding brokers if necessary, and set min.insync.replicas=2" + risk
	case len(s.Live)-s.CountBrokersInState("draining") < minRedundancy:
		return "start or add a broker, then add a replica: `" + grow + "`" + risk
	}
	return grow
}

// singleReplica reports topics with a single replica. A draining broker gets no new replicas, so it
// does not count as a place for a second one.
func singleReplica(s *Snapshot) []Finding {
	usable := len(s.Live) - s.CountBrokersInState("draining")
	brokers := max(len(s.Live), len(s.Brokers))
	bad := func(_ Topic, p Partition) bool { return len(p.Replicas) == 1 && usable > 1 }
	out, _ := s.topicsWhere(bad, func(t Topic, ids []int32) Finding {
		grow := func(replicas int) string {
			return humanize.Command("kctl partition reassign %s -r %d --yes", partitionSelector(t, ids), replicas)
		}
		fix := grow(min(minRedundancy, usable))
		if usable < minRedundancy && brokers-s.CountBrokersInState("draining") >= minRedundancy { // three replicas would be rejected now
			fix = "start the brokers that are down, then run `" + grow(minRedundancy) + "`. To add a second replica " +
				"sooner, provided that the existing replica is online, run `" + fix + "`"
		}
		return Finding{
			Severity: Warning, Fix: fix, Evidence: fmt.Sprintf("the replication factor is 1 in a cluster of %d "+
				"brokers, so a single disk failure loses data", brokers),
		}
	})
	return out
}

// twoReplicas leaves a partition with one replica to the check singleReplica.
func twoReplicas(s *Snapshot) []Finding {
	usable := len(s.Live) - s.CountBrokersInState("draining")
	bad := func(_ Topic, p Partition) bool { return len(p.Replicas) == 2 && usable >= minRedundancy }
	out, _ := s.topicsWhere(bad, func(t Topic, ids []int32) Finding {
		return Finding{
			Severity: Warning,
			Evidence: "with two replicas, a broker failure either blocks writes or leaves new records on a single replica",
			Fix:      humanize.Command("kctl partition reassign %s -r %d --yes", partitionSelector(t, ids), minRedundancy),
		}
	})
	return append(out, s.hiddenPartitions()...)
}

const mayNotDescribe = "you are not authorized to describe their topics"

// hiddenPartitions reports the partitions that the brokers count but do not list. The checks of
// topics skip those partitions.
func (s *Snapshot) hiddenPartitions() []Finding {
	hidden := s.unlistedPartitions()
	if hidden <= 0 || len(s.Live) == 0 { // without Live, the topics were not gathered
		return nil
	}
	// The count and the list come from two requests, and a slow disk delays only the list.
	why := mayNotDescribe + ", or the topics are being created or deleted"
	return []Finding{MissingInput{What: humanize.Count(hidden, "partition"), Why: why, Excused: true}.Finding()}
}

// UnauthorizedPartitionsFinding returns the finding that n partitions were not checked because of
// missing permissions.
func UnauthorizedPartitionsFinding(n int) Finding {
	return MissingInput{What: humanize.Count(n, "partition"), Why: mayNotDescribe, Excused: true}.Finding()
}

// unlistedPartitions returns the number of partitions that the brokers count but that are missing
// from s.Topics.
func (s *Snapshot) unlistedPartitions() int {
	n := s.Partitions.Total
	for _, t := range s.Topics {
		n -= len(t.Partitions)
	}
	return n
}

// tooFewBrokers reports topics that have more replicas than the cluster has brokers. It counts dead
// brokers too, where they are known: the remedy is to start them, not to lower the number of
// replicas.
func tooFewBrokers(s *Snapshot) []Finding {
	brokers := max(len(s.Live), len(s.Brokers))
	bad := func(_ Topic, p Partition) bool { return len(p.Replicas) > brokers }
	out, _ := s.topicsWhere(bad, func(t Topic, ids []int32) Finding {
		return Finding{
			Severity: Warning, Evidence: fmt.Sprintf("the replication factor exceeds the number of brokers (%d), so "+
				"the partitions cannot be fully replicated", brokers),
			Fix: "start or add brokers, or lower the replication factor: " +
				humanize.Command("`kctl partition reassign %s -r %d --yes`", partitionSelector(t, ids), brokers),
		}
	})
	return out
}

func minISRAtReplicaCount(s *Snapshot) []Finding {
	bad := func(t Topic, p Partition) bool { return len(p.Replicas) > 1 && t.minISR(p) == len(p.Replicas) }
	out, _ := s.topicsWhere(bad, func(t Topic, ids []int32) Finding {
		return Finding{
			Severity: Warning, Fix: s.adviceToTolerateFailure(t, ids), Setting: true,
			Evidence: fmt.Sprintf("min.insync.replicas=%d requires every replica to be in sync, so one broker "+
				"failure blocks writes with acks=all",
				t.MinISR),
		}
	})
	return out
}

func uncleanElections(s *Snapshot) []Finding {
	bad := func(t Topic, _ Partition) bool { return t.Unclean }
	out, _ := s.topicsWhere(bad, func(t Topic, _ []int32) Finding {
		return Finding{
			Severity: Warning, Fix: humanize.Command("kctl config set topic %s unclean.leader.election.enable=false", t.Name),
			Evidence: "unclean.leader.election.enable=true: an out-of-sync replica can become the leader, which " +
				"can lose acknowledged records",
			Setting: true,
		}
	})
	return out
}

const lowMinISRID = "low-min-isr"

// minISR returns the ISR size that a partition of the topic needs for writes with acks=all. If the
// topic reports a default above 1, that is Karst's default, which depends on the partition's
// replica count.
func (t Topic) minISR(p Partition) int {
	configured := t.MinISR
	if t.MinISRIsDefault && configured > 1 {
		configured = 0
	} else if configured == 0 { // the setting is hidden
		return 0
	}
	return metadata.MinISR(configured, len(p.Replicas), len(p.Adding), len(p.Removing))
}

// lowMinISR reports topics with min.insync.replicas=1, but only once every partition of the topic
// has three replicas. Before that, its fix would block writes to some partition when one broker
// fails.
func lowMinISR(s *Snapshot) (out []Finding) {
	few := func(p Partition) bool { return len(p.Replicas)-max(len(p.Adding), len(p.Removing)) < minRedundancy }
	for _, t := range s.Topics {
		if t.MinISR == 1 && !slices.ContainsFunc(t.Partitions, few) {
			out = append(out, Finding{
				Severity: Warning, Subject: t.Name, Topic: t.Name, Setting: true,
				Evidence: "min.insync.replicas=1: a write with acks=all can be acknowledged when only one " +
					"replica has the record",
				Fix: humanize.Command("kctl config set topic %s min.insync.replicas=2", t.Name),
			})
		}
	}
	return out
}
