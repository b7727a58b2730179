package health

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const startMajorityAdvice = "start a majority of the voters (the brokers in the metadata quorum); if they are permanently " +
	"lost, see \"Recover a lost quorum\" in docs/operations.md"

func noController(s *Snapshot) []Finding {
	if len(s.Nodes) == 0 || s.Controller >= 0 {
		return nil
	}
	f := Finding{
		Severity: Critical, Subject: theCluster, unhealthy: true, Evidence: "the cluster has no controller, so " +
			"partition leaders cannot be elected and metadata cannot be changed",
		Fix: startMajorityAdvice,
	}
	f.brokers, f.ownFix = s.quorumLossCauses(), true
	if voters := len(s.Voters()); voters > 0 {
		f.Evidence += fmt.Sprintf("; %d of %d voters in the metadata quorum responded", s.LiveVoters(), voters)
	}
	return []Finding{f}
}

func brokersDown(s *Snapshot) (out []Finding) {
	if len(s.Nodes) == 0 {
		return kafkaBrokersDown(s)
	}
	removal := s.decommissionFacts()
	for _, m := range s.RegisteredBrokers() {
		if m.Responded && m.State != "fenced" {
			continue
		}
		name, state := FindingSubjectForBroker(m.ID), m.State
		if s.isImpaired(m.ID) && state == "dead" {
			state = "fenced"
		}
		if m.Addr != "" {
			name += " (" + m.Addr + ")"
		}
		if m.FencedMs > 0 {
			state += " for at least " + humanize.Duration(time.Duration(m.FencedMs)*time.Millisecond)
		}
		f := Finding{
			Severity: Critical, Subject: FindingSubjectForBroker(m.ID), unhealthy: true, brokers: []int32{m.ID},
			Evidence: fmt.Sprintf("%s: %s; it hosts %s", name, state, humanize.Count(m.Replicas, "replica")),
			Fix: "check that the broker process is running and is reachable from the other brokers and from " +
				"this machine; see the broker's log for details",
		}
		f.root, f.ownFix = !s.isImpaired(m.ID), true
		switch causes := s.isolationCauses(m.ID); {
		case len(causes) > 0 && s.Relayed && m.State == "no answer": // the controller still gets its heartbeats
			f = MissingInput{What: FindingSubjectForBroker(m.ID), Why: "the broker is running, but cannot be queried through its " +
				"cluster port"}.Finding()
			f.brokers = causes
		case len(causes) > 0:
			f.root, f.ownFix, f.brokers = false, false, causes
		case m.State == "no answer" && s.Controller >= 0:
			f.Fix = fmt.Sprintf("the broker has not been fenced, so it may still be running. Check that clients and "+
				"this machine can connect to %s, and that the other brokers can connect to %s; see the broker's log "+
				"for details", m.Addr, m.ClusterAddr)
		case m.State == "fenced" && m.Responded:
			f.Fix = "the broker process is running, but is starting up, shutting down, or unable to reach the " +
				"controller. If this persists, " + s.adviceForImpaired(m, impairment.CauseUnreachable)
		case m.State == "dead":
			f.Fix = removal.adviceForDeadBroker(m.ID)
			if successor, ok := s.successorAtAddress(m); ok {
				f.Evidence += fmt.Sprintf("; broker %d now uses the same address, but does not host these replicas",
					successor)
				f.Fix = fmt.Sprintf("if broker %d replaces broker %d, run %s to reassign the replicas and remove "+
					"the old broker from the cluster. A replacement broker with an empty disk takes over the "+
					"replicas automatically only if it is started with --id %d",
					successor, m.ID, removal.decommissionCommand(m.ID), m.ID)
			}
		}
		out = append(out, f)
	}
	return out
}

// brokersCrashing finds crash loops, in which a supervisor restarts a broker too quickly for
// brokersDown to notice. The finding ends when the broker has run for twice its average time
// between crashes, and for at least ten minutes.
func brokersCrashing(s *Snapshot) (out []Finding) {
	const minCrashes, minQuietTime = 3, 10 * time.Minute
	for _, m := range s.RegisteredBrokers() {
		ages := m.Node.CrashesAgoMs
		if len(ages) < minCrashes {
			continue
		}
		first, last := ages[0], ages[len(ages)-1]
		if last < max(minQuietTime.Milliseconds(), 2*(first-last)/int64(len(ages)-1)) {
			out = append(out, Finding{
				Severity: Warning, Subject: FindingSubjectForBroker(m.ID), For: time.Duration(first) * time.Millisecond,
				Evidence: fmt.Sprintf("the broker has restarted %d times in %s without a clean shutdown, most recently %s ago",
					len(ages), millisText(first), millisText(last)),
				Fix: "check the broker's log just before each restart. If it shows no error, check whether the " +
					"broker is being killed because it runs out of memory, fails a liveness probe, or exceeds the " +
					"shutdown timeout",
			})
		}
	}
	return out
}

