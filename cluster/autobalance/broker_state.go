package autobalance

import (
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// brokerState classifies a broker by whether it can take part in reassignments.
type brokerState int8

const (
	unregistered brokerState = iota
	up
	starting // up for less than the interval, so that brokers that join together get one plan
	draining
	down
	longDead // dead for karst.balance.dead.ms
)

// availability records whether a broker's process can receive replicas, and when that last changed.
type availability struct {
	incarnation uuid.UUID
	canReceive  bool
	at          time.Time
}

// updateBrokerStates derives each broker's state from the image.
func (s *step) updateBrokerStates() {
	s.brokers = map[metadata.BrokerID]brokerState{}
	since := map[metadata.BrokerID]availability{}
	for _, b := range s.image.Brokers() {
		now := availability{b.Incarnation, !b.Fenced && !b.Draining, s.Now}
		if old, ok := s.availability[b.ID]; ok && old.incarnation == now.incarnation && old.canReceive == now.canReceive {
			now = old
		}
		since[b.ID] = now
		switch {
		case b.Fenced && s.deadAfter >= 0 && s.DeadFor(b.ID) >= s.deadAfter:
			s.brokers[b.ID] = longDead
		case b.Fenced:
			s.brokers[b.ID] = down
		case b.Draining:
			s.brokers[b.ID] = draining
		case s.Now.Sub(now.at) < s.interval:
			s.brokers[b.ID] = starting
		default:
			s.brokers[b.ID] = up
		}
	}
	s.availability = since
}

func (s *step) isLongDead(id metadata.BrokerID) bool { return s.brokers[id] == longDead }

// isUnavailable reports whether a broker is in a state in which reassignments to it should be
// cancelled.
func (s *step) isUnavailable(id metadata.BrokerID) bool {
	since, registered := s.availability[id]
	return !registered || s.isLongDead(id) || !since.canReceive && s.Now.Sub(since.at) >= s.interval
}

func (s *step) deadBrokerWithReplicas() (metadata.BrokerID, bool) {
	for _, b := range s.image.Brokers() {
		if s.isLongDead(b.ID) {
			if replicas, _ := s.View.ReplicaCounts(b.ID); replicas > 0 {
				return b.ID, true
			}
		}
	}
	return metadata.NoBroker, false
}

// tooManyDeadReason returns a reason not to replace the replicas of dead brokers, or "". If half of
// the brokers are dead, the likely cause is the network, and the remaining brokers may have no room
// for their data.
func (s *step) tooManyDeadReason() string {
	alive := 0
	for _, b := range s.image.Brokers() {
		if !b.Fenced {
			alive++
		}
	}
	if 2*alive <= len(s.brokers) {
		return fmt.Sprintf("only %d of %d brokers are alive", alive, len(s.brokers))
	}
	return ""
}

// unhealthyReason returns why the cluster should not be balanced now, or "". It ignores problems
// that are caused by brokers which have been dead for karst.balance.dead.ms.
func (s *step) unhealthyReason() string {
	if reason := s.tooManyDeadReason(); reason != "" {
		return reason
	}
	if reason := s.describeFirstBrokerIn(starting, draining, down); reason != "" {
		return reason
	}
	if metadata.RestoreOf(s.image).InProgress() {
		return "a restore is running"
	}
	moving := -len(s.running)
	for t := range s.image.Topics() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if s.hasOutOfSyncReplica(p) && (p.Leader != metadata.NoBroker || !slices.ContainsFunc(p.Replicas, s.isLongDead)) {
				return "some partitions have replicas that are not in sync"
			}
			if controller.IsReassigning(p) {
				moving++
			}
		}
	}
	if moving > 0 {
		return "other reassignments are running"
	}
	return ""
}

// describeFirstBrokerIn describes the first broker that is in one of the states, or returns "".
func (s *step) describeFirstBrokerIn(states ...brokerState) string {
	for _, b := range s.image.Brokers() {
		if is := s.brokers[b.ID]; slices.Contains(states, is) {
			return fmt.Sprintf("broker %d %s", b.ID, map[brokerState]string{
				starting: "has been up for less than karst.balance.interval.ms",
				draining: "is draining", down: "is down",
			}[is])
		}
	}
	return ""
}

// hasOutOfSyncReplica reports whether a partition has a replica that is out of sync, not counting
// replicas that a reassignment is adding or that are on a long-dead broker.
func (s *step) hasOutOfSyncReplica(p *metadata.Partition) bool {
	return slices.ContainsFunc(p.Replicas, func(id metadata.BrokerID) bool {
		return !slices.Contains(p.ISR, id) && !slices.Contains(p.Adding, id) && !s.isLongDead(id)
	})
}
