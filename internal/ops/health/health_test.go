package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

const gib = 1 << 30

// healthySnapshot returns a snapshot of three healthy brokers with one topic.
func healthySnapshot() *Snapshot {
	s := &Snapshot{Gathered: AllSnapshotParts, Taken: time.Unix(1_900_000_000, 0), Topics: []Topic{{
		Name: "t", MinISR: 2, CleanupPolicy: "delete",
		Partitions: []Partition{{Leader: 1, Replicas: []int32{1, 2, 3}, ISR: []int32{1, 2, 3}}},
	}}}
	s.Controller, s.Applied, s.Nodes, s.Partitions.Total = 1, 9, map[int32]kctlmsg.Node{}, 1
	for id := int32(1); id <= 3; id++ {
		s.Live = append(s.Live, Listener{Broker: id, Host: "kafka_1.example"})
		s.Brokers = append(s.Brokers, kctlmsg.Broker{ID: id, State: "alive"})
		s.Servers = append(s.Servers, kctlmsg.RaftServer{Broker: id, Voter: true})
		s.Nodes[id] = kctlmsg.Node{
			ID: id, Applied: 9, SupportedLevel: 6, ClusterLevel: 6, Background: &kctlmsg.BackgroundStatus{},
			Impairments:  &kctlmsg.Impairments{},
			Refusals:     &kctlmsg.ClientErrors{},
			Dirs:         []kctlmsg.LogDir{{Path: "/d", Total: 100 * gib, Usable: 50 * gib, Syncs: &kctlmsg.SyncDelay{}}},
			Certificates: []kctlmsg.Certificate{{Listener: "SSL", Expires: s.Taken.Add(time.Hour)}},
		}
	}
	return s
}

type fault func(*Snapshot)

func onBroker2(change func(*kctlmsg.Node)) fault {
	return func(s *Snapshot) {
		n := s.Nodes[2]
		change(&n)
		s.Nodes[2] = n
	}
}

func deadBroker3(s *Snapshot) {
	delete(s.Nodes, 3)
	s.Brokers[2].State, s.Live = "fenced", s.Live[:2]
}

func dirFault(kind string) fault {
	return onBroker2(func(n *kctlmsg.Node) {
		n.DirProblems = []kctlmsg.DirProblem{{Path: "/d", Kind: kind, Reason: "the cause"}}
	})
}

func usable(bytes int64) fault { return onBroker2(func(n *kctlmsg.Node) { n.Dirs[0].Usable = bytes }) }

func advertising(host string) fault { return func(s *Snapshot) { s.Live[1].Host = host } }

func logs(reports ...kctlmsg.DescribeLogsResponse) fault {
	return func(s *Snapshot) { s.Logs = reports }
}

// differing adds a mismatch of a default, which only the second reporting broker has seen for the
// given time.
func differing(age time.Duration) fault {
	report := func(broker int32, age time.Duration) kctlmsg.DescribeLogsResponse {
		return kctlmsg.DescribeLogsResponse{Broker: broker, Expiry: &kctlmsg.ExpiryStatus{Mismatches: []kctlmsg.DefaultSettingMismatch{{
			Names: []string{"log.retention.ms"}, Values: map[int32]string{1: "-1", 2: "5", 3: "-1"},
			AffectsDeletion: true, Effective: "-1", ForMs: age.Milliseconds(),
		}}}}
	}
	return logs(report(1, 0), report(2, age))
}

func logFault(l kctlmsg.LogProblem) fault {
	return logs(kctlmsg.DescribeLogsResponse{Broker: 2, Logs: []kctlmsg.LogProblem{l}})
}

func placed(leader int32, replicas, isr []int32) fault {
	return func(s *Snapshot) { s.Topics[0].Partitions[0] = Partition{Leader: leader, Replicas: replicas, ISR: isr} }
}

var (
	all        = []int32{1, 2, 3}
	oldSetting = kctlmsg.DescribeLogsResponse{
		Settings: []kctlmsg.IncompatibleStoredSetting{{Resource: "topic t", Name: "n", Reason: "why", Fix: "how"}},
	}
)

// faultCase is a fault that causes exactly one finding with its id. text is a substring of
// "severity subject: evidence; fix".
type faultCase struct {
	id, text  string
	unhealthy bool
	cause     fault
}

