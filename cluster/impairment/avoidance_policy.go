package impairment

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// BlocksWrites reports whether the cause is a full or stalled disk. The broker knows that for
// certain, so it takes effect immediately, at every cluster level, and for any number of brokers.
func (c Cause) BlocksWrites() bool { return c == CauseMetadataUnwritable || c == CauseLogDirUnwritable }

// avoided returns the impairment of a broker if the cluster acts on it, and otherwise zero.
func (s *State) avoided(id metadata.BrokerID) Broker {
	if b, _ := s.Broker(id); !s.ReportOnly || b.Cause.BlocksWrites() {
		return b
	}
	return Broker{}
}

// AvoidsBroker reports whether a broker should get no work that another broker can do.
func (s *State) AvoidsBroker(id metadata.BrokerID) bool { return s.avoided(id).Cause != "" }

// AvoidsLink reports whether replication should avoid the link between two brokers.
func (s *State) AvoidsLink(a, b metadata.BrokerID) bool {
	_, bad := s.Link(a, b)
	return bad && !s.ReportOnly
}

// AffectsReplicas reports whether the state matters to a partition: one of its replicas is avoided
// or is disconnected from the controller, or a link between two of them is avoided.
func (s *State) AffectsReplicas(replicas []metadata.BrokerID) bool {
	for i, id := range replicas {
		badLink := func(o metadata.BrokerID) bool { return s.AvoidsLink(id, o) }
		if s.AvoidsBroker(id) || !s.followsMetadata(id) || slices.ContainsFunc(replicas[:i], badLink) {
			return true
		}
	}
	return false
}

// followsMetadata reports whether a broker learns of new topics, leaders and epochs. A controller
// that is itself unreachable is about to be replaced, so its broken links imply nothing about the
// other brokers.
func (s *State) followsMetadata(id metadata.BrokerID) bool {
	if b := s.avoided(id); b.Cause == CauseMetadataUnwritable || b.Cause == CauseMetadataBehind && !b.Recovering {
		return false
	}
	c := s.avoided(s.Controller)
	return s.ReportOnly || !s.Disconnected(id, s.Controller) || c.Cause == CauseUnreachable && !c.Recovering
}

// CanAppend reports whether a broker can become a leader or follower and append records, however
// slowly.
func (s *State) CanAppend(id metadata.BrokerID) bool {
	return s.followsMetadata(id) && !s.avoided(id).Cause.BlocksWrites()
}

// CanReplicate reports whether a follower can fetch and append a leader's records, however slowly.
func (s *State) CanReplicate(leader, follower metadata.BrokerID) bool {
	return s.CanAppend(follower) && !s.blocks(leader, follower)
}

// blocks reports whether a follower holds up all writes, and cannot leave the ISR on its own. A
// follower with a full log directory does leave on its own, but only the partitions in which a
// write has failed.
func (s *State) blocks(leader, follower metadata.BrokerID) bool {
	return !s.followsMetadata(follower) || !s.ReportOnly && s.Disconnected(leader, follower)
}

// Replica is a broker that has a replica of a partition.
type Replica struct {
	ID      metadata.BrokerID
	Rack    string
	Leaving bool // the broker is fenced or draining
	Adding  bool // a reassignment is waiting for the replica to join the ISR
}

// ExcludesFromISR reports whether an ISR is better off without the follower f, which need not be a
// member. The controller removes followers by this rule and the leader admits them by it, so
// neither undoes what the other has done. The rule never shrinks an ISR below minISR.
//
// A follower that is only slow, or is recovering, is kept despite the latency that it adds if the
// ISR would otherwise have fewer than two working replicas or span only one rack, or if a
// reassignment is waiting for it.
func (s *State) ExcludesFromISR(leader metadata.BrokerID, f Replica, isr []Replica, minISR int) bool {
	if f.ID == leader {
		return false
	}
	blocks, cause := s.blocks(leader, f.ID), s.avoided(f.ID).Cause
	if !blocks && (cause == "" || cause == CauseLogDirUnwritable || cause == CauseClockSkew) && !s.AvoidsLink(leader, f.ID) {
		return false
	}
	rest := slices.DeleteFunc(slices.Clone(isr), func(r Replica) bool { return r.ID == f.ID })
	if blocks { // a leader that may be the cause must not become the only broker that can lead
		suspect := s.avoided(leader)
		return len(rest) >= minISR && (len(rest) > 1 || suspect.Cause != CauseUnreachable || suspect.Recovering)
	}
	rest = slices.DeleteFunc(rest, func(r Replica) bool { return r.Leaving || !s.CanReplicate(leader, r.ID) })
	if f.Adding || len(rest) < max(2, minISR) {
		return false
	}
	otherRack := func(r Replica) bool { return r.Rack != rest[0].Rack }
	return slices.ContainsFunc(rest, otherRack) || !otherRack(f)
}
