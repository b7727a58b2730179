package placement

import (
	"cmp"
	"math"
	"slices"
)

// spreader balances how many replicas, or leaderships, of one topic each open broker has.
//
// It moves one at a time from the broker with the most to the one with the fewest, so nothing moves
// twice. Where racks or replica lists allow no direct move, a chain of moves through other brokers
// may be possible. If there is no such chain either, the placement is as even as it can be.
type spreader struct {
	canMove func(p *part, from, to int) bool
	move    func(p *part, from, to int)
	// barred reports whether nothing may move between two brokers. It may be nil.
	barred func(from, to int) bool
	// rank rates a partition as the candidate for a step. Up to choices candidates are compared,
	// and the one with the lowest rank is moved.
	rank    func(p *part, from, to int) int64
	choices int
	load    []int64 // decides between brokers with the same count

	held    [][]*part // by broker
	bytes   []int64   // by broker, the total size of the partitions in held
	cursor  []int     // where the next search in held begins
	order   []int     // the brokers, the one with the fewest first
	blocked []int     // by pair of brokers: the last turn in which no move was possible
	turn    int
}

func (x *spreader) prepare(brokers int) {
	x.held, x.bytes, x.cursor = make([][]*part, brokers), make([]int64, brokers), make([]int, brokers)
	x.blocked = make([]int, brokers*brokers)
	for b := range brokers {
		x.order = append(x.order, b)
	}
}

// spread evens out a topic. holders returns the brokers that count for a partition.
func (x *spreader) spread(t *topic, holders func(*part) []int) {
	x.turn++
	for b := range x.held {
		x.held[b], x.bytes[b], x.cursor[b], x.order[b] = x.held[b][:0], 0, 0, b
	}
	for i := range t.parts {
		p := &t.parts[i]
		for _, b := range holders(p) {
			if b < len(x.held) {
				x.held[b], x.bytes[b] = append(x.held[b], p), x.bytes[b]+p.weight()
			}
		}
	}
	for more := true; more; {
		slices.SortFunc(x.order, func(a, b int) int {
			return cmp.Or(x.countDifference(a, b), cmp.Compare(x.load[a], x.load[b]), b-a)
		})
		more = x.moveDirectly() || x.moveViaChain()
	}
}

// countDifference returns how many more replicas or leaderships of the topic broker a has than
// broker b.
func (x *spreader) countDifference(a, b int) int { return len(x.held[a]) - len(x.held[b]) }

func (x *spreader) moveDirectly() bool {
	for _, from := range slices.Backward(x.order) {
		for _, to := range x.order {
			if x.countDifference(from, to) < 2 {
				break
			}
			pair := &x.blocked[from*len(x.held)+to]
			if *pair == x.turn {
				continue
			}
			if at := x.pickPartition(from, to); at != none {
				x.transferPartition(at, from, to)
				return true
			}
			*pair = x.turn
		}
	}
	return false
}

// pickPartition returns the index in held[from] of the best partition to move between two brokers,
// or the constant none.
func (x *spreader) pickPartition(from, to int) int {
	if x.barred != nil && x.barred(from, to) {
		return none
	}
	list := x.held[from]
	best, lowest, seen := none, int64(math.MaxInt64), 0
	for n := 0; n < len(list) && seen < x.choices; n++ {
		at := x.cursor[from] % len(list)
		x.cursor[from] = at + 1
		if !x.canMove(list[at], from, to) {
			continue
		}
		seen++
		if rank := x.rank(list[at], from, to); rank < lowest {
			best, lowest = at, rank
		}
	}
	return best
}

func (x *spreader) transferPartition(at, from, to int) {
	list := x.held[from]
	p := list[at]
	list[at] = list[len(list)-1]
	x.held[from], x.held[to] = list[:len(list)-1], append(x.held[to], p)
	x.bytes[from], x.bytes[to] = x.bytes[from]-p.weight(), x.bytes[to]+p.weight()
	x.move(p, from, to)
}

// moveViaChain searches breadth first for a chain of brokers in which each passes one replica or
// leadership to the next, from a broker with many to one with at least two fewer.
func (x *spreader) moveViaChain() bool {
	previous := slices.Repeat([]int{none}, len(x.held))
	for _, first := range slices.Backward(x.order) {
		if x.countDifference(first, x.order[0]) < 2 {
			break
		}
		if previous[first] != none {
			continue
		}
		previous[first] = first
		for queue := []int{first}; len(queue) > 0; queue = queue[1:] {
			from := queue[0]
			for _, to := range x.order {
				if previous[to] != none || x.pickPartition(from, to) == none {
					continue
				}
				previous[to], queue = from, append(queue, to)
				if x.countDifference(first, to) >= 2 && x.applyChain(previous, first, to) {
					for n := x.countDifference(first, to) / 4; n > 0 && x.applyChain(previous, first, to); n-- {
					}
					return true
				}
			}
		}
	}
	return false
}

// applyChain makes the moves of a chain, the last one first. If one is impossible, it makes none.
func (x *spreader) applyChain(previous []int, first, to int) bool {
	if to == first {
		return true
	}
	from := previous[to]
	at := x.pickPartition(from, to)
	if at == none {
		return false
	}
	p := x.held[from][at]
	x.transferPartition(at, from, to)
	if x.applyChain(previous, first, from) {
		return true
	}
	x.transferPartition(slices.Index(x.held[to], p), to, from)
	return false
}

// spreadTopics spreads each topic's replicas, the topics with the largest partitions first.
func (s *state) spreadTopics() {
	var uneven []*topic
	for i := range s.topics {
		if t := &s.topics[i]; s.open > 0 && slices.Max(t.count)-slices.Min(t.count) > 1 {
			uneven = append(uneven, t)
		}
	}
	slices.SortStableFunc(uneven, func(a, b *topic) int { return cmp.Compare(b.parts[0].size, a.parts[0].size) })
	x := &spreader{canMove: s.mayMove, move: s.move, choices: 16, load: s.bytes.load}
	x.rank = func(p *part, from, to int) int64 {
		// ideal is the partition size that gives both brokers the same bytes once their replica
		// counts are equal.
		ideal := (x.bytes[from] - x.bytes[to]) / int64(max(x.countDifference(from, to), 1))
		const costly = 1 << 56 // more than any difference of sizes
		return int64(p.extraCopies(from, to))*costly + max(p.weight()-ideal, ideal-p.weight())
	}
	x.prepare(s.open)
	for _, t := range uneven {
		steps, before := s.steps, slices.Clone(t.count)
		x.barred = func(from, to int) bool { return t.pinned && s.brokers[from].rack != s.brokers[to].rack }
		x.spread(t, func(p *part) []int { return p.current })
		if slices.Equal(before, t.count) {
			s.steps = steps // moves that were undone do not count as progress
		}
	}
}

// extraCopies returns by how many replicas the plan's copying grows if p moves between two brokers:
// 1, 0 or -1.
func (p *part) extraCopies(from, to int) int { return oneIf(p.isOrigin(from)) - oneIf(p.isOrigin(to)) }
