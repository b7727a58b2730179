package controller

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// minRacks is how many racks, and how many voters, it takes to have a majority without any one.
const minRacks = 3

// VoterCandidate is a broker that could be a voter of the metadata log.
type VoterCandidate struct {
	Broker metadata.BrokerID
	Rack   string // the brokers without a rack count as one rack
	// Unreliable marks a broker that cannot be relied on. It only fills a place that would stay empty.
	Unreliable bool
}

// WantedVoters chooses the voters for a cluster of the given number of brokers. The founders, the
// controller and doctor all ask it, so they cannot disagree.
//
// The seats come in the order of preference, and are taken from the racks in turn. The first one
// must be no reserve, and is always taken: a controller that names itself first never has to hand
// over. There are metadata.VoterCount(brokers) voters, or three instead of five if only that outlives a
// rack, or all seats if these are too few. A broker without a rack may stand in any, so it is left
// out if the others are enough.
func WantedVoters(candidates []VoterCandidate, brokers int) []VoterCandidate {
	var located []VoterCandidate
	racks := map[string]bool{}
	for i, s := range candidates {
		if i == 0 || s.Rack != "" {
			located = append(located, s)
		}
		if s.Rack != "" && !s.Unreliable {
			racks[s.Rack] = true
		}
	}
	size := metadata.VoterCount(brokers)
	usual := takeRoundRobin(candidates, size)
	if len(racks) < minRacks {
		return usual
	}
	for _, voters := range [][]VoterCandidate{takeRoundRobin(located, size), usual} {
		if len(voters) == size && ToleratesRackLoss(voters) {
			return voters
		}
	}
	if three := takeRoundRobin(located, minRacks); ToleratesRackLoss(three) {
		return three
	}
	return usual
}

// takeRoundRobin returns at most n seats: the first of each rack, then the second of each, and so on.
// The reserves come last.
func takeRoundRobin(candidates []VoterCandidate, n int) []VoterCandidate {
	taken, turn := map[string]int{}, map[metadata.BrokerID]int{}
	for _, s := range candidates {
		if !s.Unreliable {
			turn[s.Broker] = taken[s.Rack]
			taken[s.Rack]++
		} else {
			turn[s.Broker] = len(candidates)
		}
	}
	candidates = slices.Clone(candidates)
	slices.SortStableFunc(candidates, func(a, b VoterCandidate) int { return turn[a.Broker] - turn[b.Broker] })
	return candidates[:min(n, len(candidates))]
}

// ToleratesRackLoss reports whether a majority of the voters remains without any one rack, and without
// the reserves.
func ToleratesRackLoss(voters []VoterCandidate) bool {
	inRack, most := map[string]int{}, 0
	for _, s := range voters {
		if !s.Unreliable {
			inRack[s.Rack]++
			most = max(most, inRack[s.Rack])
		}
	}
	return countReliable(voters)-most > len(voters)/2
}

func countReliable(candidates []VoterCandidate) int {
	return countFunc(candidates, func(s VoterCandidate) bool { return !s.Unreliable })
}

func countFunc[T any](list []T, counts func(T) bool) (n int) {
	for _, x := range list {
		if counts(x) {
			n++
		}
	}
	return n
}
