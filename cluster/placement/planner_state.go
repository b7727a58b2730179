package placement

import (
	"cmp"
	"math"
	"slices"
)

// minWeight is the size that an empty replica counts as, so that a cluster without data is balanced
// by replica count.
const minWeight = 8 << 10

// state is the cluster after the plan's steps so far. Brokers are identified by their index in
// brokers, and those with RoleAcceptsReplicas come first.
type state struct {
	PlanRequest
	brokers        []broker
	open           int
	parts          []part
	topics         []topic
	bytes, traffic loadMetric
	dataFraction   float64 // the fraction of the total weight that is real data, not minWeight
	steps          int
}

type broker struct {
	Broker
	rack int
	room int64 // bytes that the broker can still take; negative above usageCeiling
	full bool  // the broker is so far above usageCeiling that replicas must move off it
}

func (b broker) headroom() int64 { return b.room + int64(usageMargin*float64(b.Capacity)) }

type topic struct {
	parts  []part
	count  []int32 // replicas, by open broker
	pinned bool    // all partitions of the topic are pinned
}

type part struct {
	origin, current []int  // the partition's brokers before the plan, and now
	inline          [6]int // backs origin and current if they fit, which saves a cache miss
	size            int64  // Bytes, or an estimate
	// pinned indicates that every rack has the same number of this partition's replicas, so none
	// can change its rack. It only shortens searches.
	pinned bool
	topic  *topic
	Partition
}

func (p *part) isOn(b int) bool     { return slices.Contains(p.current, b) }
func (p *part) isOrigin(b int) bool { return slices.Contains(p.origin, b) }
func (p *part) weight() int64       { return max(p.size, minWeight) }

func newState(r PlanRequest) *state {
	s := &state{PlanRequest: r, parts: make([]part, len(r.Partitions))}
	place := s.numberBrokers()
	for i := range s.parts {
		p := &s.parts[i]
		p.Partition = r.Partitions[i]
		n := len(p.Replicas)
		both := slices.Grow(p.inline[:0], 2*n)[:2*n]
		p.origin, p.current = both[:n:n], both[n:]
		for at, id := range p.Replicas {
			p.origin[at], p.current[at] = place(id), place(id)
		}
	}
	s.groupTopics()
	s.bytes = loadMetric{of: (*part).weight, load: make([]int64, len(s.brokers))}
	s.traffic = loadMetric{of: func(p *part) int64 { return p.Traffic }, load: make([]int64, len(s.brokers))}
	var data, weight float64
	for i := range s.parts {
		p := &s.parts[i]
		for _, b := range p.current {
			s.addToBrokerTotals(p, b, 1)
		}
		data, weight = data+float64(p.size), weight+float64(p.weight())
	}
	s.dataFraction = data / max(weight, 1)
	s.computeDiskRoom()
	return s
}

// numberBrokers indexes the brokers, and returns a function that maps a broker id to its index.
// That function adds brokers that the request does not list.
func (s *state) numberBrokers() func(id int32) int {
	places, racks := map[int32]int{}, map[string]int{}
	add := func(b Broker) int {
		at := len(s.brokers)
		rack, known := racks[b.Rack]
		if !known || b.Rack == "" {
			rack, racks[b.Rack] = at, at
		}
		places[b.ID], s.brokers = at, append(s.brokers, broker{Broker: b, rack: rack})
		return at
	}
	sorted := slices.SortedFunc(slices.Values(s.Brokers), func(a, b Broker) int { return cmp.Compare(a.ID, b.ID) })
	for _, open := range []bool{true, false} {
		s.open = len(s.brokers)
		for _, b := range sorted {
			if b.Role == RoleAcceptsReplicas == open {
				add(b)
			}
		}
	}
	return func(id int32) int {
		if at, ok := places[id]; ok {
			return at
		}
		return add(Broker{ID: id, Unavailable: true})
	}
}

// groupTopics groups the partitions by topic. It estimates an unknown size as the mean of the
// topic's other partitions, or else of the cluster's.
func (s *state) groupTopics() {
	usual := meanSize(s.parts, 0)
	for rest := s.parts; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Topic == rest[0].Topic {
			n++
		}
		s.topics, rest = append(s.topics, topic{parts: rest[:n], count: make([]int32, s.open)}), rest[n:]
	}
	for i := range s.topics {
		t := &s.topics[i]
		estimate := meanSize(t.parts, usual)
		for j := range t.parts {
			p := &t.parts[j]
			p.topic, p.size = t, p.Bytes
			if p.size < 0 {
				p.size = estimate
			}
		}
	}
}

