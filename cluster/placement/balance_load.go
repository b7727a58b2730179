package placement

import (
	"cmp"
	"slices"
)

// loadMetric is a quantity that is balanced between brokers: bytes or traffic.
type loadMetric struct {
	of   func(*part) int64
	load []int64 // by broker
	// sorted holds the partitions that may be reassigned, in ascending order of this metric. It is
	// built on first use.
	sorted []*part
}

// tradeThresholds holds the thresholds that decide whether a trade of replicas between two brokers
// is worth making.
type tradeThresholds struct {
	percent       int64 // one broker's load must exceed the other's by this percentage
	minDifference int64 // and also by at least this absolute amount
	// maxCost is how many units of data may be copied for each unit by which the two brokers' loads
	// get closer to their mean.
	maxCost int64
	// exact allows trades only from a broker above the average to one below it, and only until
	// either reaches the average.
	exact bool
}

// Balancing begins only when brokers differ by the thresholds bytesBegin or trafficBegin.
// fineTuneBytes then continues down to the much smaller thresholds bytesFree and bytesEnd. This
// hysteresis ensures that a second plan is empty.
var (
	bytesBegin   = []tradeThresholds{{percent: 14, maxCost: 1, exact: true}, {percent: 14, maxCost: 4}}
	trafficBegin = []tradeThresholds{{percent: 20, minDifference: 1 << 20}, {percent: 50, minDifference: 1 << 20, maxCost: 2}}
	bytesFree    = []tradeThresholds{{percent: 3, exact: true}, {percent: 3}}
	bytesEnd     = []tradeThresholds{{percent: 6, maxCost: 1, exact: true}, {percent: 10, maxCost: 2}, {percent: 12, maxCost: 6}}
)

// fineTuneBudget bounds how many replicas fineTuneBytes examines. Only large clusters reach this
// limit, and their many partitions make them nearly balanced already.
const fineTuneBudget = 2_000_000

func (s *state) fineTuneBytes() {
	thresholds := bytesFree
	if s.Goal == GoalEvenLoad {
		thresholds = slices.Concat(bytesFree, bytesEnd)
	}
	s.balanceLoad(&s.bytes, thresholds, fineTuneBudget)
}

// balanceLoad moves and swaps replicas between brokers until none of the given sets of thresholds
// allows another trade. After each pass that made a trade, it starts again with the first, cheapest
// set. Every trade lowers the sum of the squared loads, so the loop ends.
func (s *state) balanceLoad(m *loadMetric, thresholds []tradeThresholds, budget int) {
	if s.open < 2 {
		return
	}
	t := loadBalancer{state: s, m: m, budget: budget, means: s.targetLoads(m), meanBytes: s.targetLoads(&s.bytes)}
	for i := 0; i < len(thresholds); i++ {
		before := s.steps
		t.tradeBetweenAllPairs(thresholds[i])
		if s.steps > before {
			i, t.held = -1, nil
		}
	}
}

// targetLoads returns the load that each open broker would have if the cluster were balanced. That
// is the cluster's average, or the average of the broker's rack if no replica can change racks.
func (s *state) targetLoads(m *loadMetric) []int64 {
	apart := !slices.ContainsFunc(s.topics, func(t topic) bool { return !t.pinned })
	means := make([]int64, s.open)
	for b := range means {
		var n int64
		for other, load := range m.load[:s.open] {
			if !apart || s.brokers[other].rack == s.brokers[b].rack {
				means[b], n = means[b]+load, n+1
			}
		}
		means[b] /= n
	}
	return means
}

// loadBalancer moves load from a heavily loaded broker to a lightly loaded one. A trade moves one
// replica, or exchanges a large replica for a small one. Either leaves each topic as evenly spread
// as it was.
type loadBalancer struct {
	*state
	tradeThresholds
	m                *loadMetric
	means, meanBytes []int64
	budget           int
	heavy, light     int
	// held lists each broker's replicas, the smallest first. unpinned lists only those that may
	// change their rack. Both are rebuilt after a round with trades.
	held, unpinned [][]*part
}

// tradeBetweenAllPairs lets each pair of brokers move or swap replicas once, the most unequal pair
// first.
func (t *loadBalancer) tradeBetweenAllPairs(e tradeThresholds) {
	t.tradeThresholds = e
	order := make([]int, t.open)
	for b := range order {
		order[b] = b
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(t.m.load[a], t.m.load[b]) })
	for _, t.heavy = range slices.Backward(order) {
		for _, t.light = range order {
			if t.budget > 0 && t.loadsDifferEnough() && t.loadToMove() > 0 {
				t.trade()
			}
		}
	}
}

// loadsDifferEnough reports whether the loads of the two brokers differ by more than the current
// thresholds. The percentage is a tolerance for growing logs, so it applies only to real data and
// not to minWeight.
func (t *loadBalancer) loadsDifferEnough() bool {
	base := float64(t.m.load[t.light])
	if t.m == &t.bytes {
		base *= t.dataFraction
	}
	return t.m.load[t.heavy]-t.m.load[t.light] > max(t.minDifference, int64(base/100*float64(t.percent)))
}

// loadToMove returns how much load should still move from the heavy broker to the light one.
func (t *loadBalancer) loadToMove() int64 {
	heavy, light := t.m.load[t.heavy], t.m.load[t.light]
	switch {
	case t.exact:
		mean := t.means[t.light]
		if amount := min(heavy-t.means[t.heavy], mean-light); float64(amount) > float64(mean)*t.dataFraction/500 {
			return amount
		}
		return 0 // searching for such small gains would dominate the planning time
	case t.maxCost > 0 && !t.loadsDifferEnough():
		return 0
	}
	return max(0, heavy-light) / 2
}

