package planner

import (
	"cmp"
	"slices"
)

// measure is a quantity that is evened out between brokers.
type measure struct {
	of   func(*part) int64
	load []int64 // by broker
	// sorted has the partitions that may move, the lightest first. It is made on first use.
	sorted []*part
}

// effort says which trades are worth making.
type effort struct {
	percent int64 // by which a broker must exceed another
	least   int64 // and by at least this much
	// price is how much may be copied for each unit by which both brokers get closer to their middle.
	price int64
	// exact trades only from above the average to below it, and not beyond it.
	exact bool
}

// Evening begins at these differences. The efforts of polish end well below that of bytes.
var (
	bytesBegin   = []effort{{percent: 14, price: 1, exact: true}, {percent: 14, price: 4}}
	trafficBegin = []effort{{percent: 20, least: 1 << 20}, {percent: 50, least: 1 << 20, price: 2}}
	bytesFree    = []effort{{percent: 3, exact: true}, {percent: 3}}
	bytesEnd     = []effort{{percent: 6, price: 1, exact: true}, {percent: 10, price: 2}, {percent: 12, price: 6}}
)

// polishBudget bounds how many replicas polish examines. Only large clusters reach it, and their
// many partitions leave little to polish.
const polishBudget = 2_000_000

func (s *state) polish() {
	efforts := bytesFree
	if s.Goal == Even {
		efforts = slices.Concat(bytesFree, bytesEnd)
	}
	s.even(&s.bytes, efforts, polishBudget)
}

// even trades replicas until no effort finds a trade. After each gain it returns to the cheapest.
// Every trade lowers the sum of the squared loads, so this ends.
func (s *state) even(m *measure, efforts []effort, budget int) {
	if s.open < 2 {
		return
	}
	t := trader{state: s, m: m, budget: budget, means: s.means(m), meanBytes: s.means(&s.bytes)}
	for i := 0; i < len(efforts); i++ {
		before := s.steps
		t.round(efforts[i])
		if s.steps > before {
			i, t.held = -1, nil
		}
	}
}

// means is the load that each open broker would have if all were even: the cluster's average, or
// its rack's if no replica can change its rack.
func (s *state) means(m *measure) []int64 {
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

// trader moves load from a heavy broker to a light one. A trade is one replica, or an exchange of a
// large one for a small one. Either leaves each topic as evenly spread as it was.
type trader struct {
	*state
	effort
	m                *measure
	means, meanBytes []int64
	budget           int
	heavy, light     int
	// held has the replicas by broker, the lightest first, and unpinned those that may change their
	// rack. Both are made anew after a round with trades.
	held, unpinned [][]*part
}

// round lets each pair of brokers trade once, the most unequal first.
func (t *trader) round(e effort) {
	t.effort = e
	order := make([]int, t.open)
	for b := range order {
		order[b] = b
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(t.m.load[a], t.m.load[b]) })
	for _, t.heavy = range slices.Backward(order) {
		for _, t.light = range order {
			if t.budget > 0 && t.apart() && t.wanted() > 0 {
				t.trade()
			}
		}
	}
}

// apart reports whether the two brokers differ enough for the effort. The percentage allows for
// logs that grow, so it does not apply to minWeight.
func (t *trader) apart() bool {
	base := float64(t.m.load[t.light])
	if t.m == &t.bytes {
		base *= t.data
	}
	return t.m.load[t.heavy]-t.m.load[t.light] > max(t.least, int64(base/100*float64(t.percent)))
}

// wanted is how much the heavy broker should still give to the light one.
func (t *trader) wanted() int64 {
	heavy, light := t.m.load[t.heavy], t.m.load[t.light]
	switch {
	case t.exact:
		mean := t.means[t.light]
		if amount := min(heavy-t.means[t.heavy], mean-light); float64(amount) > float64(mean)*t.data/500 {
			return amount
		}
		return 0 // a search for the last crumbs would take longer than all the rest
	case t.price > 0 && !t.apart():
		return 0
	}
	return max(0, heavy-light) / 2
}

