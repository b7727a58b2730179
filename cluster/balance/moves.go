package balance

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/planner"
)

const (
	// maxRunning bounds the moves that run at a time.
	maxRunning = 200
	// batchSeconds limits the running moves to what a broker can fetch in this many seconds. So
	// pausing the balancer takes effect within about that time.
	batchSeconds = 10
)

const cannotCatchUp = "a partition receives writes faster than the reassignment throttle " +
	"(karst.balance.throttle.bytes), so a new replica cannot catch up"

// move is a partition that is being moved, or is a candidate for a move.
type move struct {
	topic *metadata.Topic
	index int32
	*metadata.Partition
}

func (m move) name() controller.Partition {
	return controller.Partition{Topic: m.topic.Name, Partition: m.index}
}

func (s *step) findMove(topic string, index int32) (move, bool) {
	t, ok := s.image.Topic(topic)
	if !ok || int(index) >= len(t.Partitions) {
		return move{}, false
	}
	return move{t, index, &t.Partitions[index]}, true
}

// checkRunningMoves finds the running automatic moves. It cancels those whose target broker is
// unavailable or has a full disk, and updates the throttle of the others to the current rate.
func (s *step) checkRunningMoves() {
	var cancelled, slowed []metadata.PartitionChange
	var measures controller.Measures
	var headroom map[int32]int64
	paces := metadata.PacesOf(s.image)
	for _, of := range slices.SortedFunc(maps.Keys(paces), metadata.PartitionID.Compare) {
		t, ok := s.image.TopicByID(of.Topic)
		if !ok {
			continue
		}
		m, ok := s.findMove(t.Name, of.Partition)
		if !ok || !paces[of].Auto || !paces[of].Governs(m.Partition) {
			continue
		}
		s.running = append(s.running, m)
		if headroom == nil {
			measures, _ = s.Measure(false)
			headroom = s.headroom(measures)
		}
		s.cannotCatchUp = s.cannotCatchUp || measures.Topics[t.ID].Traffic >= s.rate
		futile := func(id metadata.BrokerID) bool { return s.isUnavailable(id) || headroom[int32(id)] < 0 }
		if slices.ContainsFunc(m.Adding, futile) && s.mayCancel(m) {
			cancelled = s.appendChange(cancelled, controller.Reassignment{Partition: m.name()})
			continue
		}
		if slices.ContainsFunc(paces[of].Target, s.isLost) {
			s.stranded = append(s.stranded, m.Partition)
		}
		if paces[of].BytesPerSecond != s.rate {
			slowed = s.appendChange(slowed, controller.Reassignment{Partition: m.name(), Replicas: paces[of].Target})
		}
	}
	s.Commands = append(s.Commands, controller.SetPaces(slowed, s.rate, true)...)
	s.addAlterPartitions(cancelled)
}

// mayCancel reports whether a move can be cancelled safely. That is not so if a new replica is
// already in sync, and the old replica that it replaces is out of sync.
func (s *step) mayCancel(m move) bool {
	return len(m.ISR) >= len(m.Replicas)-len(m.Adding) && !s.hasOutOfSyncReplica(m.Partition) &&
		!slices.ContainsFunc(m.Removing, s.isLost) ||
		!slices.ContainsFunc(m.Adding, func(id metadata.BrokerID) bool { return slices.Contains(m.ISR, id) })
}

// appendChange appends the partition change for a reassignment. If the controller refuses the
// reassignment, it is left out: the image has changed, and the next step sees that.
func (s *step) appendChange(to []metadata.PartitionChange, r controller.Reassignment) []metadata.PartitionChange {
	if c, err := s.View.Reassign(r); err == nil {
		return append(to, c)
	}
	return to
}

func (s *step) addAlterPartitions(changes []metadata.PartitionChange) {
	if len(changes) > 0 {
		s.Commands = append(s.Commands, metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: changes})
	}
}

// dequeueStartedMoves removes from the queue the moves that have started, and the moves whose
// partitions somebody else has changed.
func (s *step) dequeueStartedMoves() {
	s.queue = slices.DeleteFunc(s.queue, func(planned planner.Move) bool {
		m, ok := s.findMove(planned.Topic, planned.Index)
		if !ok {
			return true
		}
		target := controller.Target(m.Partition)
		if s.goal != planner.Repair && slices.Equal(target, planned.To) {
			for _, id := range planned.From {
				if !slices.Contains(target, id) {
					s.left = append(s.left, removedReplica{m.name(), id, s.goal, s.Now})
				}
			}
		}
		return s.hasProtectedMove(m) || !slices.Equal(target, planned.From)
	})
}