var faults = []faultCase{
	{"no-controller", "3 of 3 voters", true, func(s *Snapshot) { s.Controller = -1 }},
	{"voters-missing", "info the cluster: the metadata quorum has 1 of 3 voters", true, func(s *Snapshot) { s.Servers = s.Servers[:1] }},
	{"broker-down", "critical broker 2: broker 2: no answer", true, func(s *Snapshot) { delete(s.Nodes, 2) }},
	{"broker-down", "critical broker 3: the broker is down, but has replicas", false, func(s *Snapshot) { s.Cluster, s.Live = Cluster{}, s.Live[:2] }},
	{"broker-down", "broker 3 now uses the same address", true, func(s *Snapshot) {
		delete(s.Nodes, 2)
		s.Brokers[1].State, s.Brokers[1].Addr, s.Brokers[2].Addr = "fenced", "h:1", "h:1"
	}},
	{"broker-down", "--id 3, which takes over the replicas and preserves the replication factor", true, deadBroker3},
	{"broker-down", "first add a broker, then run `kctl cluster decommission 3`. If you cannot", true, deadBroker3},
	{"election-waits", "add a broker to keep the replication factor; then run `kctl", true, func(s *Snapshot) {
		deadBroker3(s)
		s.Brokers[2].LeaderlessPartitions = 1
	}},
	{"election-waits", "run `kctl partition elect --unclean --all`", true, func(s *Snapshot) {
		together(deadBroker3, placed(-1, all, nil))(s)
		s.Brokers[2].LeaderlessPartitions = 1
	}},
	{"election-waits", "start the broker. If it is permanently lost", true, func(s *Snapshot) {
		together(deadBroker3, placed(-1, all[2:], nil))(s) // no live replica to elect
		s.Brokers[2].LeaderlessPartitions = 1
	}},
	{"broker-silent", "warning broker 2", false, func(s *Snapshot) { s.LogErrors = map[int32]string{2: "timeout"} }},
	{"broker-draining", "broker 2 is draining, and", false, func(s *Snapshot) { s.Brokers[1].State = "draining" }},
	{"broker-draining", "5 of its replicas", true, func(s *Snapshot) { s.Brokers[1].State, s.Brokers[1].OutOfSync = "draining", 5 }},
	{"election-waits", "for 4 partitions is waiting for broker 2", true, func(s *Snapshot) { s.Brokers[1].LeaderlessPartitions = 4 }},
	{"dir-offline", "critical broker 2 /d: broker 2: /d is offline: the cause", true, dirFault(kctlmsg.DirProblemOffline)},
	{"dir-stalled", "/d is stalled", true, dirFault(kctlmsg.DirProblemStalled)},
	{"dir-full", "/d is full", true, dirFault(kctlmsg.DirProblemFull)},
	{"replicas-offline", "cannot serve 3", true, onBroker2(func(n *kctlmsg.Node) { n.OfflineReplicas = 3 })},
	{"metadata-stalled", "broker 2: the cause", true, onBroker2(func(n *kctlmsg.Node) { n.MetadataError = "the cause" })},
	{"metadata-lag", "entry 4 of 9", false, onBroker2(func(n *kctlmsg.Node) { n.Applied = 4 })},
	{"several-clusters", "2 clusters, of which only the first is used: A at k1, k3; B at k2", true, func(s *Snapshot) {
		s.Split = DetectClusterIDMismatch([]ContactedBroker{{"k1", "A"}, {"k2", "B"}, {"k3", "A"}, {"k1", "A"}})
	}},
	{"broker-alone", "karst.bootstrap.expect is 3", true, onBroker2(func(n *kctlmsg.Node) { n.AloneOf = 3 })},
	{"foreign-cluster", "critical broker 2: the broker rejects gossip", false, onBroker2(func(n *kctlmsg.Node) {
		n.Strangers = []kctlmsg.OtherClusterBroker{{Addr: "h:7946", Visitor: true}}
	})},
	{"foreign-cluster", "h:7946", true, onBroker2(func(n *kctlmsg.Node) { n.Strangers = []kctlmsg.OtherClusterBroker{{Addr: "h:7946"}} })},
	{"cluster-level", "held back by broker 1", false, onBroker2(func(n *kctlmsg.Node) { n.SupportedLevel++ })},
	{"records-lost", "/t-0.1-stray on broker 2", false, logs(
		kctlmsg.DescribeLogsResponse{Broker: 1, Losses: []kctlmsg.LostRecords{{Topic: "t"}}},
		kctlmsg.DescribeLogsResponse{Broker: 2, Strays: []kctlmsg.StrayLogSummary{
			{Topic: "t", Partitions: []int32{0}, Paths: []string{"/t-0.1-stray"}},
		}},
	)},
	{
		"settings-differ", "info log.retention.ms: the configured value is -1 on brokers 1 and 3, but 5 ms on broker 2",
		false, differing(0),
	},
	{"settings-differ", "warning log.retention.ms", false, differing(rollingChangeGrace)},
	{"clock-skew", "warning broker 2: the broker's clock is 2h behind", false, logs(kctlmsg.DescribeLogsResponse{
		Expiry: &kctlmsg.ExpiryStatus{SkewMs: map[int32]int64{2: -7_200_000}},
	})},
	{"notify-differs", "set on broker 1, but not on broker 2", false, func(s *Snapshot) {
		for id, has := range map[int32]bool{1: true, 2: false} {
			n := s.Nodes[id]
			n.Notify = &kctlmsg.NotifyConfig{Webhook: has}
			s.Nodes[id] = n
		}
	}},
	{"certificate-expired", "critical broker 2", false, onBroker2(func(n *kctlmsg.Node) { n.Certificates[0].Expires = time.Time{} })},
	{"certificate-expired", "expired at", true, onBroker2(func(n *kctlmsg.Node) { n.Certificates[0].Expired = true })},
	{"certificate-invalid", "fails verification: why", false, onBroker2(func(n *kctlmsg.Node) { n.Certificates[0].Fault = "why" })},
	{"certificate-issuer-unknown", "info broker 2", false, onBroker2(func(n *kctlmsg.Node) { n.Certificates[0].Doubt = "why" })},
	{"certificate-weak", "warning broker 2", false, onBroker2(func(n *kctlmsg.Node) {
		n.Certificates[0].Doubt, n.Certificates[0].Weak = "why", true
	})},
	{"certificate-client-expiring", "warning client CN=a b", false, clientCertificate(false)},
	{"certificate-client-untrusted", "revoke 'CN=a b'", false, clientCertificate(true)},
	{"certificate-refused", "broker 2 to broker 3 is rejected: x509: why", true, handshakeFailsOn2("k3:9093")},
	{"certificate-renewal-rejected", "warning broker 2", false, onBroker2(func(n *kctlmsg.Node) { n.Certificates[0].Rejected = true })},
	{"broker-crashing", "3 times in 60s", false, crashed(60, 40, 20)},
	{"certificate-expiring", "of listener SSL expires at", false, onBroker2(func(n *kctlmsg.Node) { n.Certificates[0].Expiring = true })},
	{
		"crl-outdated", "warning broker 2: listener SSL: old",
		false, onBroker2(func(n *kctlmsg.Node) { n.Certificates[0].CRLProblem = "old" }),
	},
	{
		"group-acls-ignored", "warning broker 1: ACLs for Group principals are not enforced", false,
		secured(func(s *security) { s.GroupACLs, s.HasGroupClaims = 1, true }),
	},
	{"listener-unusable", `""`, false, advertising("")},
	{"listener-unusable", "0.0.0.0", false, advertising("0.0.0.0")},
	{"listener-unusable", "::", false, advertising("::")},
	{"listener-unusable", "COMMAND", false, advertising("_{HOSTNAME_COMMAND}")},
	{"disk-filling", "warning broker 2 /d: 87%", false, usable(13 * gib)},
	{"disk-filling", "warning broker 2 /d: 92%", false, usable(8 * gib)},
	{"disk-filling", "critical broker 2 /d", false, usable(4 * gib)},
	{"disk-filling", "critical broker 7 /k", false, func(s *Snapshot) { s.Disks = []Disk{{7, "/k", 100, 1}} }},
	{"disk-filling", "; add disk space, or remove the other files", false, onBroker2(func(n *kctlmsg.Node) {
		n.Dirs[0].Usable, n.Dirs[0].LogBytes = 8*gib, new(int64(gib))
	})},
	{"disk-filling", "; add disk space, or lower retention.ms", false, onBroker2(func(n *kctlmsg.Node) {
		n.Dirs[0].Usable, n.Dirs[0].LogBytes = 8*gib, new(int64(50*gib))
	})},
	{"sync-overdue", "info broker 2 /d: the disk is not keeping up with writes", false, syncsLate(18, 299, false)},
	{"sync-overdue", "no action is needed; this clears soon", false, syncsLate(81, 50, true)},
	{"sync-overdue", "warning broker 2 /d: the disk has not kept up with writes for 5m", false, syncsLate(2, 300, false)},
	{"sync-overdue", "increase the disk's throughput", false, syncsLate(20, 300, true)},
	{"disk-size-unknown", "info broker 2 /d", false, onBroker2(func(n *kctlmsg.Node) { n.Dirs[0].Total = 0 })},
	{"disk-filling", "/a: 97% of 100 GiB used; other log directories on the same file system: /b;", false, onBroker2(func(n *kctlmsg.Node) {
		n.Dirs = append(n.Dirs, kctlmsg.LogDir{Path: "/a", Total: 100 * gib, Usable: 3 * gib},
			kctlmsg.LogDir{Path: "/b", Total: 100 * gib, Usable: 3 * gib})
	})},
	{"records-lost", "t-4 has lost records within offsets 5 to 8 (detected 1970-01-01T", false, logs(kctlmsg.DescribeLogsResponse{
		Broker: 2, Losses: []kctlmsg.LostRecords{{Topic: "t", Partition: 4, From: 5, To: 9, Certain: true}},
	})},
	{"stray-logs", "info t on broker 2: the broker still stores 9 B in 2 stray logs that it no longer serves " +
		"(partitions 0,4). Status of each log: why; the stray log data", false, logs(kctlmsg.DescribeLogsResponse{
		Broker: 2, Strays: []kctlmsg.StrayLogSummary{{Topic: "t", Partitions: []int32{0, 4}, Bytes: 9, Reason: "why"}},
	})},
	{"stray-logs", "warning t on broker 2", false, func(s *Snapshot) {
		s.Nodes[2].Dirs[0].StrayBytes = 5 * gib
		s.Logs = []kctlmsg.DescribeLogsResponse{{Broker: 2, Strays: []kctlmsg.StrayLogSummary{{Topic: "t", Kept: true}}}}
	}},
	{"leaderless", "lost, run `kctl partition elect --unclean t`", false, placed(-1, []int32{7, 1}, nil)},
	{"leaderless", "lost, run `kctl cluster decommission 7 --give-up`", false, placed(-1, []int32{7, 8}, nil)},
	{"leaderless", "lost, start brokers with the same ids and empty", false, func(s *Snapshot) {
		placed(-1, []int32{7}, nil)(s)
		s.Cluster = Cluster{}
	}},
	{"under-replicated", "removed from the cluster; run `kctl cluster decommission 7` to replace", false, placed(1, []int32{1, 2, 7}, all[:2])},
	{"log-damaged", "t-0 on broker 2: offsets 3 to 8: bad; no repair is needed as long", false, logFault(kctlmsg.LogProblem{
		Topic: "t", Kind: kctlmsg.LogCorrupt, Reason: "bad", From: 3, To: 9,
	})},
	{"log-damaged", "kctl storage repair", false, logFault(kctlmsg.LogProblem{Topic: "alone", Kind: kctlmsg.LogCorrupt, Reason: "bad"})},
	{"log-unopened", "t-0 on broker 2: why", false, logFault(kctlmsg.LogProblem{Topic: "t", Kind: kctlmsg.LogOpenFailed, Reason: "why"})},
	{"log-unopened", "do not delete this log", false, logFault(kctlmsg.LogProblem{
		Topic: "t", Kind: kctlmsg.LogOpenFailed, Reason: "why", Cause: kctlmsg.CauseMetadataOlderThanLog,
	})},
	{"replicas-differ", "t:0 --away-from 2 -r 2", false, logFault(kctlmsg.LogProblem{Topic: "t", Kind: kctlmsg.LogDiffersFromLeader, To: 6})},
	{"replica-ahead", "offsets 3 to 6", false, logFault(kctlmsg.LogProblem{Topic: "t", Kind: kctlmsg.LogAheadOfLeader, From: 3, To: 7})},
	{"leader-behind-archive", "cannot use 2 partitions until the leader", true, onBroker2(func(n *kctlmsg.Node) { n.WaitingLeaders = 2 })},
	{"leader-behind-archive", "critical t-0 on broker 2: why", false, logFault(kctlmsg.LogProblem{
		Topic: "t", Kind: kctlmsg.LogMissingArchivedRecords, Reason: "why",
	})},
	{"retention-held", "until 2030-03-17T17:46:40Z; run `kctl topic trim t --before-offset 0:0", false, logFault(kctlmsg.LogProblem{
		Topic: "t", Kind: kctlmsg.LogCleanupBlocked, HeldBy: "timestamps", UntilMs: 1_900_000_000_000,
	})},
	{"retention-held", "info broker 0: the system clock jumped by 2h", false, logs(kctlmsg.DescribeLogsResponse{ClockJumpMs: 7_200_000})},
	{"retention-held", "warning broker 0: the system clock", false, logs(kctlmsg.DescribeLogsResponse{ClockJumpMs: 5 * 86_400_000})},
	{"hanging-transaction", "critical t-0", false, func(s *Snapshot) { s.Hanging = []kctlmsg.OpenTxn{{Topic: "t"}} }},
	{
		"policy-unknown", "warning t", false,
		logs(kctlmsg.DescribeLogsResponse{UnknownPolicy: []kctlmsg.UnknownCleanupPolicy{{Topic: "t", KeepsAll: true}}}),
	},
	{"policy-unknown", "critical t", false, logs(kctlmsg.DescribeLogsResponse{UnknownPolicy: []kctlmsg.UnknownCleanupPolicy{{Topic: "t"}}})},
	{"retention-raised", "info t", false, logs(kctlmsg.DescribeLogsResponse{Raised: []kctlmsg.LimitRaisedByRestore{{Topic: "t", Name: "n"}}})},
	{"data-outside-volume", "/logs is in memory", false, logs(kctlmsg.DescribeLogsResponse{Ephemeral: "/logs is in memory"})},
	{"setting-outdated", "warning topic t n: why; how", false, logs(oldSetting, oldSetting)},
	{"leaderless", "critical t (1 of 1 partitions)", false, placed(-1, all, nil)},
	{"leaderless", "critical the cluster: 1 of 1", true, func(s *Snapshot) { s.Partitions.Leaderless = 1 }},
	{"under-min-isr", "min.insync.replicas=2", false, placed(1, all, all[:1])},
	{"under-min-isr", "critical the cluster", true, func(s *Snapshot) { s.Partitions.UnderMinISR = 1 }},
	{"under-replicated", "warning broker 3: the broker has 1 replica out of sync", false, placed(1, all, all[:2])},
	{"under-replicated", "warning the cluster", true, func(s *Snapshot) { s.Partitions.UnderReplicated = 1 }},
	{"unbalanced", "broker 4 has 0 B in 0 replicas, but would have 8.0 MiB in 9 replicas", false, func(s *Snapshot) {
		share := kctlmsg.BrokerRebalancePlan{Broker: 4, After: kctlmsg.BrokerLoad{Replicas: 9, Bytes: 8 << 20}}
		s.Balance.Plan = &kctlmsg.RebalancePlan{Brokers: []kctlmsg.BrokerRebalancePlan{share}}
	}},
	{"balance-paused", "balancing is paused: that. Balancing is needed because why", false, func(s *Snapshot) {
		s.Balance = kctlmsg.BalanceStatus{Auto: true, Cause: "why", Paused: "that"}
	}},
	{"single-replica", "replication factor is 1 in a cluster of 3 brokers", false, placed(1, all[:1], all[:1])},
	{"single-replica", "3 brokers, so a single disk failure loses data; start the brokers that are down, then run " +
		"`kctl partition reassign t -r 3 --yes`. To add a second replica", false, func(s *Snapshot) {
		placed(1, all[:1], all[:1])(s)
		s.Live = s.Live[:2]
	}},
	{"two-replicas", "reassign t -r 3", false, placed(1, all[:2], all[:2])},
	{"low-min-isr", "set topic t min.insync.replicas=2", false, minISR(1)},
	{"rack-shared", "rebalance --yes", false, zones("AaBC")},
	{"rack-holds-quorum", "warning rack a: the rack contains 2 of the 3", false, zones("AAB")},
	{"voters-missing", "distributed across racks", true, zones("AABc")},
	{"too-few-brokers", "the number of brokers (3)", false, placed(1, []int32{1, 2, 3, 4}, all)},
	{"no-slack", "reassign t -r 3", false, placed(1, all[:2], all[:2])},
	{"no-slack", "add a broker, then add a replica: `kctl partition reassign t -r 3", false, func(s *Snapshot) {
		placed(1, all[:2], all[:2])(s)
		s.Live = s.Live[:2]
	}},
	{"no-slack", "min.insync.replicas=1`, puts acknowledged records at risk", false, func(s *Snapshot) {
		placed(1, all[:2], all[:2])(s)
		s.Topics[0].MinISR = 3
	}},
	{"no-slack", "min.insync.replicas=2", false, func(s *Snapshot) { s.Topics[0].MinISR = 5 }},
	{"unclean-elections", "warning t", false, func(s *Snapshot) {
		s.Topics[0].Unclean, s.Topics[0].Internal = true, true
	}},
	{"unclean-elections", "warning t", false, func(s *Snapshot) { s.Topics[0].Unclean = true }},
	{"group-trouble", "warning group g: The group consumes", false, func(s *Snapshot) {
		s.Groups = append(s.Groups, progressOf(lagging(1, 9)))
	}},
	{"offsets-expiring", "warning group g: The group's committed offsets will expire in 24 hours", false, func(s *Snapshot) {
		s.Groups = append(s.Groups, expiringTomorrow())
	}},
	{"group-stopped", "warning group g: The group has no members", false, func(s *Snapshot) {
		s.Groups = append(s.Groups, stoppedFor(time.Hour))
	}},
	{"group-trouble", "warning group g: The group has lost 5", false, func(s *Snapshot) {
		p := stoppedFor(0)
		p.Topics[0].Lost = 5
		s.Groups = append(s.Groups, p)
	}},
	{"group-lost-records", "warning group g: The group has lost 5", false, func(s *Snapshot) {
		s.Groups = append(s.Groups, progressOf(topic{Missed: kctlmsg.MissedRecords{Records: 5}}))
	}},
	{"groups-left-out", "info the cluster", false, func(s *Snapshot) { s.GroupsLeftOut = 9 }},
	{"groups-left-out", "warning the cluster", false, func(s *Snapshot) { s.GroupsLeftOut, s.LiveGroupsLeftOut = 9, 1 }},
	{"dead-letters-unusable", "warning group g: The group's dead-letter topic dlq.t does not exist", false, func(s *Snapshot) {
		g := progressOf(topic{})
		g.Letters = kctlmsg.DeadLetterTopic{Name: "dlq.t", Fault: kctlmsg.DLQNotFound}
		s.Groups = append(s.Groups, g)
	}},
	{"records-failing", "warning group g: The group failed to process 20 records", false, func(s *Snapshot) {
		s.Groups = append(s.Groups, progressOf(topic{Queue: kctlmsg.ShareProgress{Failed: 20}}))
	}},
	{"records-given-up", "warning group g: The group discarded 20 records", false, func(s *Snapshot) {
		dropped := map[int32]kctlmsg.DiscardStreak{0: {Records: 20}}
		s.Groups = append(s.Groups, progressOf(topic{Queue: kctlmsg.ShareProgress{Dropped: dropped}}))
	}},
	{FindingIDNotChecked, "warning this: that", false, func(s *Snapshot) { s.Gaps = []MissingInput{{What: "this", Why: "that"}} }},
	{FindingIDNotChecked, "info 1 partition", false, func(s *Snapshot) { s.Topics = nil }},
	{FindingIDNotChecked, "info this", false, func(s *Snapshot) { s.Gaps = []MissingInput{{What: "this", Excused: true}} }},
}

