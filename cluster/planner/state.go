package planner

import (
	"cmp"
	"math"
	"slices"
)

// minWeight is what an empty replica weighs. So a cluster without data is evened by its replicas.
const minWeight = 8 << 10

// state is the cluster with the steps so far carried out. Brokers are numbered by their place in
// brokers, and the open ones come first.
type state struct {
	Request
	brokers        []broker
	open           int
	parts          []part
	topics         []topic
	bytes, traffic measure
	data           float64 // the share of all weight that is no minWeight
	steps          int
}

type broker struct {
	Broker
	rack int
	room int64 // bytes that it may still take; negative above the ceiling
	full bool  // it is so far above the ceiling that it must be relieved
}

func (b broker) headroom() int64 { return b.room + int64(margin*float64(b.Capacity)) }

type topic struct {
	parts  []part
	count  []int32 // replicas, by open broker
	pinned bool    // all its partitions are
}

type part struct {
	origin, on []int  // its brokers before the plan, and now
	inline     [6]int // holds both in the usual case, which saves a cache miss in every search
	size       int64  // Bytes, or an estimate
	// pinned says that every rack has the same number of its replicas, so none can change its rack.
	// It only shortens searches.
	pinned bool
	topic  *topic
	Partition
}

func (p *part) isOn(b int) bool     { return slices.Contains(p.on, b) }
func (p *part) isOrigin(b int) bool { return slices.Contains(p.origin, b) }
func (p *part) weight() int64       { return max(p.size, minWeight) }

func newState(r Request) *state {
	s := &state{Request: r, parts: make([]part, len(r.Partitions))}
	place := s.numberBrokers()
	for i := range s.parts {
		p := &s.parts[i]
		p.Partition = r.Partitions[i]
		n := len(p.Replicas)
		both := slices.Grow(p.inline[:0], 2*n)[:2*n]
		p.origin, p.on = both[:n:n], both[n:]
		for at, id := range p.Replicas {
			p.origin[at], p.on[at] = place(id), place(id)
		}
	}
	s.groupTopics()
	s.bytes = measure{of: (*part).weight, load: make([]int64, len(s.brokers))}
	s.traffic = measure{of: func(p *part) int64 { return p.Traffic }, load: make([]int64, len(s.brokers))}
	var data, weight float64
	for i := range s.parts {
		p := &s.parts[i]
		for _, b := range p.on {
			s.count(p, b, 1)
		}
		data, weight = data+float64(p.size), weight+float64(p.weight())
	}
	s.data = data / max(weight, 1)
	s.measureRoom()
	return s
}

// numberBrokers returns the function that finds a broker's number, and adds those not listed.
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
			if b.Role == Open == open {
				add(b)
			}
		}
	}
	return func(id int32) int {
		if at, ok := places[id]; ok {
			return at
		}
		return add(Broker{ID: id, Away: true})
	}
}

// groupTopics also estimates unknown sizes: as the topic's other partitions, else as the cluster's.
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

// A disk takes replicas up to the ceiling, and is relieved when it is a margin above that. In a
// cluster that is fuller as a whole, the ceiling is a margin above the average.
const (
	ceiling = 0.80
	margin  = 0.05
)

func (s *state) measureRoom() {
	var used, capacity float64
	for _, b := range s.brokers[:s.open] {
		if b.Capacity > 0 {
			used, capacity = used+float64(b.Used), capacity+float64(b.Capacity)
		}
	}
	limit := min(max(ceiling, used/max(capacity, 1)+margin), 1)
	for i := range s.brokers {
		b := &s.brokers[i]
		b.room = math.MaxInt64 / 2
		if b.Capacity > 0 {
			b.room = int64(limit*float64(b.Capacity)) - b.Used
			b.full = i < s.open && b.headroom() < 0
		}
	}
}

// count adds a replica to the sums, or with -1 takes it out.
func (s *state) count(p *part, b int, sign int64) {
	if b < s.open {
		p.topic.count[b] += int32(sign)
	}
	s.bytes.load[b] += sign * p.weight()
	s.traffic.load[b] += sign * p.Traffic
	s.brokers[b].room -= sign * p.size
}

// move is one step. The new replica takes the old one's place in the order.
func (s *state) move(p *part, from, to int) {
	p.on[slices.Index(p.on, from)] = to
	s.count(p, from, -1)
	s.count(p, to, 1)
	s.steps++
}

// crowding is how many more of its replicas a replica would share a rack with after a move.
func (s *state) crowding(p *part, from, to int) int {
	return s.neighbours(p, from, to) - s.neighbours(p, from, from)
}

// neighbours counts the replicas in the rack of b, without the one on except.
func (s *state) neighbours(p *part, except, b int) (n int) {
	for _, other := range p.on {
		if other != except && s.brokers[other].rack == s.brokers[b].rack {
			n++
		}
	}
	return n
}

// accepts reports whether a broker may hold a replica of p, whatever its disk.
func (s *state) accepts(p *part, to int) bool {
	return !p.isOn(to) && (p.isOrigin(to) || !slices.Contains(p.Avoid, s.brokers[to].ID))
}

// mayMove has the rules that hold for every step that is not forced.
func (s *state) mayMove(p *part, from, to int) bool {
	return !p.Fixed && (s.Goal >= Spread || !p.isOrigin(from)) && s.fits(p, from, to)
}

func (s *state) fits(p *part, from, to int) bool {
	return s.accepts(p, to) && p.size <= s.brokers[to].room && s.crowding(p, from, to) <= 0
}

// largestFirst lists the partitions that may change. Small ones come last, and fill the gaps.
func (s *state) largestFirst(keep func(*part) bool) (parts []*part) {
	for i := range s.parts {
		if p := &s.parts[i]; !p.Fixed && keep(p) {
			parts = append(parts, p)
		}
	}
	slices.SortStableFunc(parts, func(a, b *part) int { return cmp.Compare(b.size, a.size) })
	return parts
}

// restoreOrder puts the replicas that stay back into their order, which steps may have changed. New
// replicas take the places of those that go.
func (s *state) restoreOrder() {
	var added, order []int
	for i := range s.parts {
		p := &s.parts[i]
		added = slices.DeleteFunc(append(added[:0], p.on...), p.isOrigin)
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
		copy(p.on, order)
	}
}
