package controller

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// A reassignment needs a leader to replicate from, and a spare broker to replicate to. For a
// replica on a dead broker, either may be missing, and a decommission that waited for the
// reassignment would never finish. Such a replica is called stranded. Only an operator can abandon
// it, and only for the partitions that were listed to them. Abandoning a replica means one of three
// things:
//
//   - If the partition has a leader, it continues with one replica fewer.
//   - If it can wait for another broker that has all its committed records, it keeps waiting, with
//     an empty replica in place of the stranded one.
//   - Otherwise records may be lost, and the partition gets a leader by an unclean election.

// StrandedReplica is a replica on a dead broker that no reassignment can replace, because its
// partition has no leader or there is no spare broker.
type StrandedReplica struct {
	TopicPartition
	// Lost indicates that no other replica is known to have all committed records.
	Lost bool
}

// StrandedReplicas lists the replicas on a dead broker that no reassignment can replace. The list is empty
// for a live broker.
func (v View) StrandedReplicas(id metadata.BrokerID) (all []StrandedReplica) {
	if v.unfenced(id) {
		return nil
	}
	for t := range v.Image.Topics() {
		for i := range t.Partitions {
			p, of := &t.Partitions[i], TopicPartition{t.Name, int32(i)}
			switch {
			case !slices.Contains(p.Replicas, id):
			case p.Leader == metadata.NoBroker:
				all = append(all, StrandedReplica{of, !v.waitsForOtherReplica(t, p, id)})
			case !slices.Contains(p.Removing, id):
				if _, ok := v.pickSpareBroker(minus(p.Replicas, p.Removing), id, nil); !ok {
					all = append(all, StrandedReplica{TopicPartition: of})
				}
			}
		}
	}
	return all
}

// waitsForOtherReplica reports whether a leaderless partition would wait for a registered broker,
// other than id, that has all committed records. It would not wait if unclean elections are
// enabled, because an empty new replica would then become the leader immediately.
func (v View) waitsForOtherReplica(t *metadata.Topic, p *metadata.Partition, id metadata.BrokerID) bool {
	complete := slices.ContainsFunc(slices.Concat(p.ISR, p.ELR), func(other metadata.BrokerID) bool {
		_, registered := v.Image.Broker(other)
		return registered && other != id
	})
	return complete && !p.Unverified && !v.allowsUncleanElection(t.Name)
}

// replaceStrandedReplica removes a broker's replica from a leaderless partition, and adds a replica
// on a spare broker if there is one.
func (v View) replaceStrandedReplica(t *metadata.Topic, index int32, id metadata.BrokerID,
	load map[metadata.BrokerID]int,
) (metadata.PartitionChange, error) {
	p, gone := &t.Partitions[index], []metadata.BrokerID{id}
	c := v.stateAsChange(t, index)
	c.Replicas, c.Adding, c.Removing = minus(p.Replicas, gone), minus(p.Adding, gone), minus(p.Removing, gone)
	if !slices.Contains(p.Removing, id) {
		c.Replicas = v.addSpareReplicas(c.Replicas, len(p.Replicas), load)
	}
	v.setMinISR(&c, t.Name)
	err := v.dropFormerReplicas(&c, p)
	return c, err
}

// addSpareReplicas adds spare brokers to the replica list until it has n members or no spare broker
// is left. It adds the new replicas to the counts in the map load.
func (v View) addSpareReplicas(replicas []metadata.BrokerID, n int, load map[metadata.BrokerID]int,
) []metadata.BrokerID {
	for len(replicas) < n {
		next, ok := v.pickSpareBroker(replicas, metadata.NoBroker, load)
		if !ok {
			break
		}
		load[next]++
		replicas = append(replicas, next)
	}
	return replicas
}

// AbandonReplicas returns the changes that abandon those stranded replicas of a broker which the
// operator has confirmed. It skips replicas that are no longer stranded, and those whose Lost flag
// has changed since the confirmation. ends are the log ends of the live replicas. Error:
// *AssignmentError.
func (v View) AbandonReplicas(id metadata.BrokerID, agreed []StrandedReplica, ends map[TopicPartition][]LogEnd,
) (changes []metadata.PartitionChange, err error) {
	now, load := map[StrandedReplica]bool{}, v.replicasPerBroker()
	for _, s := range v.StrandedReplicas(id) {
		now[s] = true
	}
	for _, s := range agreed {
		if !now[s] {
			continue
		}
		t, _ := v.Image.Topic(s.Topic)
		index := s.TopicPartition.Partition
		var c metadata.PartitionChange
		switch p := &t.Partitions[index]; {
		case s.Lost:
			c, err = v.electAfterLoss(t, index, ends[s.TopicPartition], load)
		case p.Leader == metadata.NoBroker:
			c, err = v.replaceStrandedReplica(t, index, id, load)
		default:
			rest := slices.DeleteFunc(TargetReplicas(p), func(other int32) bool { return other == int32(id) })
			r := NewReassignment(s.Topic, index, rest)
			r.abandonsReplica = true
			c, err = v.Reassign(r)
		}
		if err != nil {
			return nil, badAssignment("Cannot abandon the replica of partition %s-%d: %v", s.Topic, index, err)
		}
		changes = append(changes, c)
	}
	return changes, nil
}

// electAfterLoss elects the live replica with the longest log, or else a new and empty one. A
// leader that is missing archived records fetches them from the object store before it serves
// clients.
//
// All replicas that are down are replaced. One that returned as a follower would truncate what may
// be the last copy of the lost records, whereas a log that is no longer assigned is kept as a stray
// log.
func (v View) electAfterLoss(t *metadata.Topic, index int32, ends []LogEnd, load map[metadata.BrokerID]int,
) (c metadata.PartitionChange, err error) {
	p := &t.Partitions[index]
	target := minus(p.Replicas, p.Removing)
	var replicas []metadata.BrokerID
	if slices.ContainsFunc(p.Replicas, v.unfenced) {
		if c, err = v.ElectLongestLog(TopicPartition{t.Name, index}, ends); err != nil {
			return c, err
		}
		replicas = append(replicas, c.Leader)
	}
	for _, id := range target {
		if v.unfenced(id) && !slices.Contains(replicas, id) && len(replicas) < len(target) {
			replicas = append(replicas, id)
		}
	}
	if replicas = v.addSpareReplicas(replicas, len(target), load); len(replicas) == 0 {
		return c, &NoEligibleLeaderError{}
	}
	c = v.stateAsChange(t, index)
	c.Kind, c.Leader, c.ISR = metadata.ElectionUnclean, replicas[0], []metadata.Member{v.member(replicas[0])}
	c.Replicas, c.ELR, c.Adding, c.Removing = replicas, nil, nil, nil
	v.setMinISR(&c, t.Name)
	return c, nil
}

// ArchivedEnd returns the offset up to which a new leader of the partition can get records from the
// object store, or 0.
func (v View) ArchivedEnd(t *metadata.Topic, partition int32) int64 {
	if !IsTiered(v, t.Name) && v.topicSetting(t.Name, "karst.backup") != "true" {
		return 0
	}
	return metadata.ArchivesOf(v.Image).Pointer(t.ID, partition).End
}