// offers lists the replicas that may go from one broker to the other, the lightest first.
func (t *trader) offers(from, to int) (parts []*part) {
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
			for _, b := range p.on {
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
		if (t.price > 0 || !p.isOrigin(from)) && t.offered(p, from, to) {
			parts = append(parts, p)
		}
	}
	t.budget -= len(list)
	return parts
}

func (t *trader) offered(p *part, from, to int) bool { return p.isOn(from) && t.mayMove(p, from, to) }

// movesWithoutExchange reports whether a replica can move without a second one of its topic in exchange.
func (p *part) movesWithoutExchange(from, to int) bool {
	return p.topic.count[from] > p.topic.count[to]
}

func (t *trader) trade() {
	gives := t.offers(t.heavy, t.light)
	for _, p := range slices.Backward(gives) { // single replicas first: they copy the least
		if t.wanted() > 0 && t.gain(p, nil) > 0 && p.movesWithoutExchange(t.heavy, t.light) {
			t.move(p, t.heavy, t.light)
		}
	}
	if len(gives) > 0 && t.apart() {
		t.exchange(gives)
	}
}

func (t *trader) exchange(gives []*part) {
	var spares []*part
	byTopic := map[*topic][]*part{}
	for _, q := range t.offers(t.light, t.heavy) {
		if len(q.topic.parts) > 1 {
			byTopic[q.topic] = append(byTopic[q.topic], q)
		}
		if q.movesWithoutExchange(t.light, t.heavy) {
			spares = append(spares, q)
		}
	}
	for _, p := range slices.Backward(gives) {
		if t.wanted() == 0 {
			return
		}
		if !p.isOn(t.heavy) {
			continue
		}
		list, same := byTopic[p.topic], true
		at := t.match(p, list)
		if at == nobody && p.movesWithoutExchange(t.heavy, t.light) {
			list, same = spares, false
			at = t.match(p, list)
		}
		if at == nobody {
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

// match returns the place in list of the best replica to get back for p, or nobody. It compares a
// few on both sides of the ideal size.
func (t *trader) match(p *part, list []*part) int {
	const reach = 8
	ideal, _ := slices.BinarySearchFunc(list, t.m.of(p)-t.wanted(), func(q *part, w int64) int {
		return cmp.Compare(t.m.of(q), w)
	})
	best, most := nobody, int64(0)
	for at := max(0, ideal-reach); at < min(len(list), ideal+reach) && t.m.of(list[at]) < t.m.of(p); at++ {
		q := list[at]
		if gain := t.gain(p, q); gain > most && (q.topic == p.topic || q.movesWithoutExchange(t.light, t.heavy)) &&
			t.offered(q, t.light, t.heavy) {
			best, most = at, gain
		}
	}
	return best
}

// gain is how much closer to their middle both brokers get if p goes to the light one and q, which
// may be nil, comes back. It is 0 if the effort does not allow that.
func (t *trader) gain(p, q *part) int64 {
	amount, bytes := t.m.of(p), p.weight()
	cost := amount * int64(p.extraCopies(t.heavy, t.light))
	if q != nil {
		amount, bytes = amount-t.m.of(q), bytes-q.weight()
		cost += t.m.of(q) * int64(q.extraCopies(t.light, t.heavy))
	}
	gain := min(amount, t.m.load[t.heavy]-t.m.load[t.light]-amount)
	switch {
	case gain <= 0, cost > t.price*gain, t.exact && amount > t.wanted(), p.size > t.brokers[t.light].room:
		return 0
	case t.m != &t.bytes && !(t.keepsBytes(t.heavy, -bytes) && t.keepsBytes(t.light, bytes)):
		return 0
	}
	return gain
}

// keepsBytes reports whether a change leaves a broker's bytes near the average, or no further away.
func (t *trader) keepsBytes(b int, change int64) bool {
	off := t.bytes.load[b] - t.meanBytes[b]
	return max(off+change, -off-change) <= max(off, -off, t.meanBytes[b]/25)
}
