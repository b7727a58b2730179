// Package placement plans partition reassignments. It is the only planner: kctl, the console,
// decommissions and karst.balance=auto all call NewPlan with a PlanRequest that describes the
// cluster. SpreadOverDisks plans the moves between one broker's log directories.
//
// A plan follows these rules, the most important first:
//
//  1. A partition's replicas are spread over the racks as evenly as the brokers allow.
//  2. No replica goes to a disk that is nearly full, and replicas are moved off such a disk.
//  3. The number of each topic's replicas, and of its preferred leaders, differs by at most one
//     between brokers.
//  4. Brokers hold about the same number of bytes, and then receive about the same traffic.
//
// A plan is built in steps, and no step undoes what a more important rule has achieved. A replica
// that the plan already moves can go elsewhere at no extra cost, so such steps are tried first.
// Rule 4 has hysteresis: it starts at a larger difference than it stops at, so a second plan is
// empty even if the logs have grown meanwhile. The same input always gives the same plan.
package placement

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// UnknownSize is a size that no broker has reported.
const UnknownSize = -1

// BrokerRole determines what a plan may do with a broker.
type BrokerRole int8

// The roles that a broker can have in a plan.
const (
	RoleNoNewReplicas   BrokerRole = iota // keeps its replicas and gets none; so does a broker that is not listed
	RoleAcceptsReplicas                   // may gain and lose replicas
	RoleLeaving                           // must lose all its replicas
)

// Broker is a broker as the planner sees it.
type Broker struct {
	ID   int32
	Rack string // if empty, the broker counts as a rack of its own
	Role BrokerRole
	// Unavailable indicates that the broker is down or draining, so it leads nothing. That affects
	// only the plan's summary, not its reassignments.
	Unavailable bool
	// Capacity and Used are the size and usage of the broker's disks in bytes, including files that
	// are not Karst's; see EffectiveDiskUsage. Capacity is 0 if it is unknown.
	Capacity, Used int64
}

// Partition is a partition as it will be when its running reassignment, if any, has finished.
type Partition struct {
	Topic             string
	Index             int32
	Replicas          []int32 // the preferred leader first
	ReplicationFactor int     // the wanted number of replicas; 0 keeps the current number
	Bytes             int64   // local size of one replica, without what is only in the object store; or UnknownSize
	Traffic           int64   // bytes per second that producers write: an equal share of the topic's traffic
	Fixed             bool    // the partition counts towards load, but must not be reassigned
	Avoid             []int32 // brokers that must not get a new replica of the partition
	Removing          []int32 // replicas that the running reassignment removes, which already have the data
}

// Goal determines how much a plan may change.
type Goal int8

// The goals of a plan. Each goal includes the goals before it.
const (
	GoalRepair        Goal = iota // empty the leaving brokers, and reach each partition's ReplicationFactor
	GoalFreeFullDisks             // also move replicas off full disks
	GoalSpreadTopics              // also spread each topic over racks and brokers
	GoalEvenLoad                  // also balance bytes and traffic
)

// PlanRequest is the input of a plan.
type PlanRequest struct {
	Brokers    []Broker
	Partitions []Partition // the partitions of a topic must be adjacent
	Goal       Goal
	// KeepRacks leaves a replica on a leaving broker if no other broker can take it, or if moving
	// it would spread its partition over fewer racks.
	KeepRacks bool
}

// Reassignment gives a partition other replicas, or another preferred leader.
type Reassignment struct {
	Topic    string
	Index    int32
	From, To []int32
	Bytes    int64 // the bytes to copy, for all new replicas together
}

// A plan's summary uses the types that brokers send to kctl.
type (
	Summary       = kctlmsg.RebalancePlan
	BrokerSummary = kctlmsg.BrokerRebalancePlan
	Load          = kctlmsg.BrokerLoad
)

// Plan is the result of NewPlan.
type Plan struct {
	Reassignments []Reassignment // in the order of the request
	Summary
}

// EstimateDuration returns how long a plan's replication takes if each broker sends, and fetches,
// at most rate bytes per second. If producers write faster than that, ends is false, and d is the
// time that it takes once they stop.
func EstimateDuration(s Summary, rate int64) (d time.Duration, ends bool) {
	const longest = 100 * 365 * 24 * 3600 // seconds; more would overflow
	ends = !slices.ContainsFunc(s.Brokers, func(b BrokerSummary) bool { return b.Traffic >= rate })
	for _, b := range s.Brokers {
		// On average, half of the new replicas must also replicate their producers' ongoing writes.
		left := rate - int64(oneIf(ends))*b.Traffic/2
		seconds := max(float64(b.In)/float64(left), float64(b.Out)/float64(rate))
		d = max(d, time.Duration(min(seconds, longest)*float64(time.Second)))
	}
	return d, ends
}

