package controller

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// placeReplicas chooses the replicas of the partitions first to first+count-1. Leaders are assigned
// round-robin over the usable brokers. The followers' distance from the leader grows with each
// round, so that the partitions of one broker have their other replicas on many brokers. Each
// replica goes to a rack that has the fewest replicas of its partition so far. If racks differ in
// size, rackRotation chooses the broker within that rack.
//
// Each topic starts at a random broker, and the replicas that brokers already hold are ignored, so
// the result is only approximately even. With 100 brokers and 200 topics of 20 partitions, the
// fullest broker can exceed the average of its rack by 20% or more.
//
// Brokers that are fenced or draining never lead. The same holds for impaired brokers, unless all
// are impaired. Such a broker gets a replica if there are too few other brokers. It gets one to
// spread the partition over racks only once minISR replicas are on usable brokers, so that the
// partition is writable. That number is never below the default min.insync.replicas, in case a
// lower setting is removed later.
//
// The caller ensures that there are at least factor brokers, and that one of them can lead.
func (v View) placeReplicas(first, count, factor, minISR int, start uint64) [][]metadata.BrokerID {
	minISR = max(minISR, metadata.DefaultMinISR(factor))
	usable, fenced := v.placementCandidates()
	out := make([][]metadata.BrokerID, count)
	racks, size := newRackRotation(usable), uint64(len(usable))
	for i := range out { // leaders count first, so that followers fill the gaps that they leave
		racks.load[usable[(uint64(first+i)+start%size)%size].ID]++
	}
	for i := range out {
		p := uint64(first + i)
		out[i] = pickReplicas(usable, fenced, racks, p+start%size, p/size+start/size, factor, minISR)
	}
	return out
}

// placementCandidates returns the registered brokers, alternating between racks: the first broker
// of each rack, then the second of each, and so on.
func (v View) placementCandidates() (usable, fenced []*metadata.Broker) {
	someUnimpaired := slices.ContainsFunc(v.Image.Brokers(), func(b *metadata.Broker) bool {
		return v.eligible(b.ID) && v.unimpaired(b.ID)
	})
	for _, b := range v.Image.Brokers() {
		if !v.eligible(b.ID) || someUnimpaired && !v.unimpaired(b.ID) {
			fenced = append(fenced, b)
		} else {
			usable = append(usable, b)
		}
	}
	return alternateRacks(usable), alternateRacks(fenced)
}

func alternateRacks(brokers []*metadata.Broker) []*metadata.Broker {
	rank := map[string]int{}
	turn := make(map[metadata.BrokerID]int, len(brokers)) // position within its rack
	for _, b := range brokers {
		turn[b.ID] = rank[b.Rack]
		rank[b.Rack]++
	}
	slices.SortStableFunc(brokers, func(a, b *metadata.Broker) int {
		if turn[a.ID] != turn[b.ID] {
			return turn[a.ID] - turn[b.ID]
		}
		switch {
		case a.Rack < b.Rack:
			return -1
		case a.Rack > b.Rack:
			return 1
		}
		return int(a.ID) - int(b.ID)
	})
	return brokers
}

// pickReplicas chooses factor brokers for a partition, with the n-th as its leader.
func pickReplicas(usable, fenced []*metadata.Broker, racks rackRotation, n, round uint64, factor, minISR int,
) []metadata.BrokerID {
	size := uint64(len(usable))
	chosen := []*metadata.Broker{usable[n%size]}
	// The followers: the other usable brokers in a rotation that shifts by one after each round of leaders.
	var order []*metadata.Broker
	for j := uint64(1); j < size; j++ {
		step := 1 + (round+j-1)%(size-1)
		order = append(order, usable[(n+step)%size])
	}
	for j := range fenced {
		order = append(order, fenced[(n+uint64(j))%uint64(len(fenced))])
	}
	for len(chosen) < factor {
		from := order
		if len(chosen) < min(minISR, len(usable)) {
			from = order[:len(usable)-len(chosen)]
		}
		next := slices.MinFunc(from, func(a, b *metadata.Broker) int {
			return countInRack(chosen, a.Rack) - countInRack(chosen, b.Rack)
		})
		next = racks.take(next, chosen, round*size+n%size)
		chosen = append(chosen, next)
		order = slices.DeleteFunc(order, func(b *metadata.Broker) bool { return b == next })
	}
	ids := make([]metadata.BrokerID, len(chosen))
	for i, b := range chosen {
		ids[i] = b.ID
	}
	return ids
}

// rackRotation spreads the replicas of one request evenly within racks of unequal size. The ring of
// all brokers does not: a smaller rack has a longer gap where the ring wraps, and the broker after
// the gap would get all the followers that fall into it. With equal racks the ring is already
// even for every replication factor, so the rotation leaves its choices alone.
type rackRotation struct {
	members map[string][]*metadata.Broker // the usable brokers by rack
	unequal bool
	load    map[metadata.BrokerID]int // replicas placed so far
}

func newRackRotation(usable []*metadata.Broker) rackRotation {
	r := rackRotation{members: map[string][]*metadata.Broker{}, load: map[metadata.BrokerID]int{}}
	for _, b := range usable {
		r.members[b.Rack] = append(r.members[b.Rack], b)
	}
	for _, rack := range r.members {
		r.unequal = r.unequal || len(rack)*len(r.members) != len(usable)
	}
	return r
}

// take returns the least loaded broker in the rack of next that is not yet chosen, and counts a
// replica for it. It returns next itself if that is not usable.
//
// Ties are broken from a position given by a hash of turn. A regular step would resonate with some
// rack sizes, and keep giving a leader the same followers.
func (r rackRotation) take(next *metadata.Broker, chosen []*metadata.Broker, turn uint64) *metadata.Broker {
	rack := r.members[next.Rack]
	if !r.unequal || !slices.Contains(rack, next) {
		return next
	}
	const fibonacciHash = 0x9e3779b97f4a7c15
	first := turn * fibonacciHash >> 32
	var best *metadata.Broker
	for i := range rack {
		b := rack[(first+uint64(i))%uint64(len(rack))]
		if !slices.Contains(chosen, b) && (best == nil || r.load[b.ID] < r.load[best.ID]) {
			best = b
		}
	}
	r.load[best.ID]++
	return best
}

// countInRack counts the chosen brokers in a rack. Brokers without a rack never match.
func countInRack(chosen []*metadata.Broker, rack string) int {
	return countFunc(chosen, func(b *metadata.Broker) bool { return rack != "" && b.Rack == rack })
}
