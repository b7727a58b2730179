package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// voterCandidates lists the current voters, starting with the controller, and then the other
// brokers for which accept returns true.
func (c Cluster) voterCandidates(accept func(RegisteredBroker) bool) []controller.VoterCandidate {
	var voting, others []controller.VoterCandidate
	voters := c.Voters()
	for _, m := range c.RegisteredBrokers() {
		candidate := controller.VoterCandidate{Broker: metadata.BrokerID(m.ID), Rack: m.Rack}
		switch {
		case m.ID == c.Controller:
			voting = slices.Insert(voting, 0, candidate)
		case slices.ContainsFunc(voters, func(v kctlmsg.RaftServer) bool { return v.Broker == m.ID }):
			voting = append(voting, candidate)
		case accept(m):
			others = append(others, candidate)
		}
	}
	return append(voting, others...)
}

// wantedVoters returns the voters that the controller would choose from voterCandidates(accept).
func (c Cluster) wantedVoters(accept func(RegisteredBroker) bool) []controller.VoterCandidate {
	return controller.WantedVoters(c.voterCandidates(accept), len(c.Brokers))
}

func anyBroker(RegisteredBroker) bool { return true }
func noBroker(RegisteredBroker) bool  { return false }

// isEligible reports whether a broker can currently become a voter or accept a new replica.
func (m RegisteredBroker) isEligible() bool {
	return m.State == "alive" && (m.Impaired == nil || m.Impaired.Cause == "")
}

// votersAreSpreading reports whether the current voters cannot tolerate a rack failure, and the
// controller is about to choose voters that can.
func (c Cluster) votersAreSpreading() bool {
	return !controller.ToleratesRackLoss(c.voterCandidates(noBroker)) &&
		controller.ToleratesRackLoss(c.wantedVoters(RegisteredBroker.isEligible))
}

const awaitVotersAdvice = "wait for the controller to update the voters; `kctl cluster raft list` shows the progress"

// votersMissing reports a metadata quorum that is still being formed. It makes the cluster
// unhealthy, so it covers only what the controller fixes within seconds.
func votersMissing(s *Snapshot) []Finding {
	have, want := len(s.Voters()), metadata.VoterCount(s.CountBrokersInState("alive"))
	if wanted := s.wantedVoters(RegisteredBroker.isEligible); controller.ToleratesRackLoss(wanted) {
		want = min(want, len(wanted))
	}
	f := Finding{Severity: Info, Subject: theCluster, unhealthy: true, Fix: awaitVotersAdvice}
	switch {
	case s.Controller < 0 || have == 0:
		return nil
	case have < want:
		f.Evidence = fmt.Sprintf("the metadata quorum has %d of %d voters so far; the controller is still adding "+
			"brokers as voters", have, want)
	case s.votersAreSpreading():
		f.Evidence = "the voters of the metadata quorum are still being distributed across racks"
	default:
		return nil
	}
	return []Finding{f}
}

// rackHoldsQuorum reports a rack that contains at least half of the voters. It leaves brokers
// without a rack to the check rackMissing, and fewer than three voters to smallCluster and
// votersMissing.
func rackHoldsQuorum(s *Snapshot) (out []Finding) {
	voters, inRack := len(s.Voters()), map[string]int{}
	for _, candidate := range s.voterCandidates(noBroker) {
		inRack[candidate.Rack]++
	}
	for _, rack := range slices.Sorted(maps.Keys(inRack)) {
		if rack != "" && voters >= minRedundancy && 2*inRack[rack] >= voters {
			out = append(out, Finding{
				Severity: Warning, Subject: "rack " + rack, Fix: s.adviceForVoters(),
				Evidence: fmt.Sprintf("the rack contains %d of the %d voters in the metadata quorum, so if the rack "+
					"fails, no controller or partition leader can be elected", inRack[rack], voters),
			})
		}
	}
	return out
}

