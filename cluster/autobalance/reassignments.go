package autobalance

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/placement"
)

const (
	// maxRunning limits the number of concurrent reassignments.
	maxRunning = 200
	// batchSeconds limits the running reassignments to what a broker can fetch in this many
	// seconds, so that pausing the balancer takes effect within about that time.
	batchSeconds = 10
)

const cannotCatchUp = "a partition receives writes faster than the reassignment throttle " +
	"(karst.balance.throttle.bytes), so a new replica cannot catch up"

// reassignment is a partition that is being reassigned, or is a candidate for reassignment.
type reassignment struct {
	topic *metadata.Topic
	index int32
	*metadata.Partition
}

func (m reassignment) topicPartition() controller.TopicPartition {
	return controller.TopicPartition{Topic: m.topic.Name, Partition: m.index}
}

func (s *step) findReassignment(topic string, index int32) (reassignment, bool) {
	t, ok := s.image.Topic(topic)
	if !ok || int(index) >= len(t.Partitions) {
		return reassignment{}, false
	}
	return reassignment{t, index, &t.Partitions[index]}, true
}

// checkRunning finds the running automatic reassignments. It cancels those whose target broker is
// unavailable or has a full disk, and updates the throttle of the others to the current rate.
func (s *step) checkRunning() {
	var cancelled, rethrottled []metadata.PartitionChange
	var usage controller.StorageUsage
	var headroom map[int32]int64
	throttles := metadata.ThrottlesOf(s.image)
	for _, of := range slices.SortedFunc(maps.Keys(throttles), metadata.PartitionID.Compare) {
		t, ok := s.image.TopicByID(of.Topic)
		if !ok {
			continue
		}
		m, ok := s.findReassignment(t.Name, of.Partition)
		if !ok || !throttles[of].Auto || !throttles[of].AppliesTo(m.Partition) {
			continue
		}
		s.running = append(s.running, m)
		if headroom == nil {
			usage, _ = s.Usage(false)
			headroom = s.headroom(usage)
		}
		s.cannotCatchUp = s.cannotCatchUp || usage.Topics[t.ID].Traffic >= s.rate
		futile := func(id metadata.BrokerID) bool { return s.isUnavailable(id) || headroom[int32(id)] < 0 }
		if slices.ContainsFunc(m.Adding, futile) && s.mayCancel(m) {
			cancelled = s.appendChange(cancelled, controller.Reassignment{TopicPartition: m.topicPartition()})
			continue
		}
		if slices.ContainsFunc(throttles[of].Target, s.isLongDead) {
			s.needNewTarget = append(s.needNewTarget, m.Partition)
		}
		if throttles[of].BytesPerSecond != s.rate {
			rethrottled = s.appendChange(rethrottled, controller.Reassignment{TopicPartition: m.topicPartition(), Replicas: throttles[of].Target})
		}
	}
	s.Commands = append(s.Commands, controller.SetThrottles(rethrottled, s.rate, true)...)
	s.addAlterPartitions(cancelled)
}

// mayCancel reports whether a reassignment can be cancelled safely. It cannot if a new replica is
// already in sync, and the old replica that it replaces is out of sync.
func (s *step) mayCancel(m reassignment) bool {
	return len(m.ISR) >= len(m.Replicas)-len(m.Adding) && !s.hasOutOfSyncReplica(m.Partition) &&
		!slices.ContainsFunc(m.Removing, s.isLongDead) ||
		!slices.ContainsFunc(m.Adding, func(id metadata.BrokerID) bool { return slices.Contains(m.ISR, id) })
}

// appendChange appends the partition change for a reassignment. If the controller rejects the
// reassignment, it is skipped: the image has changed, and the next step sees that.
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

// dequeueStarted removes from the queue the reassignments that have started, and those whose
// partitions somebody else has changed.
func (s *step) dequeueStarted() {
	s.queue = slices.DeleteFunc(s.queue, func(planned placement.Reassignment) bool {
		m, ok := s.findReassignment(planned.Topic, planned.Index)
		if !ok {
			return true
		}
		target := controller.TargetReplicas(m.Partition)
		if s.goal != placement.GoalRepair && slices.Equal(target, planned.To) {
			for _, id := range planned.From {
				if !slices.Contains(target, id) {
					s.removed = append(s.removed, removedReplica{m.topicPartition(), id, s.goal, s.Now})
				}
			}
		}
		return s.hasProtectedReassignment(m) || !slices.Equal(target, planned.From)
	})
}

