package controller

import (
	"errors"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// ElectLeader elects the preferred replica. With unclean, it elects any unfenced replica of a leaderless partition. Errors:
// *metadata.UnknownTopicError, *ElectionNotNeededError, *PreferredLeaderError, *NoEligibleLeaderError.
func (v View) ElectLeader(of TopicPartition, unclean bool) (metadata.PartitionChange, error) {
	t, ok := v.Image.Topic(of.Topic)
	if !ok || of.Partition < 0 || int(of.Partition) >= len(t.Partitions) {
		return metadata.PartitionChange{}, &metadata.UnknownTopicError{Name: of.Topic}
	}
	p := &t.Partitions[of.Partition]
	c := v.withoutFenced(t, of.Partition)
	if !unclean {
		c.Leader = p.Replicas[0]
		switch {
		case p.Leader == c.Leader:
			return c, &ElectionNotNeededError{}
		case !v.canBePreferredLeader(t, p, c.Leader):
			return c, &PreferredLeaderError{c.Leader}
		}
		return c, nil
	}
	if p.Leader != metadata.NoBroker {
		return c, &ElectionNotNeededError{}
	}
	v.elect(&c, p, v.isrWithoutFenced(p))
	if c.Leader == metadata.NoBroker && !v.electUnclean(&c, p) {
		return c, &NoEligibleLeaderError{}
	}
	if c.Kind == metadata.ElectionClean {
		v.updateELR(&c, p)
	}
	return c, nil
}

// ElectLongestLog is an unclean ElectLeader for a caller that knows the replicas' log ends. It
// elects the best log that can be served (see BestElectionCandidate), so that as few records as
// possible are lost. It also replaces a leader that cannot serve its log and is the only member of
// the ISR and ELR. If no replica has reported its log end, the order of the replicas decides.
func (v View) ElectLongestLog(of TopicPartition, ends []LogEnd) (metadata.PartitionChange, error) {
	c, err := v.ElectLeader(of, true)
	leader := v.reportedLogEnd(c.Leader, ends)
	stuck := errors.As(err, new(*ElectionNotNeededError)) && leader != nil && leader.Unservable &&
		len(c.ISR)+len(c.ELR) == 1
	if !stuck && (err != nil || c.Kind != metadata.ElectionUnclean || len(ends) == 0) {
		return c, err
	}
	t, _ := v.Image.Topic(of.Topic)
	best := BestElectionCandidate(v.newCandidateLogs(&t.Partitions[of.Partition], ends).all())
	if best == nil {
		return c, &NoEligibleLeaderError{}
	}
	return v.electAsSoleISR(t, of.Partition, best.Replica), nil
}

func (v View) canBePreferredLeader(t *metadata.Topic, p *metadata.Partition, id metadata.BrokerID) bool {
	return slices.Contains(p.ISR, id) && v.eligible(id) && !p.Unverified && v.wouldKeepLeadership(t, p, id)
}

// ElectPreferredLeaders returns at most limit changes that make the first replica the leader again
// where it is in sync (auto.leader.rebalance.enable). settled reports whether a broker has been up
// long enough.
func (v View) ElectPreferredLeaders(limit int, settled func(metadata.BrokerID) bool) []metadata.PartitionChange {
	var out []metadata.PartitionChange
	v.minISRCache = &minISRCache{}
	for t := range v.Image.Topics() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			first := p.Replicas[0]
			if p.Leader == first || p.Leader == metadata.NoBroker || !v.canBePreferredLeader(t, p, first) || !settled(first) {
				continue
			}
			if len(out) == limit {
				return out
			}
			c := v.withoutFenced(t, int32(i))
			c.Leader = first
			out = append(out, c)
		}
	}
	return out
}

// RaiseReplicationFactor gives an internal topic more replicas as brokers join, up to the given
// factor. It changes at most limit partitions per call.
func (v View) RaiseReplicationFactor(topic string, factor, limit int) []metadata.PartitionChange {
	t, ok := v.Image.Topic(topic)
	if !ok {
		return nil
	}
	brokers := 0
	for _, b := range v.Image.Brokers() {
		if v.eligible(b.ID) {
			brokers++
		}
	}
	factor = min(factor, brokers)
	var out []metadata.PartitionChange
	var load map[metadata.BrokerID]int
	for i := range t.Partitions {
		p := &t.Partitions[i]
		if len(p.Replicas) >= factor || IsReassigning(p) || len(out) == limit || p.Leader == metadata.NoBroker {
			continue
		}
		if load == nil {
			load = v.replicasPerBroker()
		}
		target := v.addSpareReplicas(slices.Clone(p.Replicas), factor, load)
		c, err := v.Reassign(Reassignment{TopicPartition: TopicPartition{topic, int32(i)}, Replicas: target})
		if err == nil {
			out = append(out, c)
		}
	}
	return out
}