func meanSize(parts []part, otherwise int64) int64 {
	var sum, n int64
	for i := range parts {
		if size := parts[i].Bytes; size >= 0 {
			sum, n = sum+size, n+1
		}
	}
	if n == 0 {
		return otherwise
	}
	return sum / n
}

// A disk accepts replicas until its usage reaches usageCeiling. Replicas move off it once its usage
// is usageMargin above the ceiling. If the cluster as a whole is fuller than that, the ceiling is
// usageMargin above the average usage.
const (
	usageCeiling = 0.80
	usageMargin  = 0.05
)

func (s *state) computeDiskRoom() {
	var used, capacity float64
	for _, b := range s.brokers[:s.open] {
		if b.Capacity > 0 {
			used, capacity = used+float64(b.Used), capacity+float64(b.Capacity)
		}
	}
	limit := min(max(usageCeiling, used/max(capacity, 1)+usageMargin), 1)
	for i := range s.brokers {
		b := &s.brokers[i]
		b.room = math.MaxInt64 / 2
		if b.Capacity > 0 {
			b.room = int64(limit*float64(b.Capacity)) - b.Used
			b.full = i < s.open && b.headroom() < 0
		}
	}
}

// addToBrokerTotals adds a replica of p to the totals of broker b, or subtracts it if sign is -1.
func (s *state) addToBrokerTotals(p *part, b int, sign int64) {
	if b < s.open {
		p.topic.count[b] += int32(sign)
	}
	s.bytes.load[b] += sign * p.weight()
	s.traffic.load[b] += sign * p.Traffic
	s.brokers[b].room -= sign * p.size
}

// move moves a replica of p between two brokers. The new replica takes the old one's position in
// the replica list.
func (s *state) move(p *part, from, to int) {
	p.current[slices.Index(p.current, from)] = to
	s.addToBrokerTotals(p, from, -1)
	s.addToBrokerTotals(p, to, 1)
	s.steps++
}

// rackSharingIncrease returns how many more replicas of the same partition a replica would share
// its rack with after a move.
func (s *state) rackSharingIncrease(p *part, from, to int) int {
	return s.replicasInRack(p, from, to) - s.replicasInRack(p, from, from)
}

// replicasInRack counts the replicas of p in the rack of broker b, without the one on the broker
// except.
func (s *state) replicasInRack(p *part, except, b int) (n int) {
	for _, other := range p.current {
		if other != except && s.brokers[other].rack == s.brokers[b].rack {
			n++
		}
	}
	return n
}

// accepts reports whether a broker may hold a replica of p, regardless of its disk space.
func (s *state) accepts(p *part, to int) bool {
	return !p.isOn(to) && (p.isOrigin(to) || !slices.Contains(p.Avoid, s.brokers[to].ID))
}

// mayMove reports whether a replica may move between two brokers, for any move that is not
// mandatory.
func (s *state) mayMove(p *part, from, to int) bool {
	return !p.Fixed && (s.Goal >= GoalSpreadTopics || !p.isOrigin(from)) && s.fits(p, from, to)
}

func (s *state) fits(p *part, from, to int) bool {
	return s.accepts(p, to) && p.size <= s.brokers[to].room && s.rackSharingIncrease(p, from, to) <= 0
}

// largestFirst lists the partitions that the plan may change, the largest first, so that the small
// ones can even out what remains.
func (s *state) largestFirst(keep func(*part) bool) (parts []*part) {
	for i := range s.parts {
		if p := &s.parts[i]; !p.Fixed && keep(p) {
			parts = append(parts, p)
		}
	}
	slices.SortStableFunc(parts, func(a, b *part) int { return cmp.Compare(b.size, a.size) })
	return parts
}

// restoreReplicaOrder puts the replicas that do not move back into their original order. New
// replicas take the positions of the removed ones.
func (s *state) restoreReplicaOrder() {
	var added, order []int
	for i := range s.parts {
		p := &s.parts[i]
		added = slices.DeleteFunc(append(added[:0], p.current...), p.isOrigin)
		next := 0
		order = order[:0]
		for _, b := range p.origin {
			if p.isOn(b) {
				order = append(order, b)
			} else if next < len(added) {
				order, next = append(order, added[next]), next+1
			}
		}
		order = append(order, added[next:]...)
		copy(p.current, order)
	}
}
