package controller

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// Reassignment is a request to move a partition to other replicas (KIP-455).
type Reassignment struct {
	TopicPartition
	// Replicas is the target, with the preferred leader first. nil cancels the running
	// reassignment.
	Replicas []metadata.BrokerID
	// KeepFactor rejects a target that would change the replication factor.
	KeepFactor bool
	// StartOnly leaves the completion to RepairTopic, even if no new replica has to catch up.
	StartOnly bool

	abandonsReplica bool // the removed replica is lost, so the minimum replication factor does not apply
}

// Reassign starts, replaces or cancels a reassignment. New replicas are added to the old ones,
// which are removed when the new ones are in the ISR (see finishReassignment). A target that only
// reorders the replicas completes immediately. Errors: *metadata.UnknownTopicError,
// *AssignmentError, *ReplicationFactorError, *NoReassignmentError, *PolicyError.
func (v View) Reassign(r Reassignment) (metadata.PartitionChange, error) {
	t, ok := v.Image.Topic(r.Topic)
	if !ok || r.TopicPartition.Partition < 0 || int(r.TopicPartition.Partition) >= len(t.Partitions) {
		return metadata.PartitionChange{}, &metadata.UnknownTopicError{Name: r.Topic}
	}
	p := &t.Partitions[r.TopicPartition.Partition]
	running := len(p.Adding)+len(p.Removing) > 0
	old := slices.DeleteFunc(slices.Clone(p.Replicas), func(id metadata.BrokerID) bool { return slices.Contains(p.Adding, id) })
	target := r.Replicas
	if target == nil {
		if !running {
			return metadata.PartitionChange{}, &NoReassignmentError{}
		}
		target = old
	} else if err := v.checkTarget(r, len(old)); err != nil {
		return metadata.PartitionChange{}, err
	}
	if len(target) < len(old) && !r.abandonsReplica {
		from := min(len(old), len(p.Replicas)-len(p.Removing)) // a running reassignment can be repeated
		if err := CheckReplicationFactorReduction(t.Name, from, len(target), v.MinReplicationFactor(t.Name)); err != nil {
			return metadata.PartitionChange{}, err
		}
	}
	c := v.stateAsChange(t, r.TopicPartition.Partition)
	c.Adding, c.Removing = minus(target, old), minus(old, target)
	c.Replicas = append(slices.Clone(target), c.Removing...)
	c.NewEpoch = r.Replicas == nil
	v.setMinISR(&c, t.Name)
	if err := v.dropFormerReplicas(&c, p); err != nil {
		return metadata.PartitionChange{}, err
	}
	if done, ok := v.withReassignmentDone(c, t, p); ok && !r.StartOnly {
		c = done
	}
	return c, nil
}

func (v View) checkTarget(r Reassignment, size int) error {
	if len(r.Replicas) == 0 {
		return badAssignment("The manual partition assignment includes an empty replica list.")
	}
	for i, id := range r.Replicas {
		if slices.Contains(r.Replicas[:i], id) {
			return badAssignment("The manual partition assignment includes the broker %d more than once.", id)
		}
		if _, ok := v.Image.Broker(id); !ok {
			return badAssignment("The manual partition assignment includes broker %d, but no such broker is registered.", id)
		}
	}
	if r.KeepFactor && len(r.Replicas) != size {
		return &ReplicationFactorError{"The reassignment would change the replication factor, which the request does " +
			"not allow."}
	}
	return nil
}

// dropFormerReplicas removes former replicas from ISR and ELR, and elects another leader if
// necessary.
func (v View) dropFormerReplicas(c *metadata.PartitionChange, p *metadata.Partition) error {
	var isr []metadata.BrokerID
	for _, id := range p.ISR {
		if slices.Contains(c.Replicas, id) {
			isr = append(isr, id)
		}
	}
	after := *p
	after.Replicas, after.ISR = c.Replicas, isr
	after.ELR = slices.DeleteFunc(slices.Clone(p.ELR), func(id metadata.BrokerID) bool { return !slices.Contains(c.Replicas, id) })
	if len(after.ISR)+len(after.ELR) == 0 {
		return badAssignment("None of the remaining replicas would be in sync.")
	}
	isr = v.isrWithoutFenced(&after)
	c.ISR = members(isr)
	if !slices.Contains(isr, p.Leader) || !v.unfenced(p.Leader) {
		c.Leader = metadata.NoBroker
		v.elect(c, &after, isr)
	}
	v.updateELR(c, &after)
	return nil
}

// finishReassignment returns the change that finishes a partition's reassignment, if it can be
// finished now; see withReassignmentDone.
func (v View) finishReassignment(t *metadata.Topic, partition int32) (metadata.PartitionChange, bool) {
	p := &t.Partitions[partition]
	if len(p.Adding)+len(p.Removing) == 0 || p.Leader == metadata.NoBroker {
		return metadata.PartitionChange{}, false
	}
	return v.withReassignmentDone(v.stateAsChange(t, partition), t, p)
}

// withReassignmentDone returns c with its reassignment finished: Removing is dropped and the leader
// epoch is bumped. This requires that all added replicas are in the ISR, and that the remaining ISR
// is large enough for the high watermark to move.
func (v View) withReassignmentDone(c metadata.PartitionChange, t *metadata.Topic, p *metadata.Partition) (metadata.PartitionChange, bool) {
	if len(c.Adding)+len(c.Removing) == 0 {
		return c, true
	}
	inISR := func(id metadata.BrokerID) bool {
		return slices.ContainsFunc(c.ISR, func(m metadata.Member) bool { return m.Broker == id })
	}
	if slices.ContainsFunc(c.Adding, func(id metadata.BrokerID) bool { return !inISR(id) || !v.unfenced(id) }) {
		return c, false
	}
	done := c
	done.Replicas = minus(c.Replicas, c.Removing)
	done.Adding, done.Removing, done.NewEpoch = nil, nil, true
	v.setMinISR(&done, t.Name)
	if err := v.dropFormerReplicas(&done, p); err != nil || done.Leader == metadata.NoBroker || len(done.ISR) < int(done.MinInsync) {
		return c, false
	}
	return done, true
}

// minus returns the members of a that are not in b, in the order of a.
func minus(a, b []metadata.BrokerID) []metadata.BrokerID {
	var out []metadata.BrokerID
	for _, id := range a {
		if !slices.Contains(b, id) {
			out = append(out, id)
		}
	}
	return out
}

// IsReassigning reports whether a partition is being reassigned.
func IsReassigning(p *metadata.Partition) bool { return len(p.Adding)+len(p.Removing) > 0 }