// movableReplicas lists the replicas that may go from one broker to the other, the lightest first.
func (t *loadBalancer) movableReplicas(from, to int) (parts []*part) {
	if t.m.sorted == nil {
		for i := range t.parts {
			if !t.parts[i].Fixed {
				t.m.sorted = append(t.m.sorted, &t.parts[i])
			}
		}
		slices.SortStableFunc(t.m.sorted, func(a, b *part) int { return cmp.Compare(t.m.of(a), t.m.of(b)) })
	}
	if t.held == nil {
		t.held, t.unpinned = make([][]*part, len(t.brokers)), make([][]*part, len(t.brokers))
		for _, p := range t.m.sorted {
			for _, b := range p.current {
				t.held[b] = append(t.held[b], p)
				if !p.pinned {
					t.unpinned[b] = append(t.unpinned[b], p)
				}
			}
		}
	}
	list := t.held[from]
	if t.brokers[from].rack != t.brokers[to].rack {
		list = t.unpinned[from]
	}
	for _, p := range list {
		if (t.maxCost > 0 || !p.isOrigin(from)) && t.isMovable(p, from, to) {
			parts = append(parts, p)
		}
	}
	t.budget -= len(list)
	return parts
}

func (t *loadBalancer) isMovable(p *part, from, to int) bool {
	return p.isOn(from) && t.mayMove(p, from, to)
}

// movesWithoutExchange reports whether a replica can move without unbalancing its topic, so that no
// replica of the same topic has to move back.
func (p *part) movesWithoutExchange(from, to int) bool {
	return p.topic.count[from] > p.topic.count[to]
}

func (t *loadBalancer) trade() {
	gives := t.movableReplicas(t.heavy, t.light)
	for _, p := range slices.Backward(gives) { // single replicas first: they copy the least
		if t.loadToMove() > 0 && t.balanceGain(p, nil) > 0 && p.movesWithoutExchange(t.heavy, t.light) {
			t.move(p, t.heavy, t.light)
		}
	}
	if len(gives) > 0 && t.loadsDifferEnough() {
		t.swapReplicas(gives)
	}
}

func (t *loadBalancer) swapReplicas(gives []*part) {
	var spares []*part
	byTopic := map[*topic][]*part{}
	for _, q := range t.movableReplicas(t.light, t.heavy) {
		if len(q.topic.parts) > 1 {
			byTopic[q.topic] = append(byTopic[q.topic], q)
		}
		if q.movesWithoutExchange(t.light, t.heavy) {
			spares = append(spares, q)
		}
	}
	for _, p := range slices.Backward(gives) {
		if t.loadToMove() == 0 {
			return
		}
		if !p.isOn(t.heavy) {
			continue
		}
		list, same := byTopic[p.topic], true
		at := t.bestReplicaToSwap(p, list)
		if at == none && p.movesWithoutExchange(t.heavy, t.light) {
			list, same = spares, false
			at = t.bestReplicaToSwap(p, list)
		}
		if at == none {
			continue
		}
		t.move(p, t.heavy, t.light)
		t.move(list[at], t.light, t.heavy)
		copy(list[1:], list[:at]) // it is usually near the front
		if same {
			byTopic[p.topic] = list[1:]
		} else {
			spares = list[1:]
		}
	}
}

// bestReplicaToSwap returns the index in list of the best replica to move back in exchange for p,
// or the constant none. It compares a few replicas on both sides of the ideal size.
func (t *loadBalancer) bestReplicaToSwap(p *part, list []*part) int {
	const reach = 8
	ideal, _ := slices.BinarySearchFunc(list, t.m.of(p)-t.loadToMove(), func(q *part, w int64) int {
		return cmp.Compare(t.m.of(q), w)
	})
	best, most := none, int64(0)
	for at := max(0, ideal-reach); at < min(len(list), ideal+reach) && t.m.of(list[at]) < t.m.of(p); at++ {
		q := list[at]
		if gain := t.balanceGain(p, q); gain > most && (q.topic == p.topic || q.movesWithoutExchange(t.light, t.heavy)) &&
			t.isMovable(q, t.light, t.heavy) {
			best, most = at, gain
		}
	}
	return best
}

// balanceGain returns how much closer to their mean the two brokers' loads get if p moves to the
// light broker and q, which may be nil, moves back. It returns 0 if the current thresholds do not
// allow that trade.
func (t *loadBalancer) balanceGain(p, q *part) int64 {
	amount, bytes := t.m.of(p), p.weight()
	cost := amount * int64(p.extraCopies(t.heavy, t.light))
	if q != nil {
		amount, bytes = amount-t.m.of(q), bytes-q.weight()
		cost += t.m.of(q) * int64(q.extraCopies(t.light, t.heavy))
	}
	gain := min(amount, t.m.load[t.heavy]-t.m.load[t.light]-amount)
	switch {
	case gain <= 0, cost > t.maxCost*gain, t.exact && amount > t.loadToMove(), p.size > t.brokers[t.light].room:
		return 0
	case t.m != &t.bytes && !(t.keepsBytesBalanced(t.heavy, -bytes) && t.keepsBytesBalanced(t.light, bytes)):
		return 0
	}
	return gain
}

// keepsBytesBalanced reports whether a change in a broker's bytes leaves them near the average, or
// at least no further from it.
func (t *loadBalancer) keepsBytesBalanced(b int, change int64) bool {
	off := t.bytes.load[b] - t.meanBytes[b]
	return max(off+change, -off-change) <= max(off, -off, t.meanBytes[b]/25)
}