// findingTexts lists the findings of an id, or all for "".
func findingTexts(s *Snapshot, id string) (out []string) {
	for _, f := range RunChecks(s, Checks()) {
		if id == "" || f.ID == id {
			out = append(out, fmt.Sprintf("%s %s: %s; %s", f.Severity, f.Subject, f.Evidence, f.Fix))
		}
	}
	return out
}

func TestEveryFaultProducesItsFinding(t *testing.T) {
	if found := findingTexts(healthySnapshot(), ""); len(found) > 0 {
		t.Errorf("a sound cluster: %q", found)
	}
	tried := map[string]bool{}
	for _, c := range slices.Concat(faults, clientErrorFaults, impairmentFaults, backgroundFaults, mirrorFaults, archiveFaults, weaknesses) {
		s, later := healthySnapshot(), healthySnapshot()
		c.cause(s)
		c.cause(later)
		s.Recheck, tried[c.id] = later, true
		if found := findingTexts(s, c.id); len(found) != 1 || !strings.Contains(found[0], c.text) || strings.HasSuffix(found[0], "; ") {
			t.Errorf("%s: %q, want one with %q and a fix", c.id, found, c.text)
		}
		if reasons := UnhealthyFindings(s.Cluster); (len(reasons) > 0) != c.unhealthy {
			t.Errorf("%s, %s: the reasons of cluster health are %v", c.id, c.text, reasons)
		}
	}
	for _, c := range Checks() {
		if !tried[c.ID] {
			t.Errorf("no fault causes %s", c.ID)
		}
	}
}