func (c Cluster) adviceForVoters() string {
	const redistributionNote = "; the controller then redistributes the voters automatically"
	switch {
	case !controller.ToleratesRackLoss(c.wantedVoters(anyBroker)):
		return "the quorum can tolerate a rack failure only with brokers in at least three racks. Add brokers " +
			"(with --join and broker.rack) until the cluster spans three racks" + redistributionNote + ". If you have no " +
			"third rack or zone, accept the risk with `kctl notify accept rack-holds-quorum`"
	case c.votersAreSpreading():
		return awaitVotersAdvice
	}
	return c.adviceForIneligible("join the metadata quorum") + redistributionNote
}

func (c Cluster) adviceForIneligible(work string) string {
	var ids []int32
	for _, m := range c.RegisteredBrokers() {
		if !m.isEligible() {
			ids = append(ids, m.ID)
		}
	}
	return "resolve the findings about " + FormatBrokerIDs(ids) + ", which cannot currently " + work
}

// rackSpread describes how the replicas of a partition are distributed across racks. A replica that
// is still being added does not count, and a broker without a rack shares a rack with no other.
type rackSpread struct {
	replicas int
	inRack   map[string]int
	most     int // in one rack
}

// measure replaces the spread with that of a partition. It reuses the map.
func (r *rackSpread) measure(p Partition, racks map[int32]string) {
	clear(r.inRack)
	r.replicas, r.most = 0, 0
	for _, id := range p.Replicas {
		if slices.Contains(p.Adding, id) {
			continue
		}
		r.replicas++
		if rack := racks[id]; rack != "" {
			r.inRack[rack]++
			r.most = max(r.most, r.inRack[rack])
		}
	}
}

// canImprove reports whether a replica should move from the fullest rack to another, given the
// number of brokers in each rack. The planner has the same rule, so a rebalance ends the finding.
func (r *rackSpread) canImprove(brokersIn map[string]int) bool {
	for rack, brokers := range brokersIn {
		if rack != "" && r.inRack[rack]+1 < r.most && r.inRack[rack] < brokers {
			return true
		}
	}
	return false
}

// rackShared reports replicas that could be spread across more racks. Where they cannot, it reports
// a partition in three or more racks that would fall below min.insync.replicas if its fullest rack
// failed. The check rackHoldsQuorum reports a cluster with fewer racks.
func rackShared(s *Snapshot) []Finding {
	racks, brokersIn, members := map[int32]string{}, map[string]int{}, s.RegisteredBrokers()
	for _, m := range members {
		racks[m.ID] = m.Rack
		brokersIn[m.Rack]++
	}
	fix := rebalanceFix + ", and `kctl partition rebalance --yes` to apply it"
	if slices.ContainsFunc(members, func(m RegisteredBroker) bool { return !m.isEligible() }) {
		fix = s.adviceForIneligible("accept new replicas") + "; then " + fix
	}
	left := map[string]int{} // by topic: the fewest replicas left after a rack failure, if too few
	r := rackSpread{inRack: map[string]int{}}
	uneven := func(t Topic, p Partition) bool {
		r.measure(p, racks)
		if r.most <= 1 {
			return false
		}
		if r.canImprove(brokersIn) {
			return true
		}
		if n := r.replicas - r.most; len(r.inRack) >= minRedundancy && n < t.MinISR {
			left[t.Name] = min(n, cmp.Or(left[t.Name], n))
		}
		return false
	}
	out, _ := s.topicsWhere(uneven, func(_ Topic, ids []int32) Finding {
		return Finding{
			Severity: Warning, Fix: fix,
			Evidence: "replicas of " + partitionList(ids) + " share a rack, although another rack is available",
		}
	})
	for _, name := range slices.Sorted(maps.Keys(left)) {
		out = append(out, Finding{
			Severity: Warning, Subject: name, Topic: name, Setting: true,
			Evidence: fmt.Sprintf("a rack failure can leave a partition with only %s, and min.insync.replicas=%d "+
				"would then block writes with acks=all", humanize.Count(left[name], "replica"), s.topic(name).MinISR),
			Fix: humanize.Command("kctl config set topic %s min.insync.replicas=%d", name, left[name]),
		})
	}
	return out
}
