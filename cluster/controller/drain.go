package controller

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// DrainBroker prepares a controlled shutdown. The broker transfers each leadership that another ISR
// member can take. It also leaves the ISRs that are large enough without it, so that no producer
// waits for it. stuck lists the partitions that it still leads. If on is false, DrainBroker cancels
// the draining. Error: *metadata.UnknownBrokerError.
func (v View) DrainBroker(id metadata.BrokerID, on bool) (c metadata.DrainBroker, stuck []TopicPartition, err error) {
	b, ok := v.Image.Broker(id)
	if !ok {
		return c, nil, &metadata.UnknownBrokerError{Broker: id}
	}
	c = metadata.DrainBroker{ID: id, Incarnation: b.Incarnation, Draining: on}
	if !on {
		return c, nil, nil
	}
	if v.Image, _, err = v.Image.Apply(v.Image.Index(), c); err != nil {
		return c, nil, err
	}
	v.minISRCache = &minISRCache{}
	for t := range v.Image.Topics() {
		for i := range t.Partitions {
			change, moved, stays := v.drainPartition(t, int32(i), id)
			if moved {
				c.Changes = append(c.Changes, change)
			}
			if stays {
				stuck = append(stuck, TopicPartition{t.Name, int32(i)})
			}
		}
	}
	return c, stuck, nil
}

// drainPartition moves a partition's leadership off a broker, and removes it from the ISR if enough
// working members remain. stays is true if it must keep leading.
func (v View) drainPartition(t *metadata.Topic, partition int32, id metadata.BrokerID) (c metadata.PartitionChange, changed, stays bool) {
	p := &t.Partitions[partition]
	if !slices.Contains(p.ISR, id) || p.Leader != metadata.NoBroker && !v.unfenced(p.Leader) {
		return c, false, false
	}
	rest := *p
	rest.ISR = minus(v.isrWithoutFenced(p), []metadata.BrokerID{id})
	rest.ELR = v.unreachableELR(p)
	c = v.withoutFenced(t, partition)
	if p.Leader == id {
		next, ok := v.successor(&rest, c.MinInsync)
		if !ok || !v.eligible(next) {
			return c, false, true
		}
		c.Leader = next
		if !slices.Contains(rest.ISR, next) {
			c.ISR = []metadata.Member{v.member(next)}
			v.updateELR(&c, p)
		}
	}
	if v.countReplicating(c.Leader, rest.ISR) >= max(1, int(c.MinInsync)) && p.Leader != metadata.NoBroker {
		c.ISR = members(rest.ISR)
		v.updateELR(&c, p)
	}
	return c, c.Leader != p.Leader || !sameMembers(c.ISR, p.ISR), false
}

// ResignReplica removes a replica whose log cannot be served from the ISR, and from the leadership,
// if another replica can take over. Unlike in DrainBroker, the replica also leaves an ISR that is
// then below the minimum, and does not join the ELR.
func (v View) ResignReplica(id metadata.BrokerID, of TopicPartition) (metadata.PartitionChange, bool) {
	t, ok := v.Image.Topic(of.Topic)
	if !ok || of.Partition < 0 || int(of.Partition) >= len(t.Partitions) {
		return metadata.PartitionChange{}, false
	}
	p := &t.Partitions[of.Partition]
	rest := *p
	rest.ISR, rest.ELR = minus(p.ISR, []metadata.BrokerID{id}), minus(p.ELR, []metadata.BrokerID{id})
	if len(rest.ISR)+len(rest.ELR) == 0 || len(rest.ISR)+len(rest.ELR) == len(p.ISR)+len(p.ELR) {
		return metadata.PartitionChange{}, false
	}
	c := v.stateAsChange(t, of.Partition)
	rest.ISR = v.isrWithoutFenced(&rest)
	c.ISR = members(rest.ISR)
	if p.Leader == id || !v.unfenced(p.Leader) {
		c.Leader = metadata.NoBroker
		v.elect(&c, &rest, rest.ISR)
	}
	v.updateELR(&c, &rest)
	return c, true
}

// ReplicaCounts counts the replicas on a broker, and those of them that a reassignment is removing.
func (v View) ReplicaCounts(id metadata.BrokerID) (replicas, moving int) {
	for t := range v.Image.Topics() {
		for i := range t.Partitions {
			if slices.Contains(t.Partitions[i].Replicas, id) {
				replicas++
			}
			if slices.Contains(t.Partitions[i].Removing, id) {
				moving++
			}
		}
	}
	return replicas, moving
}

// DecommissionProgress returns the result of ReplicaCounts, and whether the broker is draining.
func (v View) DecommissionProgress(id metadata.BrokerID) (p kctlmsg.DecommissionProgress) {
	p.Left, p.Reassigning = v.ReplicaCounts(id)
	if b, ok := v.Image.Broker(id); ok {
		p.Draining, p.Incarnation = b.Draining, b.Incarnation.String()
	}
	return p
}

// replicasPerBroker counts replicas by broker.
func (v View) replicasPerBroker() map[metadata.BrokerID]int {
	load := map[metadata.BrokerID]int{}
	for t := range v.Image.Topics() {
		for i := range t.Partitions {
			for _, id := range t.Partitions[i].Replicas {
				load[id]++
			}
		}
	}
	return load
}

// pickSpareBroker picks a broker to add to replicas in place of the broker gone. It prefers one
// that is not impaired, then an unused rack, then the fewest replicas.
func (v View) pickSpareBroker(replicas []metadata.BrokerID, gone metadata.BrokerID, load map[metadata.BrokerID]int) (metadata.BrokerID, bool) {
	racks := map[string]bool{}
	for _, id := range replicas {
		if b, ok := v.Image.Broker(id); ok && id != gone && b.Rack != "" {
			racks[b.Rack] = true
		}
	}
	var best *metadata.Broker
	for _, b := range v.Image.Brokers() {
		if !v.eligible(b.ID) || slices.Contains(replicas, b.ID) || b.ID == gone {
			continue
		}
		better := best == nil || !racks[b.Rack] && racks[best.Rack] ||
			racks[b.Rack] == racks[best.Rack] && load[b.ID] < load[best.ID]
		if best != nil && v.unimpaired(b.ID) != v.unimpaired(best.ID) {
			better = v.unimpaired(b.ID)
		}
		if better {
			best = b
		}
	}
	if best == nil {
		return metadata.NoBroker, false
	}
	return best.ID, true
}