// adviceForDeadBroker lists the ways to handle a dead broker, starting with the one that loses the
// least data.
func (r decommissionFacts) adviceForDeadBroker(id int32) string {
	text := fmt.Sprintf("start the broker. If its disk or machine is lost, start a replacement broker with an empty "+
		"disk and --id %d, which takes over the replicas and preserves the replication factor. To remove the "+
		"broker permanently instead, ", id)
	if r.addBrokerFirst(id) != "" {
		text += "first "
	}
	switch {
	case r.hasLeaderless[id]:
		return text + r.addBrokerFirst(id) + "run " + r.decommissionCommand(id) + ". Records that exist only on this " +
			"broker are lost unless the broker comes back with its data intact"
	case r.noSpareBroker[id]:
		return text + fmt.Sprintf("add a broker, then run `kctl cluster decommission %d`. If you cannot add a "+
			"broker, run %s, which reduces the replication factor of the affected partitions by one",
			id, r.decommissionCommand(id))
	}
	return text + r.addBrokerFirst(id) + "run " + r.decommissionCommand(id)
}

// successorAtAddress finds the live broker that now has the address of a dead broker.
func (c Cluster) successorAtAddress(dead RegisteredBroker) (id int32, ok bool) {
	for _, b := range c.Brokers {
		if _, responded := c.Nodes[b.ID]; responded && b.Addr != "" && b.Addr == dead.Addr {
			return b.ID, true
		}
	}
	return 0, false
}

