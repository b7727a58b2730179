package controller

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// fewestRacks is how many racks, and how many voters, it takes to have a majority without any one.
const fewestRacks = 3

// Seat is a broker that could be a voter of the metadata log.
type Seat struct {
	Broker metadata.BrokerID
	Rack   string // the brokers without a rack count as one rack
	// Reserve marks a broker that cannot be relied on. It only fills a place that would stay empty.
	Reserve bool
}

// WantedVoters chooses the voters for a cluster of the given number of brokers. The founders, the
// controller and doctor all ask it, so they cannot disagree.
//
// The seats come in the order of preference, and are taken from the racks in turn. The first one
// must be no reserve, and is always taken: a controller that names itself first never has to hand
// over. There are metadata.Voters(brokers) voters, or three instead of five if only that outlives a
// rack, or all seats if these are too few. A broker without a rack may stand in any, so it is left
// out if the others are enough.
func WantedVoters(seats []Seat, brokers int) []Seat {
	var located []Seat
	racks := map[string]bool{}
	for i, s := range seats {
		if i == 0 || s.Rack != "" {
			located = append(located, s)
		}
		if s.Rack != "" && !s.Reserve {
			racks[s.Rack] = true
		}
	}
	size := metadata.Voters(brokers)
	usual := takeInTurn(seats, size)
	if len(racks) < fewestRacks {
		return usual
	}
	for _, voters := range [][]Seat{takeInTurn(located, size), usual} {
		if len(voters) == size && OutlivesRack(voters) {
			return voters
		}
	}
	if three := takeInTurn(located, fewestRacks); OutlivesRack(three) {
		return three
	}
	return usual
}

// takeInTurn returns at most n seats: the first of each rack, then the second of each, and so on.
// The reserves come last.
func takeInTurn(seats []Seat, n int) []Seat {
	taken, turn := map[string]int{}, map[metadata.BrokerID]int{}
	for _, s := range seats {
		if !s.Reserve {
			turn[s.Broker] = taken[s.Rack]
			taken[s.Rack]++
		} else {
			turn[s.Broker] = len(seats)
		}
	}
	seats = slices.Clone(seats)
	slices.SortStableFunc(seats, func(a, b Seat) int { return turn[a.Broker] - turn[b.Broker] })
	return seats[:min(n, len(seats))]
}

// OutlivesRack reports whether a majority of the voters remains without any one rack, and without
// the reserves.
func OutlivesRack(voters []Seat) bool {
	inRack, most := map[string]int{}, 0
	for _, s := range voters {
		if !s.Reserve {
			inRack[s.Rack]++
			most = max(most, inRack[s.Rack])
		}
	}
	return reliable(voters)-most > len(voters)/2
}

func reliable(seats []Seat) int { return countFunc(seats, func(s Seat) bool { return !s.Reserve }) }

func countFunc[T any](list []T, counts func(T) bool) (n int) {
	for _, x := range list {
		if counts(x) {
			n++
		}
	}
	return n
}