func TestTransientProblemsAreNotReported(t *testing.T) {
	for name, cause := range map[string]fault{
		"metadata lag":   onBroker2(func(n *kctlmsg.Node) { n.Applied = 4 }),
		"a late replica": placed(1, all, all[:2]),
		"a late marker":  func(s *Snapshot) { s.Hanging = []kctlmsg.OpenTxn{{Topic: "t"}} },
	} {
		s := healthySnapshot()
		cause(s)
		if delay := s.RecheckDelay(Checks()); delay != LagGracePeriod {
			t.Errorf("%s: second look after %s", name, delay)
		}
		s.Recheck = healthySnapshot()
		s.Recheck.Applied = 20
		if found := findingTexts(s, ""); len(found) > 0 {
			t.Errorf("%s: %q", name, found)
		}
	}
	s := healthySnapshot()
	s.Topics[0].Partitions[0] = Partition{Leader: 1, Replicas: all, ISR: all[:2], Adding: all[2:]}
	if found := findingTexts(s, ""); len(found) > 0 {
		t.Errorf("a replica that is being added: %q", found)
	}
}

func TestDiskThatGrowsFastIsReportedEarly(t *testing.T) {
	for perSecond, want := range map[int64]bool{15 << 20: true, 64 << 10: false, 1: false} {
		s := healthySnapshot()
		s.Recheck = healthySnapshot()
		s.Recheck.Taken = s.Taken.Add(s.RecheckDelay(Checks()))
		usable(50*gib - perSecond)(s.Recheck)
		found := findingTexts(s, "disk-filling")
		if slices.ContainsFunc(found, func(f string) bool { return strings.Contains(f, "full in 56m") }) != want || !want && found != nil {
			t.Errorf("%d bytes a second: %q", perSecond, found)
		}
	}
}

