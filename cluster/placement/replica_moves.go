package placement

import (
	"cmp"
	"slices"
)

const none = -1

// makeMandatoryMoves empties the leaving brokers, and adds or removes replicas to reach each
// partition's ReplicationFactor.
func (s *state) makeMandatoryMoves() error {
	leaves := func(b int) bool { return s.brokers[b].Role == RoleLeaving }
	factor := func(p *part) int { return cmp.Or(p.ReplicationFactor, len(p.origin)) }
	broken := func(p *part) bool { return len(p.current) != factor(p) || slices.ContainsFunc(p.current, leaves) }
	for _, p := range s.largestFirst(broken) {
		for len(p.current) > factor(p) {
			s.dropReplica(p)
		}
		for _, from := range slices.Clone(p.current) {
			if !leaves(from) {
				continue
			}
			to := s.bestBrokerFor(p, from)
			if s.KeepRacks && (to == none || !s.fits(p, from, to)) {
				continue
			}
			if to == none {
				return s.tooFewBrokersError(p, factor(p))
			}
			s.move(p, from, to)
		}
		for len(p.current) < factor(p) {
			to := s.bestBrokerFor(p, none)
			if to == none {
				return s.tooFewBrokersError(p, factor(p))
			}
			p.current, s.steps = append(p.current, to), s.steps+1
			s.addToBrokerTotals(p, to, 1)
		}
	}
	return nil
}

func (s *state) tooFewBrokersError(p *part, factor int) error {
	e := &TooFewBrokersError{Topic: p.Topic, Index: p.Index, Replicas: factor}
	for _, b := range p.current {
		e.Brokers += oneIf(s.brokers[b].Role != RoleLeaving)
	}
	return e
}

func oneIf(yes bool) int {
	if yes {
		return 1
	}
	return 0
}

// bestBrokerFor chooses the broker for a replica that leaves the broker from, or for a new replica.
// It returns the constant none if no broker can take it.
func (s *state) bestBrokerFor(p *part, from int) int {
	best, lowest := none, [5]int64{}
	for to := range s.open {
		if !s.accepts(p, to) {
			continue
		}
		rank := [...]int64{
			int64(s.replicasInRack(p, from, to)), int64(oneIf(p.size > s.brokers[to].room)),
			int64(oneIf(!p.isOrigin(to))), int64(p.topic.count[to]), s.bytes.load[to],
		}
		if best == none || slices.Compare(rank[:], lowest[:]) < 0 {
			best, lowest = to, rank
		}
	}
	return best
}

// dropReplica removes the replica of p that is needed least. It removes the preferred leader only
// if its broker is leaving or closed.
func (s *state) dropReplica(p *part) {
	rank := func(b int) []int64 {
		if b >= s.open {
			return []int64{1 + int64(oneIf(s.brokers[b].Role == RoleLeaving))}
		}
		return []int64{
			0, int64(oneIf(b != p.origin[0])), int64(s.replicasInRack(p, b, b)), int64(p.topic.count[b]), s.bytes.load[b],
		}
	}
	b := slices.MaxFunc(p.current, func(a, b int) int { return slices.Compare(rank(a), rank(b)) })
	p.current, s.steps = slices.DeleteFunc(p.current, func(other int) bool { return other == b }), s.steps+1
	s.addToBrokerTotals(p, b, -1)
}

// spreadRacks moves replicas out of racks that hold more of a partition than they must.
func (s *state) spreadRacks() {
	for i := range s.parts {
		p := &s.parts[i]
		for _, from := range slices.Backward(p.current) { // try the leader's replica last

			if from >= s.open || s.replicasInRack(p, from, from) == 0 {
				continue
			}
			if to := s.bestBrokerFor(p, from); to != none && s.rackSharingIncrease(p, from, to) < 0 && s.mayMove(p, from, to) {
				s.move(p, from, to)
			}
		}
	}
}

// pinPartitionsToRacks marks the partitions whose replicas cannot change their racks.
func (s *state) pinPartitionsToRacks() {
	racks := map[int]bool{}
	for _, b := range s.brokers[:s.open] {
		racks[b.rack] = true
	}
	for i := range s.topics {
		t := &s.topics[i]
		t.pinned = true
		for j := range t.parts {
			p := &t.parts[j]
			p.pinned = !slices.ContainsFunc(p.current, func(b int) bool {
				return b >= s.open || s.replicasInRack(p, none, b)*len(racks) != len(p.current)
			})
			t.pinned = t.pinned && p.pinned
		}
	}
}

// relieveFullDisks moves replicas off full disks until their usage is below usageCeiling. It first
// takes the largest replicas that do not free more than is needed, and then the smallest of the
// rest.
func (s *state) relieveFullDisks() {
	for from := range s.open {
		b := &s.brokers[from]
		if !b.full || b.room >= 0 {
			continue
		}
		parts := s.largestFirst(func(p *part) bool { return p.size > minWeight && p.isOn(from) })
		for _, exact := range []bool{true, false} {
			for _, p := range parts {
				if b.room >= 0 || !p.isOn(from) || exact && p.size > -b.room {
					continue
				}
				if to := s.bestBrokerFor(p, from); to != none && s.fits(p, from, to) {
					s.move(p, from, to)
				}
			}
			slices.Reverse(parts)
		}
	}
}
