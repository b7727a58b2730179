package controller

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// minRacks is how many racks, and how many voters, are needed to keep a majority after the loss of
// any one of them.
const minRacks = 3

// VoterCandidate is a broker that could be a voter of the metadata log.
type VoterCandidate struct {
	Broker metadata.BrokerID
	Rack   string // the brokers without a rack count as one rack
	// Unreliable marks a broker that is chosen only to fill a place that would otherwise stay
	// empty.
	Unreliable bool
}

// WantedVoters chooses the voters for a cluster of the given number of brokers. Cluster bootstrap,
// the controller and kctl doctor all use it, so they cannot disagree.
//
// The candidates are given in order of preference, and are taken from the racks round-robin. The
// first candidate must not be unreliable, and is always chosen, so a controller that lists itself
// first never has to transfer its leadership. The result has metadata.VoterCount(brokers) voters,
// or three instead of five if only that tolerates the loss of a rack, or all candidates if there
// are too few. A broker without a rack could be in any rack, so it is omitted if there are enough
// other brokers.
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

// takeRoundRobin returns at most n candidates: the first of each rack, then the second of each, and
// so on. Unreliable candidates come last.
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

// ToleratesRackLoss reports whether a majority of the voters remains after the loss of any one rack
// and of all unreliable voters.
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
