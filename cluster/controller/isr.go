package controller

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// ISRChange is a leader's request for a new ISR, with the leader epoch and partition epoch on which
// the request is based (AlterPartition, KIP-497).
type ISRChange struct {
	TopicID        uuid.UUID
	Partition      int32
	LeaderEpoch    metadata.LeaderEpoch
	PartitionEpoch metadata.PartitionEpoch
	ISR            []metadata.Member
	// Successor, if set, is the member of ISR that becomes the leader. A leader that omits itself
	// from ISR is missing committed records, and does not join the ELR. A successor that was in
	// neither the ISR nor the ELR becomes the only ISR member, and its log needs
	// incomplete.CauseElectedOutOfSync.
	Successor *metadata.Member
	// LossReported indicates that the leader has already reported any records that the successor
	// may be missing, so the successor's log needs no mark.
	LossReported bool
}

// ChangeISR returns the command for an ISR change. Replicas that leave join the ELR if the new ISR is below min.insync.replicas
// (KIP-966). A large enough ISR empties the ELR; proposing an unchanged ISR does that after the minimum was lowered. New members
// are checked only when the command is applied.
//
// Errors: *metadata.UnknownTopicIDError, *metadata.StalePartitionError.
func (v View) ChangeISR(self metadata.Member, c ISRChange) (metadata.AlterPartitions, error) {
	t, ok := v.Image.TopicByID(c.TopicID)
	if !ok || c.Partition < 0 || int(c.Partition) >= len(t.Partitions) {
		return metadata.AlterPartitions{}, &metadata.UnknownTopicIDError{ID: c.TopicID}
	}
	p := &t.Partitions[c.Partition]
	if p.LeaderEpoch != c.LeaderEpoch || p.PartitionEpoch != c.PartitionEpoch || p.Leader != self.Broker {
		return metadata.AlterPartitions{}, &metadata.StalePartitionError{
			Topic: t.Name, Partition: c.Partition, Want: c.PartitionEpoch, Have: p.PartitionEpoch,
			WantEpoch: c.LeaderEpoch, HasEpoch: p.LeaderEpoch,
		}
	}
	change := v.stateAsChange(t, c.Partition)
	change.ISR = c.ISR
	v.updateELR(&change, p)
	if c.Successor != nil {
		change.Leader, change.ELR = c.Successor.Broker, minus(change.ELR, []metadata.BrokerID{self.Broker})
		if !slices.Contains(p.ISR, change.Leader) && !slices.Contains(p.ELR, change.Leader) {
			change = v.electAsSoleISR(t, c.Partition, *c.Successor)
		}
	}
	return metadata.AlterPartitions{
		Broker: self.Broker, Incarnation: self.Incarnation, Changes: []metadata.PartitionChange{change},
	}, nil
}

// LeaveISR removes a follower that cannot write to its disk from each ISR that has
// min.insync.replicas members without it. The follower stays in the smaller ISRs: its log is
// intact, and nothing could be committed without it anyway.
func (v View) LeaveISR(id metadata.BrokerID, of []TopicPartition) (changes []metadata.PartitionChange) {
	for _, p := range of {
		if c, ok := v.ResignReplica(id, p); ok && len(c.ISR) >= int(c.MinInsync) {
			changes = append(changes, c)
		}
	}
	return changes
}

// TakeOverLeadership makes a member of a partition's ISR or ELR the leader. It replaces the leader
// of the given epoch, which is missing records and therefore ends up in neither the ISR nor the
// ELR.
func (v View) TakeOverLeadership(id metadata.BrokerID, of TopicPartition, epoch metadata.LeaderEpoch,
) (metadata.PartitionChange, bool) {
	t, ok := v.Image.Topic(of.Topic)
	if !ok || int(of.Partition) >= len(t.Partitions) || !v.unfenced(id) {
		return metadata.PartitionChange{}, false
	}
	rest := t.Partitions[of.Partition]
	rest.ISR = minus(rest.ISR, []metadata.BrokerID{rest.Leader})
	c := v.stateAsChange(t, of.Partition)
	c.Leader, c.ISR = id, members(v.isrWithoutFenced(&rest))
	if slices.Contains(rest.ELR, id) {
		c.ISR = []metadata.Member{v.member(id)}
	}
	v.updateELR(&c, &rest)
	return c, rest.LeaderEpoch == epoch && (slices.Contains(rest.ISR, id) || slices.Contains(rest.ELR, id))
}

// stateAsChange returns the partition's current state as a change, for the caller to edit.
func (v View) stateAsChange(t *metadata.Topic, partition int32) metadata.PartitionChange {
	p := &t.Partitions[partition]
	return metadata.PartitionChange{
		TopicID: t.ID, Partition: partition, LeaderEpoch: p.LeaderEpoch, PartitionEpoch: p.PartitionEpoch,
		Leader: p.Leader, ISR: v.isrLists.members(p.ISR), ELR: p.ELR, Replicas: p.Replicas,
		Adding: p.Adding, Removing: p.Removing, MinInsync: int32(MinISR(v, t.Name, p)),
	}
}

// withoutFenced returns the change that only removes fenced brokers from the ISR.
func (v View) withoutFenced(t *metadata.Topic, partition int32) metadata.PartitionChange {
	p := &t.Partitions[partition]
	c := v.stateAsChange(t, partition)
	c.ISR = members(v.isrWithoutFenced(p))
	v.updateELR(&c, p)
	return c
}

// members converts broker ids to Members without an incarnation, which is allowed for brokers that
// are already in the ISR.
func members(ids []metadata.BrokerID) []metadata.Member {
	out := make([]metadata.Member, len(ids))
	for i, id := range ids {
		out[i].Broker = id
	}
	return out
}

// isrListCache caches recent ISR lists, so that the many changes of one command share the few
// distinct ones.
type isrListCache [][]metadata.Member

func (s *isrListCache) members(ids []metadata.BrokerID) []metadata.Member {
	const remembered = 16
	if s == nil {
		return members(ids)
	}
	for _, list := range *s {
		if sameMembers(list, ids) {
			return list
		}
	}
	list := members(ids)
	*s = append((*s)[:len(*s)%remembered], list)
	return list
}

// updateELR sets the eligible leader replicas (KIP-966) of the change c to match its new ISR.
func (v View) updateELR(c *metadata.PartitionChange, p *metadata.Partition) {
	if len(c.ISR) >= int(c.MinInsync) {
		c.ELR = nil
		return
	}
	c.ELR = nil
	for _, id := range c.Replicas {
		in := slices.ContainsFunc(c.ISR, func(m metadata.Member) bool { return m.Broker == id })
		if !in && (slices.Contains(p.ISR, id) || slices.Contains(p.ELR, id)) {
			c.ELR = append(c.ELR, id)
		}
	}
}
