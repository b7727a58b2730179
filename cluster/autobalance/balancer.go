// Package autobalance decides which partitions karst.balance=auto reassigns, and when. It does no
// I/O: the controller calls Balancer.Step once a second, and proposes the commands that it returns.
//
// Only three events trigger a plan: a broker has been dead for a long time, a new broker has not
// received its share of the replicas yet, or a disk is nearly full. Partition sizes and traffic
// alone trigger nothing, so a balanced cluster stays as it is, and so do replicas that a user has
// placed. A plan is executed a few reassignments at a time.
//
// The metadata image records which reassignments are automatic, and which brokers have received
// their share. Only the queue of reassignments that have not started is in memory. A new controller
// lets the running reassignments finish, and then makes a new plan.
package autobalance

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/placement"
	"github.com/karstlog/karst/internal/config"
)

// returnCooldown is how long a replica is not reassigned to a broker from which the balancer has
// removed it.
const returnCooldown = time.Hour

// diskReportDelay is how long it takes for the space of a deleted file to show in the brokers' disk
// reports.
const diskReportDelay = 15 * time.Second

// StepInput is the input of Balancer.Step. Its functions Usage and StoreAvailable may be slow, so
// Step calls them only when it needs their results.
type StepInput struct {
	Now     time.Time
	View    controller.View
	DeadFor func(metadata.BrokerID) time.Duration // how long a fenced broker has been dead
	// Usage returns the sizes of partitions and disks. problem explains why the sizes are
	// incomplete or why a disk is unhealthy, and is empty otherwise. Unless fresh is set, the sizes
	// may be a few seconds old.
	Usage          func(fresh bool) (m controller.StorageUsage, problem string)
	StoreAvailable func() bool
}

// StepResult is the result of one call of Balancer.Step.
type StepResult struct {
	// Commands are proposed one after the other. After a failure the rest are dropped, and a later
	// step decides again.
	Commands []metadata.Command
	// Planned summarizes the plan that this step has made, if it has any reassignments. It is only
	// for logging.
	Planned *placement.Summary
}

// Status describes what the balancer is doing. Its texts never name a topic.
type Status struct {
	Cause            string // why the running or waiting plan was made
	Paused           string // why no reassignment can start
	Running, Waiting int    // numbers of reassignments
}

// Balancer holds the balancing state of one controller. The zero value is ready to use.
type Balancer struct {
	Status
	availability  map[metadata.BrokerID]availability
	plannedStates map[metadata.BrokerID]brokerState // the brokers' states when the plan was made
	goal          placement.Goal
	queue         []placement.Reassignment // planned reassignments not yet seen to start
	// evenPlan is set while the current plan is one that gives every broker its share of the
	// replicas. When that plan finishes, the image records these brokers as balanced.
	evenPlan bool
	// blockedByStrays lists the new brokers that cannot take their full share of the replicas,
	// because stray logs (logs no longer assigned to the broker) fill their disks. These brokers
	// are not recorded as balanced, so they get the remaining replicas once the space is free.
	blockedByStrays []metadata.BrokerID
	nextCheck       time.Time // when to check next whether a plan is needed
	spaceFreedAt    time.Time // when the disk reports will reflect the last reassignments
	removed         []removedReplica
}

// removedReplica identifies a replica that the balancer has removed from a broker.
type removedReplica struct {
	controller.TopicPartition
	broker int32
	goal   placement.Goal // the goal of the plan that removed the replica
	at     time.Time
}

// step holds the state of one call of Step.
type step struct {
	*Balancer
	StepInput
	settings
	StepResult
	image   *metadata.Image
	brokers map[metadata.BrokerID]brokerState
	running []reassignment
	// needNewTarget lists the running reassignments that cannot be cancelled although their target
	// includes a dead broker. The next plan gives them another target.
	needNewTarget  []*metadata.Partition
	started        int   // how many queued reassignments this step starts
	cannotCatchUp  bool  // producers write to a reassigned partition at the throttle rate or faster
	storeAvailable *bool // whether the object store responds; nil until checked
}

// Step checks the running reassignments, plans new ones if needed, and returns the commands to
// propose.
func (a *Balancer) Step(f StepInput) StepResult {
	s := &step{Balancer: a, StepInput: f, settings: settingsOf(f.View.ConfigLayers()), image: f.View.Image}
	s.updateBrokerStates()
	if !maps.Equal(s.brokers, a.plannedStates) {
		a.plannedStates, a.queue, a.evenPlan, a.nextCheck = s.brokers, nil, false, f.Now
	}
	s.checkRunning()
	if len(s.running) > 0 || len(a.queue) > 0 && a.Paused == "" { // a short reassignment is never seen running
		a.spaceFreedAt = f.Now.Add(s.deleteDelay + diskReportDelay)
	}
	s.dequeueStarted()
	if len(a.queue)+len(s.running) == 0 && a.evenPlan {
		s.recordUpBrokersAsBalanced()
		a.evenPlan, a.Status, a.nextCheck = false, Status{}, f.Now.Add(s.interval)
	}
	if len(a.queue) == 0 && !a.evenPlan && !f.Now.Before(a.nextCheck) {
		a.nextCheck = f.Now.Add(s.interval)
		s.planIfNeeded()
	}
	if len(a.queue) > 0 {
		s.startQueued()
	}
	if s.cannotCatchUp {
		a.Paused = cannotCatchUp
	} else if a.Paused == cannotCatchUp && len(s.running) > 0 {
		a.Paused = ""
	}
	a.Running, a.Waiting = len(s.running)+s.started, len(a.queue)-s.started
	return s.StepResult
}

