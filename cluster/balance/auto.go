// Package balance decides what karst.balance=auto moves, and when. It is pure: the controller calls
// Auto.Step once a second, and proposes the commands.
//
// Only three causes make a plan: a broker that has been dead for long, a broker that has not had
// its share yet, and a disk that is nearly full. Sizes and traffic alone move nothing, so a cluster
// at rest stays at rest, and so does what a user has placed. A plan is carried out a few moves at a
// time.
//
// The image records which moves are automatic, and which brokers have had their share. Only the
// rest of the plan is in memory. A new controller lets the running moves end, and plans anew.
package balance

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/planner"
)

// returnCooldown is how long a partition gets no replica on a broker that balancing has taken it from.
const returnCooldown = time.Hour

// reportAge is how long it takes until a deleted file shows in the brokers' reports.
const reportAge = 15 * time.Second

// Facts is the input of a step. Measure and StoreAnswers may take long, and few steps call them.
type Facts struct {
	Now     time.Time
	View    controller.View
	Level   metadata.Level
	DeadFor func(metadata.BrokerID) time.Duration // of a fenced broker
	// Measure returns the sizes, and why they are incomplete or a disk is unfit; "" if all is well.
	// Unless fresh is set they may be a few seconds old.
	Measure      func(fresh bool) (m controller.Measures, trouble string)
	StoreAnswers func() bool
}

// Decision is the outcome of a step.
type Decision struct {
	// Commands are proposed one after the other. After a failure the rest are dropped, and a later
	// step decides again.
	Commands []metadata.Command
	// Planned is set by a step that has made a plan with moves, for the log.
	Planned *planner.Summary
}

// Status says what the balancer does. Its texts name no topic.
type Status struct {
	Cause            string // of the plan that is carried out, or that waits
	Paused           string // why no move begins
	Running, Waiting int    // moves
}

// Auto is the balancer of one controller. The zero value is ready.
type Auto struct {
	Status
	since map[metadata.BrokerID]availability
	roles map[metadata.BrokerID]state // for which the plan was made
	goal  planner.Goal
	queue []planner.Move // moves of the plan that have not been seen to begin
	// sharing is set while the plan gives all brokers their share. That is recorded when it ends.
	sharing bool
	// blockedByStrays are new brokers whose strays keep them from their share. It is not recorded, so that
	// they get the rest when the space is free.
	blockedByStrays []metadata.BrokerID
	next            time.Time // of the next look for a cause
	freed           time.Time // when the disks will show what the last moves have removed
	left            []departure
}

// departure is a replica that balancing took from a broker.
type departure struct {
	controller.Partition
	broker int32
	goal   planner.Goal // of the plan
	at     time.Time
}

// step is one call of Step.
type step struct {
	*Auto
	Facts
	settings
	Decision
	image   *metadata.Image
	brokers map[metadata.BrokerID]state
	running []move
	// stranded are running moves that cannot be cancelled, and have a lost broker in their target.
	// A plan gives them another.
	stranded      []*metadata.Partition
	begun         int   // moves of the queue that this step proposes
	cannotCatchUp bool  // producers write to a running move as fast as it may copy
	store         *bool // whether it answers; nil: not asked yet
}

// Step advances the balancer.
func (a *Auto) Step(f Facts) Decision {
	if f.Level < metadata.BalanceLevel {
		a.Paused = fmt.Sprintf("it needs cluster level %d, and the cluster is at level %d", metadata.BalanceLevel, f.Level)
		return Decision{}
	}
	s := &step{Auto: a, Facts: f, settings: settingsOf(f.View.Layers()), image: f.View.Image}
	s.observe()
	if !maps.Equal(s.brokers, a.roles) {
		a.roles, a.queue, a.sharing, a.next = s.brokers, nil, false, f.Now
	}
	s.checkRunning()
	if len(s.running) > 0 || len(a.queue) > 0 && a.Paused == "" { // a short move is never seen running
		a.freed = f.Now.Add(s.lingers + reportAge)
	}
	s.dropBegun()
	if len(a.queue)+len(s.running) == 0 && a.sharing {
		s.recordShares()
		a.sharing, a.Status, a.next = false, Status{}, f.Now.Add(s.interval)
	}
	if len(a.queue) == 0 && !a.sharing && !f.Now.Before(a.next) {
		a.next = f.Now.Add(s.interval)
		s.planIfNeeded()
	}
	if len(a.queue) > 0 {
		s.begin()
	}
	if s.cannotCatchUp {
		a.Paused = cannotCatchUp
	} else if a.Paused == cannotCatchUp && len(s.running) > 0 {
		a.Paused = ""
	}
	a.Running, a.Waiting = len(s.running)+s.begun, len(a.queue)-s.begun
	return s.Decision
}