// hasProtectedMove reports whether a partition has a running move that no plan may replace.
func (s *step) hasProtectedMove(m move) bool {
	return controller.Reassigning(m.Partition) && !slices.Contains(s.stranded, m.Partition)
}

// whyNotMovable says why a partition must not move now, or "".
func (s *step) whyNotMovable(m move, measures controller.Measures) string {
	switch {
	case s.hasProtectedMove(m):
		return "a partition is already being reassigned"
	case m.Leader == metadata.NoBroker || measures.Topics[m.topic.ID].Size(int(m.index)) < 0:
		return "a partition has no leader, or its leader has not reported the partition's size"
	case len(m.ISR) < controller.MinISR(s.View, m.topic.Name, m.Partition):
		return "a partition has fewer in-sync replicas than min.insync.replicas"
	case !controller.Tiered(s.View, m.topic.Name):
		return ""
	case s.store == nil:
		s.store = new(s.StoreAnswers())
	}
	if !*s.store {
		return "the object store is not responding"
	}
	return ""
}

// pendingCopy is what a broker has to fetch for the running moves.
type pendingCopy struct{ bytes, traffic int64 }

// startQueuedMoves starts as many of the queued moves as their target brokers can take.
func (s *step) startQueuedMoves() {
	measures, trouble := s.Measure(false)
	if s.goal != planner.Repair {
		if s.Paused = cmp.Or(s.unhealthyReason(), trouble); s.Paused != "" {
			return
		}
	}
	busy, headroom := map[int32]pendingCopy{}, s.headroom(measures)
	take := func(m move, id int32) {
		t := measures.Topics[m.topic.ID]
		busy[id] = pendingCopy{busy[id].bytes + max(t.Size(int(m.index)), 0), busy[id].traffic + t.Traffic}
	}
	for _, m := range s.running {
		for _, id := range m.Adding {
			take(m, int32(id))
		}
	}
	var changes []metadata.PartitionChange
	var obstacle string
	for _, planned := range s.queue {
		if len(s.running)+len(changes) >= maxRunning {
			break
		}
		m, _ := s.findMove(planned.Topic, planned.Index)
		traffic := measures.Topics[m.topic.ID].Traffic
		added := slices.DeleteFunc(slices.Clone(planned.To), func(id int32) bool { return slices.Contains(planned.From, id) })
		// A new replica must copy the incoming writes as well as its backlog within the throttle
		// rate, so do not give one broker too much traffic.
		if slices.ContainsFunc(added, func(id int32) bool {
			in, works := busy[id]
			return works && (in.bytes/batchSeconds >= s.rate || in.traffic+traffic > s.rate/2)
		}) {
			continue
		}
		reason := s.whyNotMovable(m, measures)
		for _, id := range added {
			if traffic >= s.rate {
				reason = cmp.Or(reason, cannotCatchUp)
			}
			// Check the space again, because disks and partitions have grown since the plan was
			// made.
			if room, known := headroom[id]; !known || busy[id].bytes+measures.Topics[m.topic.ID].Size(int(m.index)) > room {
				reason = cmp.Or(reason, fmt.Sprintf("broker %d does not have enough free disk space, or has not "+
					"reported its disk usage", id))
			}
		}
		obstacle = cmp.Or(obstacle, reason)
		if reason != "" {
			continue
		}
		changes = s.appendChange(changes, controller.MoveTo(planned.Topic, planned.Index, planned.To))
		for _, id := range added {
			take(m, id)
		}
	}
	s.Paused = ""
	if len(s.running)+len(changes) == 0 {
		// None of the queued moves can begin. Drop them, because a queue that is not empty prevents
		// a new plan.
		s.Paused, s.queue, s.sharing, s.next = obstacle, nil, false, s.Now.Add(s.interval)
	}
	s.begun = len(changes)
	s.Commands = append(s.Commands, controller.SetPaces(changes, s.rate, true)...)
	s.addAlterPartitions(changes)
}