// planIfNeeded makes a plan if a broker is dead or new, or if a disk is nearly full.
func (s *step) planIfNeeded() {
	s.Status = Status{}
	// A dead broker loses its replicas, so it needs its share again when it returns.
	s.recordBalancedBrokers(func(id metadata.BrokerID, had bool) bool { return had && s.brokers[id] != longDead })
	if id, ok := s.deadBrokerWithReplicas(); ok {
		s.Cause = fmt.Sprintf("broker %d is dead", id)
		if s.Paused = s.tooManyDeadReason(); s.Paused != "" {
			return
		}
		usage, _ := s.Usage(true)
		s.planAndQueue(usage, placement.GoalRepair)
		if len(s.queue)+len(s.running) > 0 {
			return
		}
		s.Paused = cmp.Or(s.describeFirstBrokerIn(starting),
			"the dead broker's replicas cannot be moved. Possible causes: no other broker in a suitable rack has "+
				"enough disk space, too few in-sync replicas remain, or the object store is not responding")
	}
	if len(s.running) > 0 {
		return
	}
	cause, goal := s.newBrokerReason(), placement.GoalEvenLoad
	if cause == "" {
		cause, goal = s.fullDiskReason(), placement.GoalFreeFullDisks
		if cause == "" {
			return
		}
	}
	s.Cause, s.Paused = cause, s.unhealthyReason()
	if s.Paused != "" {
		return
	}
	usage, problem := s.Usage(true)
	s.Paused = problem
	if problem != "" {
		return
	}
	if _, full := s.firstFullBroker(usage); goal == placement.GoalFreeFullDisks && !full { // space was freed meanwhile
		s.Status = Status{}
		return
	}
	plan := s.planAndQueue(usage, goal)
	s.evenPlan = goal == placement.GoalEvenLoad
	if s.evenPlan {
		s.blockedByStrays = s.brokersBlockedByStrayLogs(plan, usage)
	}
	switch {
	case len(s.queue) > 0:
	case !s.evenPlan:
		s.Paused = "no other broker has enough disk space to take replicas from the nearly full disk"
	case len(s.blockedByStrays) > 0:
		s.recordUpBrokersAsBalanced()
		s.evenPlan = false
		s.Paused = fmt.Sprintf("stray logs on broker %d (logs that it no longer serves) leave too little disk space "+
			"for more replicas", s.blockedByStrays[0])
	}
}

func (s *step) recordUpBrokersAsBalanced() {
	s.recordBalancedBrokers(func(id metadata.BrokerID, _ bool) bool {
		return s.brokers[id] == up && !slices.Contains(s.blockedByStrays, id)
	})
}