func TestReportedDiskGrowthNeedsNoSecondSnapshot(t *testing.T) {
	s := healthySnapshot()
	s.Growth = true
	for id, grown := range map[int32]int64{1: 0, 2: 900 << 20, 3: -gib} {
		s.Nodes[id].Dirs[0].Grown, s.Nodes[id].Dirs[0].GrownInMs = grown, 60_000
	}
	found, delay := findingTexts(s, "disk-filling"), s.RecheckDelay(Checks())
	if delay != 0 || len(found) != 1 || !strings.Contains(found[0], "full in 56m") {
		t.Errorf("after %v: %q", delay, found)
	}
}

func TestJournalPreallocationDoesNotCountAsDiskGrowth(t *testing.T) {
	s := healthySnapshot()
	s.Growth, s.Recheck = true, healthySnapshot()
	s.Recheck.Taken = s.Taken.Add(time.Second)
	usable(50*gib - 32<<20)(s.Recheck)
	if found := findingTexts(s, "disk-filling"); found != nil {
		t.Errorf("%q", found)
	}
}

func TestTimeUntilDiskFullExcludesReserve(t *testing.T) {
	s := healthySnapshot()
	s.Growth = true
	d := &s.Nodes[2].Dirs[0]
	d.Grown, d.GrownInMs, d.Reserve = gib, 60_000, d.Usable-20*gib
	if found := findingTexts(s, "disk-filling"); len(found) != 1 || !strings.Contains(found[0], "full in 20m") {
		t.Errorf("%q", found)
	}
}

