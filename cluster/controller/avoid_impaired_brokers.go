package controller

import (
	"slices"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
)

// unimpaired reports whether the cluster has no reason to avoid a broker.
func (v View) unimpaired(id metadata.BrokerID) bool { return !v.Impaired.AvoidsBroker(id) }

// fitness scores a replica as a leader. Scores are compared element by element:
//
//  1. Whether it can become the leader and append.
//  2. How many members of the ISR and ELR can replicate from it, up to min.insync.replicas.
//  3. How many of all replicas can replicate from it, up to that minimum or two, whichever is
//     higher.
//  4. Whether it is unimpaired.
//  5. How many of the replicas that a reassignment adds can replicate from it.
//
// The counts are capped, because a leader that reaches enough followers should stay.
type fitness [5]int

func (f fitness) exceeds(o fitness) bool { return slices.Compare(f[:], o[:]) > 0 }

func (v View) fitnessOf(p *metadata.Partition, id metadata.BrokerID, minISR int32) fitness {
	if v.Impaired.AllHealthy() || !v.Impaired.CanAppend(id) {
		return fitness{}
	}
	inSync, all, well := v.countReplicating(id, p.ISR)+v.countReplicating(id, p.ELR), v.countReplicating(id, p.Replicas), 0
	if v.unimpaired(id) {
		well = 1
	}
	return fitness{1, min(inSync, int(minISR)), min(all, max(2, int(minISR))), well, v.countReplicating(id, p.Adding)}
}

// countReplicating counts how many of the given replicas would receive a leader's records,
// including the leader itself.
func (v View) countReplicating(leader metadata.BrokerID, replicas []metadata.BrokerID) int {
	return countFunc(replicas, func(r metadata.BrokerID) bool { return v.unfenced(r) && v.Impaired.CanReplicate(leader, r) })
}

// fittest returns the first candidate with the highest fitness, or id if none is fitter than id.
// Leadership only ever moves to a strictly fitter replica, so it cannot oscillate.
func (v View) fittest(p *metadata.Partition, id metadata.BrokerID, candidates []metadata.BrokerID, minISR int32,
) metadata.BrokerID {
	best := v.fitnessOf(p, id, minISR)
	for _, c := range candidates {
		if f := v.fitnessOf(p, c, minISR); f.exceeds(best) && v.eligible(c) {
			id, best = c, f
		}
	}
	return id
}

// successor is like Image.NextLeader, but prefers a fitter replica from the same list (the ISR or
// the ELR).
func (v View) successor(p *metadata.Partition, minISR int32) (metadata.BrokerID, bool) {
	id, ok := v.Image.NextLeader(p)
	switch {
	case !ok:
		return id, false
	case slices.Contains(p.ISR, id):
		return v.fittest(p, id, p.ISR, minISR), true
	}
	return v.fittest(p, id, p.ELR, minISR), true
}

// unreachableELR returns the ELR members that cannot rejoin the ISR under the current leader,
// because the leader is disconnected from them or from the controller. Only these ELR members may
// replace a live leader: every ELR member is missing the leader's records with acks=1, and the
// others can still replicate them.
func (v View) unreachableELR(p *metadata.Partition) []metadata.BrokerID {
	s := &v.Impaired
	return slices.DeleteFunc(slices.Clone(p.ELR), func(id metadata.BrokerID) bool {
		return !s.Disconnected(p.Leader, id) && !s.Disconnected(p.Leader, s.Controller)
	})
}

// AvoidImpairedBrokers gives each partition its fittest leader, and removes from its ISR the
// followers that impairment.State.ExcludesFromISR selects. If no replica can write, the leader
// stays and serves reads.
func (v View) AvoidImpairedBrokers() []metadata.PartitionChange {
	return v.avoidImpairedIn(func(*metadata.Topic) bool { return true })
}