// brokersBlockedByStrayLogs returns the new brokers that would get more data if their stray logs
// (logs no longer assigned to them) were deleted.
func (s *step) brokersBlockedByStrayLogs(plan placement.Plan, usage controller.StorageUsage) (ids []metadata.BrokerID) {
	had, r := s.image.Configs(metadata.BalancedBrokersResource), s.placementRequest(usage, placement.GoalEvenLoad)
	for i, b := range r.Brokers {
		id := metadata.BrokerID(b.ID)
		if _, old := had[strconv.Itoa(int(id))]; !old && usage.Disks[id].Strays > 0 {
			ids, r.Brokers[i].Used = append(ids, id), max(0, b.Used-usage.Disks[id].Strays)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	withoutStrays, _ := placement.NewPlan(r) // it cannot fail; see planAndQueue
	return slices.DeleteFunc(ids, func(id metadata.BrokerID) bool {
		i := slices.IndexFunc(plan.Brokers, func(b placement.BrokerSummary) bool { return b.Broker == int32(id) })
		return withoutStrays.Brokers[i].After.Bytes <= plan.Brokers[i].After.Bytes
	})
}

func (s *step) newBrokerReason() string {
	had := s.image.Configs(metadata.BalancedBrokersResource)
	for _, b := range s.image.Brokers() {
		if _, ok := had[strconv.Itoa(int(b.ID))]; ok || b.Fenced || b.Draining {
			continue
		}
		if len(had) == 0 {
			return "the cluster has not been balanced yet"
		}
		return fmt.Sprintf("broker %d has joined", b.ID)
	}
	return ""
}

func (s *step) fullDiskReason() string {
	if s.Now.Before(s.spaceFreedAt) {
		return ""
	}
	usage, _ := s.Usage(false)
	if id, full := s.firstFullBroker(usage); full {
		return fmt.Sprintf("the disk of broker %d is nearly full", id)
	}
	return ""
}

// firstFullBroker returns the first broker whose disk is so full that replicas must be reassigned
// away from it.
func (s *step) firstFullBroker(m controller.StorageUsage) (broker int32, found bool) {
	headroom := s.headroom(m)
	for _, id := range slices.Sorted(maps.Keys(headroom)) {
		if headroom[id] < 0 {
			return id, true
		}
	}
	return 0, false
}

// headroom returns how many more bytes each broker can take (placement.DiskHeadroom). It leaves out
// brokers that have not reported their disks.
func (s *step) headroom(m controller.StorageUsage) map[int32]int64 {
	all := placement.DiskHeadroom(controller.PlacementBrokers(s.View, m))
	maps.DeleteFunc(all, func(id int32, _ int64) bool { return !hasReportedDisks(m, id) })
	return all
}

func hasReportedDisks(m controller.StorageUsage, broker int32) bool {
	_, ok := m.Disks[metadata.BrokerID(broker)]
	return ok
}

// recordBalancedBrokers adds the command that stores which brokers have received their share of the
// replicas, if that has changed.
func (s *step) recordBalancedBrokers(has func(id metadata.BrokerID, had bool) bool) {
	old := s.image.Configs(metadata.BalancedBrokersResource)
	c := metadata.SetConfigs{Resource: metadata.BalancedBrokersResource, Set: map[string]string{}}
	kept := map[string]bool{}
	for _, b := range s.image.Brokers() {
		key := strconv.Itoa(int(b.ID))
		_, had := old[key]
		if kept[key] = has(b.ID, had); kept[key] && !had {
			c.Set[key] = ""
		}
	}
	c.Delete = slices.DeleteFunc(slices.Sorted(maps.Keys(old)), func(key string) bool { return kept[key] })
	if len(c.Set)+len(c.Delete) > 0 {
		s.Commands = append(s.Commands, c)
	}
}

// planAndQueue makes a plan and queues its reassignments.
func (s *step) planAndQueue(usage controller.StorageUsage, goal placement.Goal) placement.Plan {
	plan, _ := placement.NewPlan(s.placementRequest(usage, goal)) // with KeepRacks and no ReplicationFactor, NewPlan cannot fail
	s.goal, s.queue = goal, plan.Reassignments
	if len(plan.Reassignments) > 0 {
		s.Planned = &plan.Summary
	}
	return plan
}

func (s *step) placementRequest(usage controller.StorageUsage, goal placement.Goal) placement.PlanRequest {
	r := controller.PlacementRequest(s.View, usage, goal)
	r.KeepRacks = true
	for i, b := range r.Brokers {
		switch state := s.brokers[metadata.BrokerID(b.ID)]; {
		case state == longDead && goal == placement.GoalRepair:
			r.Brokers[i].Role = placement.RoleLeaving
		case state != up || !hasReportedDisks(usage, b.ID):
			r.Brokers[i].Role = placement.RoleNoNewReplicas
		}
	}
	avoid := map[controller.TopicPartition][]int32{}
	s.removed = slices.DeleteFunc(s.removed, func(d removedReplica) bool { return s.Now.Sub(d.at) > returnCooldown })
	for _, d := range s.removed {
		if d.goal <= goal { // a more urgent goal may undo what a less urgent one did
			avoid[d.TopicPartition] = append(avoid[d.TopicPartition], d.broker)
		}
	}
	for i := range r.Partitions {
		p := &r.Partitions[i]
		m, _ := s.findReassignment(p.Topic, p.Index)
		p.Avoid = avoid[m.topicPartition()]
		p.Fixed = slices.ContainsFunc(m.Replicas, s.isLongDead) && s.blockedReason(m, usage) != ""
	}
	return r
}

// settings are the broker options that automatic balancing reads.
type settings struct {
	interval    time.Duration
	deadAfter   time.Duration // when the replicas of a dead broker are replaced; negative: never
	deleteDelay time.Duration // how long a removed replica stays on its disk
	rate        int64         // bytes per second
}

// Enabled reports whether karst.balance is auto.
func Enabled(l config.Layers) bool {
	v, _ := l.BrokerValue("karst.balance")
	return strings.EqualFold(strings.TrimSpace(v.Value), "auto")
}

func settingsOf(l config.Layers) settings {
	return settings{
		interval:    l.BrokerDuration("karst.balance.interval.ms"),
		deadAfter:   l.BrokerDuration("karst.balance.dead.ms"),
		deleteDelay: l.BrokerDuration("log.segment.delete.delay.ms"),
		rate:        l.BrokerInt("karst.balance.throttle.bytes"),
	}
}