func TestFullDiskGetsNoForecast(t *testing.T) {
	s := healthySnapshot()
	s.Growth = true
	usable(gib)(s)
	dirFault(kctlmsg.DirProblemFull)(s)
	for _, n := range s.Nodes {
		n.Dirs[0].Grown, n.Dirs[0].GrownInMs = 1<<20, 1000
	}
	if found := findingTexts(s, "disk-filling"); len(found) != 1 || strings.Contains(found[0], "full in") {
		t.Errorf("%q", found)
	}
}

func TestTrimIsAdvisedOnlyWhereItIsAllowed(t *testing.T) {
	for _, c := range []struct {
		policy         string
		internal, trim bool
	}{{"delete", false, true}, {"compact,delete", false, true}, {"compact", false, false}, {"delete", true, false}} {
		s := healthySnapshot()
		s.Topics[0].CleanupPolicy, s.Topics[0].Internal = c.policy, c.internal
		logFault(kctlmsg.LogProblem{Topic: "t", Kind: kctlmsg.LogCleanupBlocked, HeldBy: "timestamps"})(s)
		if text := findingTexts(s, "retention-held")[0]; strings.Contains(text, "topic trim") != c.trim {
			t.Errorf("%+v: %s", c, text)
		}
	}
}

// The open transaction has epoch 5.
func TestHangingTransactionDetectionAndOutcome(t *testing.T) {
	type known = kctlmsg.CoordinatorTxnState
	const live = TxnOutcome("")
	for _, c := range []struct {
		coordinator *known
		want        TxnOutcome
	}{
		{nil, TxnOutcomeUnknown},
		{&known{State: "Ongoing", Epoch: 5, Includes: true}, live},
		{&known{State: "PrepareCommit", Epoch: 5, Includes: true}, live},
		{&known{State: "PrepareAbort", Epoch: 6, Includes: true, Version: 2}, live},
		{&known{State: "Ongoing", Epoch: 6, Includes: true, Version: 2}, TxnOutcomeUnknown},
		{&known{State: "Ongoing", Epoch: 5}, TxnOutcomeUnknown},
		{&known{State: "PrepareCommit", Epoch: 6, Version: 2}, TxnOutcomeUnknown},
		{&known{State: "Empty", Epoch: 6}, TxnOutcomeUnknown},
		{&known{State: "CompleteCommit", Epoch: 6, Version: 2}, TxnCommitted},
		{&known{State: "CompleteAbort", Epoch: 6, Version: 2}, TxnAborted},
		{&known{State: "CompleteCommit", Epoch: 7, Version: 2}, TxnOutcomeUnknown},
		{&known{State: "CompleteCommit", Epoch: 5}, TxnProbablyCommitted},
		{&known{State: "CompleteCommit", Epoch: 6}, TxnOutcomeUnknown}, // of the producer's next process
		{&known{State: "CompleteCommit", Epoch: 6, Version: -1}, TxnProbablyCommitted},
		{&known{State: "CompleteAbort", Epoch: 6}, TxnProbablyAborted},
	} {
		open, got := kctlmsg.OpenTxn{Epoch: 5, Coordinator: c.coordinator}, live
		if IsHangingTxn(open) {
			got = TxnOutcomeOf(open)
		}
		_, fix := ExplainHangingTxn(open)
		if got != c.want || strings.Contains(string(got), "committed") && strings.Contains(fix, "abort") {
			t.Errorf("%+v: %q, want %q; the fix is %s", c.coordinator, got, c.want, fix)
		}
	}
}