// AvoidImpairedBrokersSince is AvoidImpairedBrokers for a caller that has an earlier view in which
// nothing had to change, or the zero View. It skips the topics for which no input of the decision
// differs.
func (v View) AvoidImpairedBrokersSince(settled View) []metadata.PartitionChange {
	if settled.Image == nil || !slices.Equal(v.Image.Brokers(), settled.Image.Brokers()) ||
		!v.Impaired.SameImpairments(&settled.Impaired) || v.Impaired.Controller != settled.Impaired.Controller ||
		v.configuredMinISR("") != settled.configuredMinISR("") {
		return v.AvoidImpairedBrokers()
	}
	return v.avoidImpairedIn(func(t *metadata.Topic) bool {
		before, _ := settled.Image.TopicByID(t.ID)
		r := metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name}
		return t != before || v.Image.ConfigVersion(r) != settled.Image.ConfigVersion(r)
	})
}

func (v View) avoidImpairedIn(selected func(*metadata.Topic) bool) (out []metadata.PartitionChange) {
	if v.Impaired.AllHealthy() {
		return nil
	}
	v.minISRCache, v.isrLists = &minISRCache{}, &isrListCache{}
	for t := range v.Image.Topics() {
		if !selected(t) {
			continue
		}
		for i := range t.Partitions {
			if !v.Impaired.AffectsReplicas(t.Partitions[i].Replicas) {
				continue
			}
			if c, ok := v.avoidImpaired(t, int32(i)); ok {
				out = append(out, c)
			}
		}
	}
	return out
}

func (v View) avoidImpaired(t *metadata.Topic, partition int32) (metadata.PartitionChange, bool) {
	p := &t.Partitions[partition]
	if !v.unfenced(p.Leader) || len(p.Replicas) == 1 {
		return metadata.PartitionChange{}, false
	}
	c, isr := v.stateAsChange(t, partition), v.isrWithoutFenced(p)
	c.Leader = v.fittest(p, p.Leader, slices.Concat(isr, v.unreachableELR(p)), c.MinInsync)
	switch {
	case !slices.Contains(isr, c.Leader):
		c.ISR = []metadata.Member{v.member(c.Leader)}
	case c.Leader != p.Leader && !v.Impaired.CanAppend(p.Leader) && len(isr) > int(c.MinInsync):
		c.ISR = v.withoutExcluded(&c, minus(isr, []metadata.BrokerID{p.Leader}))
	default:
		c.ISR = v.withoutExcluded(&c, isr)
	}
	v.updateELR(&c, p)
	return c, c.Leader != p.Leader || !sameMembers(c.ISR, p.ISR)
}

// withoutExcluded removes the excluded followers from an ISR one by one, so that each decision
// counts only the remaining members.
func (v View) withoutExcluded(c *metadata.PartitionChange, isr []metadata.BrokerID) []metadata.Member {
	left := make([]impairment.Replica, len(isr))
	for i, id := range isr {
		b, _ := v.Image.Broker(id)
		left[i] = impairment.Replica{ID: id, Rack: b.Rack, Leaving: b.Draining, Adding: slices.Contains(c.Adding, id)}
	}
	for i := 0; i < len(left); {
		if v.Impaired.ExcludesFromISR(c.Leader, left[i], left, int(c.MinInsync)) {
			left, isr = slices.Delete(left, i, i+1), slices.Delete(isr, i, i+1)
		} else {
			i++
		}
	}
	return v.isrLists.members(isr)
}

// wouldKeepLeadership reports whether AvoidImpairedBrokers would leave a partition unchanged if the
// given broker became its leader.
func (v View) wouldKeepLeadership(t *metadata.Topic, p *metadata.Partition, id metadata.BrokerID) bool {
	badLink := func(o metadata.BrokerID) bool { return v.Impaired.AvoidsLink(id, o) }
	return v.unimpaired(id) && !slices.ContainsFunc(p.ISR, badLink) &&
		v.fittest(p, id, p.ISR, int32(MinISR(v, t.Name, p))) == id
}