// kafkaBrokersDown finds dead brokers in the partitions' lists of replicas, because Apache Kafka's
// metadata lists only the brokers that are alive.
func kafkaBrokersDown(s *Snapshot) (out []Finding) {
	assigned := map[int32]bool{}
	for _, t := range s.Topics {
		for _, p := range t.Partitions {
			for _, id := range p.Replicas {
				assigned[id] = true
			}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(assigned)) {
		if !s.alive(id) {
			out = append(out, Finding{
				Severity: Critical, Subject: FindingSubjectForBroker(id), Evidence: "the broker is down, but has replicas " +
					"assigned to it", Fix: "start the broker",
				brokers: []int32{id}, root: true,
			})
		}
	}
	return out
}

// FindingIDBrokerSilent is the id of the findings about live brokers that did not report their
// logs.
const FindingIDBrokerSilent = "broker-silent"

func brokersSilent(s *Snapshot) (out []Finding) {
	for _, id := range slices.Sorted(maps.Keys(s.LogErrors)) {
		out = append(out, Finding{
			Severity: Warning, Subject: FindingSubjectForBroker(id), Evidence: "the broker did not report the state of its " +
				"partition logs: " + s.LogErrors[id],
			Fix: "check the broker's log output and its disks", brokers: s.isolationCauses(id),
		})
	}
	return out
}

const drainingID = "broker-draining"

func draining(s *Snapshot) (out []Finding) {
	for _, m := range s.RegisteredBrokers() {
		if m.State == "draining" {
			effect := "leads no partitions"
			if m.Leaders > 0 {
				effect = "still leads " + humanize.Count(m.Leaders, "partition") + " that no other broker could take over"
			}
			if m.OutOfSync > 0 {
				effect += fmt.Sprintf("; %d of its replicas cannot rejoin the ISR", m.OutOfSync)
			}
			out = append(out, Finding{
				Severity: Warning, Subject: FindingSubjectForBroker(m.ID), unhealthy: m.OutOfSync > 0,
				Evidence: fmt.Sprintf("broker %d is draining, and %s", m.ID, effect),
				Fix: fmt.Sprintf("to return the broker to service, run `kctl broker drain %d --undo`. To abandon a "+
					"decommission, run `kctl cluster decommission %d --cancel` instead, which also cancels the "+
					"reassignments", m.ID, m.ID),
			})
		}
	}
	return out
}

func electionWaits(s *Snapshot) (out []Finding) {
	removal := s.decommissionFacts()
	for _, b := range s.Brokers {
		if b.LeaderlessPartitions > 0 {
			out = append(out, Finding{
				Severity: Critical, Subject: FindingSubjectForBroker(b.ID), unhealthy: true, brokers: []int32{b.ID},
				ownFix: !s.isImpaired(b.ID),
				Evidence: fmt.Sprintf("leader election for %s is waiting for broker %d, which may have records that "+
					"no other replica has",
					humanize.Count(b.LeaderlessPartitions, "partition"), b.ID),
				Fix: "start the broker. " + s.adviceToElectWithout(b.ID, removal) + "If it is permanently lost, " +
					removal.addBrokerFirst(b.ID) + "run " + removal.decommissionCommand(b.ID) +
					" to remove it from the cluster; records that exist only on this broker are then lost",
			})
		}
	}
	return out
}

// adviceToElectWithout returns the advice that ends the wait for a broker without removing the
// broker. It is empty if the election is known to be impossible, because there is no controller or
// no live replica.
func (s *Snapshot) adviceToElectWithout(id int32, removal decommissionFacts) string {
	if electable, waits := removal.electable[id]; s.Controller < 0 || waits && !electable {
		return ""
	}
	return "If the leaderless partitions have live replicas, you can run `kctl partition elect --unclean --all` to " +
		"restore service without the broker. This loses the records that exist only on offline brokers. After a " +
		"power loss, replicas that were in sync have all acknowledged records, except for about the last second " +
		"in topics with karst.durability=cache. The offline broker remains a member of the cluster and can rejoin later. "
}

func lagsInMetadata(n kctlmsg.Node, first *Snapshot) bool { return n.Applied < first.Applied }

func metadataRecheckDelay(s *Snapshot) time.Duration {
	lags := func(m RegisteredBroker) bool { return m.Responded && lagsInMetadata(m.Node, s) }
	return recheckIf(slices.ContainsFunc(s.RegisteredBrokers(), lags))
}

// metadataLag finds the brokers that, in the second snapshot, have still not applied the metadata
// that the cluster had applied in the first.
func metadataLag(s *Snapshot) (out []Finding) {
	if s.Recheck == nil {
		return nil
	}
	for _, m := range s.Recheck.RegisteredBrokers() {
		if _, before := s.Nodes[m.ID]; before && m.Responded && lagsInMetadata(m.Node, s) {
			out = append(out, Finding{
				Severity: Critical, Subject: FindingSubjectForBroker(m.ID), brokers: []int32{m.ID},
				Evidence: fmt.Sprintf("the broker has applied the metadata log only up to entry %d of %d, so it "+
					"returns stale topic and leader metadata to clients", m.Node.Applied, s.Applied),
				Fix: "check the disk that holds the broker's data directory (--data), and the broker's connection " +
					"to the controller (`kctl cluster raft list`); if both are healthy, restart the broker",
			})
		}
	}
	return out
}

func levelHeldBack(s *Snapshot) []Finding {
	text := s.DescribeUpgradeBlockers()
	if text == "" {
		return nil
	}
	return []Finding{{
		Severity: Info, Subject: theCluster, Evidence: text,
		Fix: "finish the upgrade by starting these brokers with the new version",
	}}
}

var hostName = lazyregexp.New(`^[\pL\pN_.-]+$`)

// usableHost reports whether clients can connect to an advertised host. It is false also for a host
// that Go would dial as the local machine, with which kctl works while other clients fail.
func usableHost(host string) bool {
	if ip, err := netip.ParseAddr(host); err == nil {
		return !ip.IsUnspecified()
	}
	return hostName().MatchString(host)
}

func unusableListeners(s *Snapshot) (out []Finding) {
	for _, l := range s.Live {
		if !usableHost(l.Host) {
			out = append(out, Finding{
				Severity: Critical, Subject: FindingSubjectForBroker(l.Broker),
				Evidence: fmt.Sprintf("the broker advertises the host %q, which clients cannot connect to", l.Host),
				Fix: fmt.Sprintf("restart the broker with --advertise HOST:%d (advertised.listeners), where HOST is "+
					"a name or address that clients can reach", l.Port),
			})
		}
	}
	return out
}