// planIfNeeded makes a plan if there is a cause.
func (s *step) planIfNeeded() {
	s.Status = Status{}
	// A broker that loses its replicas needs its share again when it returns.
	s.record(func(id metadata.BrokerID, had bool) bool { return had && s.brokers[id] != lost })
	if id, ok := s.lostWithReplicas(); ok {
		s.Cause = fmt.Sprintf("broker %d is dead", id)
		if s.Paused = s.minority(); s.Paused != "" {
			return
		}
		measures, _ := s.Measure(true)
		s.plan(measures, planner.Repair)
		if len(s.queue)+len(s.running) > 0 {
			return
		}
		s.Paused = cmp.Or(s.firstIn(starting), "its replicas have no other broker with room in a fitting rack, "+
			"too few in-sync replicas to copy from, or a store that does not answer")
	}
	if len(s.running) > 0 {
		return
	}
	cause, goal := s.newcomer(), planner.Even
	if cause == "" {
		cause, goal = s.fullDisk(), planner.Relieve
		if cause == "" {
			return
		}
	}
	s.Cause, s.Paused = cause, s.unhealthyReason()
	if s.Paused != "" {
		return
	}
	measures, trouble := s.Measure(true)
	s.Paused = trouble
	if trouble != "" {
		return
	}
	if _, full := s.fullIn(measures); goal == planner.Relieve && !full { // space was freed meanwhile
		s.Status = Status{}
		return
	}
	plan := s.plan(measures, goal)
	s.sharing = goal == planner.Even
	if s.sharing {
		s.blockedByStrays = s.findBlockedByStrays(plan, measures)
	}
	switch {
	case len(s.queue) > 0:
	case !s.sharing:
		s.Paused = "no other broker has room for its replicas"
	case len(s.blockedByStrays) > 0:
		s.recordShares()
		s.sharing = false
		s.Paused = fmt.Sprintf("logs that broker %d has set aside take the room for its share", s.blockedByStrays[0])
	}
}

func (s *step) recordShares() {
	s.record(func(id metadata.BrokerID, _ bool) bool {
		return s.brokers[id] == up && !slices.Contains(s.blockedByStrays, id)
	})
}

// findBlockedByStrays finds the new brokers that a plan would give more if their strays were gone.
func (s *step) findBlockedByStrays(plan planner.Plan, measures controller.Measures) (ids []metadata.BrokerID) {
	had, r := s.image.Configs(metadata.Balanced), s.request(measures, planner.Even)
	for i, b := range r.Brokers {
		id := metadata.BrokerID(b.ID)
		if _, old := had[strconv.Itoa(int(id))]; !old && measures.Disks[id].Strays > 0 {
			ids, r.Brokers[i].Used = append(ids, id), max(0, b.Used-measures.Disks[id].Strays)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	withoutStrays, _ := planner.Make(r) // as in plan
	return slices.DeleteFunc(ids, func(id metadata.BrokerID) bool {
		i := slices.IndexFunc(plan.Brokers, func(b planner.Share) bool { return b.Broker == int32(id) })
		return withoutStrays.Brokers[i].After.Bytes <= plan.Brokers[i].After.Bytes
	})
}

func (s *step) newcomer() string {
	had := s.image.Configs(metadata.Balanced)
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

func (s *step) fullDisk() string {
	if s.Now.Before(s.freed) {
		return ""
	}
	measures, _ := s.Measure(false)
	if id, full := s.fullIn(measures); full {
		return fmt.Sprintf("the disk of broker %d is nearly full", id)
	}
	return ""
}

// fullIn finds the first broker whose disk needs relief.
func (s *step) fullIn(m controller.Measures) (broker int32, found bool) {
	headroom := s.headroom(m)
	for _, id := range slices.Sorted(maps.Keys(headroom)) {
		if headroom[id] < 0 {
			return id, true
		}
	}
	return 0, false
}

// headroom is planner.Headroom of the brokers that have reported their disks.
func (s *step) headroom(m controller.Measures) map[int32]int64 {
	all := planner.Headroom(controller.Places(s.View, m))
	maps.DeleteFunc(all, func(id int32, _ int64) bool { return !reported(m, id) })
	return all
}

func reported(m controller.Measures, broker int32) bool {
	_, ok := m.Disks[metadata.BrokerID(broker)]
	return ok
}

// record stores which brokers have had their share, if that changes.
func (s *step) record(has func(id metadata.BrokerID, had bool) bool) {
	old := s.image.Configs(metadata.Balanced)
	c := metadata.SetConfigs{Resource: metadata.Balanced, Set: map[string]string{}}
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

// plan fills the queue.
func (s *step) plan(measures controller.Measures, goal planner.Goal) planner.Plan {
	plan, _ := planner.Make(s.request(measures, goal)) // with KeepRacks, and no Factor, everything fits
	s.goal, s.queue = goal, plan.Moves
	if len(plan.Moves) > 0 {
		s.Planned = &plan.Summary
	}
	return plan
}

func (s *step) request(measures controller.Measures, goal planner.Goal) planner.Request {
	r := controller.Layout(s.View, measures, goal)
	r.KeepRacks = true
	for i, b := range r.Brokers {
		switch state := s.brokers[metadata.BrokerID(b.ID)]; {
		case state == lost && goal == planner.Repair:
			r.Brokers[i].Role = planner.Leaving
		case state != up || !reported(measures, b.ID):
			r.Brokers[i].Role = planner.Closed
		}
	}
	avoid := map[controller.Partition][]int32{}
	s.left = slices.DeleteFunc(s.left, func(d departure) bool { return s.Now.Sub(d.at) > returnCooldown })
	for _, d := range s.left {
		if d.goal <= goal { // a more urgent cause may undo what a lesser one did
			avoid[d.Partition] = append(avoid[d.Partition], d.broker)
		}
	}
	for i := range r.Partitions {
		p := &r.Partitions[i]
		m, _ := s.find(p.Topic, p.Index)
		p.Avoid = avoid[m.name()]
		p.Fixed = slices.ContainsFunc(m.Replicas, s.isLost) && s.whyNotMovable(m, measures) != ""
	}
	return r
}
