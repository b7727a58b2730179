package controller

import (
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Handover asks a partition's leader to prepare for a planned change of leader. See
// replication.HandoverWait.
type Handover struct {
	TopicID   uuid.UUID
	Partition int32
	// LeaderEpoch and PartitionEpoch are the precondition of the change.
	LeaderEpoch    metadata.LeaderEpoch
	PartitionEpoch metadata.PartitionEpoch
	Successor      metadata.BrokerID
}

// HandoverOf returns the handover that precedes a change, if that change needs one.
func HandoverOf(c metadata.PartitionChange) Handover {
	return Handover{
		TopicID: c.TopicID, Partition: c.Partition, LeaderEpoch: c.LeaderEpoch, PartitionEpoch: c.PartitionEpoch,
		Successor: c.Leader,
	}
}

// HandoverError means that an optional leader change was not made, because it could have lost
// records that were produced with acks=1.
type HandoverError struct {
	Leader, Successor metadata.BrokerID
	Unconfirmed       bool // the leader did not report which successors have caught up
}

func (e *HandoverError) Error() string {
	reason := fmt.Sprintf("Broker %d has not caught up with the leader, broker %d", e.Successor, e.Leader)
	if e.Unconfirmed {
		reason = fmt.Sprintf("The leader, broker %d, did not confirm that broker %d has caught up", e.Leader,
			e.Successor)
	}
	return reason + ", so a leader change could lose records that were produced with acks=1. Try again later."
}

// Handovers returns the handovers that should precede the commands, grouped by the current leader.
func (v View) Handovers(cmds []metadata.Command) map[metadata.BrokerID][]Handover {
	byLeader := map[metadata.BrokerID][]Handover{}
	for _, cmd := range cmds {
		var changes []metadata.PartitionChange
		switch cmd := cmd.(type) {
		case metadata.AlterPartitions:
			changes = cmd.Changes
		case metadata.DrainBroker:
			changes = cmd.Changes
		}
		for _, c := range changes {
			if p, ok := v.replacesLeader(c); ok {
				byLeader[p.Leader] = append(byLeader[p.Leader], HandoverOf(c))
			}
		}
	}
	return byLeader
}

// NeedsHandover reports whether a repair replaces a live leader with one of its in-sync followers.
// A repair that also removes a fenced broker from the ISR is part of a failover, and must not wait.
func (v View) NeedsHandover(c metadata.PartitionChange) bool {
	p, ok := v.replacesLeader(c)
	return ok && !slices.ContainsFunc(p.ISR, func(id metadata.BrokerID) bool { return !v.unfenced(id) })
}

// replacesLeader reports whether a change replaces a live leader with one of its in-sync followers,
// and returns the partition's current state.
func (v View) replacesLeader(c metadata.PartitionChange) (*metadata.Partition, bool) {
	t, ok := v.Image.TopicByID(c.TopicID)
	if !ok || int(c.Partition) >= len(t.Partitions) {
		return nil, false
	}
	p := &t.Partitions[c.Partition]
	return p, v.unfenced(p.Leader) && c.Leader != p.Leader && slices.Contains(p.ISR, c.Leader)
}