// hasProtectedReassignment reports whether a partition has a running reassignment that no plan may
// replace.
func (s *step) hasProtectedReassignment(m reassignment) bool {
	return controller.IsReassigning(m.Partition) && !slices.Contains(s.needNewTarget, m.Partition)
}

// blockedReason returns why a partition must not be reassigned now, or "".
func (s *step) blockedReason(m reassignment, usage controller.StorageUsage) string {
	switch {
	case s.hasProtectedReassignment(m):
		return "a partition is already being reassigned"
	case m.Leader == metadata.NoBroker || usage.Topics[m.topic.ID].Size(int(m.index)) < 0:
		return "a partition has no leader, or its leader has not reported the partition's size"
	case len(m.ISR) < controller.MinISR(s.View, m.topic.Name, m.Partition):
		return "a partition has fewer in-sync replicas than min.insync.replicas"
	case !controller.IsTiered(s.View, m.topic.Name):
		return ""
	case s.storeAvailable == nil:
		s.storeAvailable = new(s.StoreAvailable())
	}
	if !*s.storeAvailable {
		return "the object store is not responding"
	}
	return ""
}

// pendingFetch is what a broker has to fetch for the running reassignments.
type pendingFetch struct{ bytes, traffic int64 }

// startQueued starts as many of the queued reassignments as their target brokers can handle.
func (s *step) startQueued() {
	usage, problem := s.Usage(false)
	if s.goal != placement.GoalRepair {
		if s.Paused = cmp.Or(s.unhealthyReason(), problem); s.Paused != "" {
			return
		}
	}
	busy, headroom := map[int32]pendingFetch{}, s.headroom(usage)
	take := func(m reassignment, id int32) {
		t := usage.Topics[m.topic.ID]
		busy[id] = pendingFetch{busy[id].bytes + max(t.Size(int(m.index)), 0), busy[id].traffic + t.Traffic}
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
		m, _ := s.findReassignment(planned.Topic, planned.Index)
		traffic := usage.Topics[m.topic.ID].Traffic
		added := slices.DeleteFunc(slices.Clone(planned.To), func(id int32) bool { return slices.Contains(planned.From, id) })
		// A new replica must copy the incoming writes as well as its backlog within the throttle
		// rate, so do not give one broker too much traffic.
		if slices.ContainsFunc(added, func(id int32) bool {
			in, works := busy[id]
			return works && (in.bytes/batchSeconds >= s.rate || in.traffic+traffic > s.rate/2)
		}) {
			continue
		}
		reason := s.blockedReason(m, usage)
		for _, id := range added {
			if traffic >= s.rate {
				reason = cmp.Or(reason, cannotCatchUp)
			}
			// Check the space again, because disks and partitions have grown since the plan was
			// made.
			if room, known := headroom[id]; !known || busy[id].bytes+usage.Topics[m.topic.ID].Size(int(m.index)) > room {
				reason = cmp.Or(reason, fmt.Sprintf("broker %d does not have enough free disk space, or has not "+
					"reported its disk usage", id))
			}
		}
		obstacle = cmp.Or(obstacle, reason)
		if reason != "" {
			continue
		}
		changes = s.appendChange(changes, controller.NewReassignment(planned.Topic, planned.Index, planned.To))
		for _, id := range added {
			take(m, id)
		}
	}
	s.Paused = ""
	if len(s.running)+len(changes) == 0 {
		// None of the queued reassignments can start. Drop them, because a non-empty queue prevents
		// a new plan.
		s.Paused, s.queue, s.evenPlan, s.nextCheck = obstacle, nil, false, s.Now.Add(s.interval)
	}
	s.started = len(changes)
	s.Commands = append(s.Commands, controller.SetThrottles(changes, s.rate, true)...)
	s.addAlterPartitions(changes)
}