// DiskHeadroom returns how many more bytes each open broker can take before a plan would move
// replicas off its disk. It is negative for a broker that is already that full.
func DiskHeadroom(brokers []Broker) map[int32]int64 {
	s, all := newState(PlanRequest{Brokers: brokers}), map[int32]int64{}
	for _, b := range s.brokers[:s.open] {
		all[b.ID] = b.headroom()
	}
	return all
}

// TooFewBrokersError means that a partition has more replicas than there are brokers for it.
type TooFewBrokersError struct {
	Topic             string
	Index             int32
	Replicas, Brokers int
}

func (e *TooFewBrokersError) Error() string {
	return fmt.Sprintf("%s-%d: cannot place %d replicas on %d brokers", e.Topic, e.Index, e.Replicas, e.Brokers)
}

// NewPlan plans reassignments. It does not modify the request. Error: *TooFewBrokersError.
func NewPlan(r PlanRequest) (Plan, error) {
	s := newState(r)
	if err := s.makeMandatoryMoves(); err != nil {
		return Plan{}, err
	}
	s.improvePlacement()
	s.restoreReplicaOrder()
	s.spreadLeaders()
	return s.plan(), nil
}

// improvePlacement changes the placement until no rule can improve it further, which is why a
// second plan is empty.
func (s *state) improvePlacement() {
	if s.Goal == GoalFreeFullDisks {
		s.relieveFullDisks()
	}
	if s.Goal < GoalSpreadTopics && s.steps == 0 {
		return
	}
	for fineTuned := false; ; {
		before := s.steps
		if s.Goal >= GoalFreeFullDisks {
			s.relieveFullDisks()
		}
		s.spreadRacks()
		s.pinPartitionsToRacks()
		s.spreadTopics()
		if s.Goal == GoalEvenLoad {
			s.balanceLoad(&s.bytes, bytesBegin, math.MaxInt)
		}
		if !fineTuned && s.steps > 0 { // data is copied anyway, so balance to well below the threshold
			fineTuned = true
			s.fineTuneBytes()
			continue
		}
		if s.steps == before && s.Goal == GoalEvenLoad {
			s.balanceLoad(&s.traffic, trafficBegin, math.MaxInt)
		}
		if s.steps == before {
			return
		}
	}
}

func (s *state) plan() (plan Plan) {
	shares := make([]BrokerSummary, len(s.brokers))
	count := func(p *part, on []int, load func(*BrokerSummary) *Load) {
		led := false
		for _, b := range on {
			l := load(&shares[b])
			l.Replicas, l.Bytes = l.Replicas+1, l.Bytes+p.size
			if !led && !s.brokers[b].Unavailable {
				l.Leaders, led = l.Leaders+1, true
			}
		}
	}
	for i := range s.parts {
		p := &s.parts[i]
		count(p, p.origin, func(b *BrokerSummary) *Load { return &b.Before })
		count(p, p.current, func(b *BrokerSummary) *Load { return &b.After })
		if p.Bytes < 0 {
			plan.Estimated++
		}
		if slices.Equal(p.origin, p.current) {
			continue
		}
		m := Reassignment{Topic: p.Topic, Index: p.Index, From: p.Replicas, To: make([]int32, len(p.current))}
		for at, b := range p.current {
			m.To[at] = s.brokers[b].ID
			if p.isOrigin(b) || len(p.origin) == 0 || slices.Contains(p.Removing, m.To[at]) {
				continue
			}
			m.Bytes, plan.Replicas = m.Bytes+p.size, plan.Replicas+1
			shares[b].In, shares[b].Traffic = shares[b].In+p.size, shares[b].Traffic+p.Traffic
			shares[p.origin[0]].Out += p.size
		}
		plan.Reassignments, plan.Bytes = append(plan.Reassignments, m), plan.Bytes+m.Bytes
	}
	for i, b := range s.brokers {
		shares[i].Broker = b.ID
	}
	slices.SortFunc(shares, func(a, b BrokerSummary) int { return int(a.Broker) - int(b.Broker) })
	plan.Brokers, plan.Partitions = shares, len(plan.Reassignments)
	return plan
}
