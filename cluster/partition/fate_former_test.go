package partition

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

// formerFate has the conditions of deleteReplacedLogs, checkAll and checkStray in package replica.
func formerFate(s Stray) Fate {
	m, known := s.Partition, s.Partition != nil
	if s.ReplacedAt > 0 {
		switch {
		case s.ImageIndex < s.ReplacedAt:
		case !known || !slices.Contains(m.Replicas, s.Broker):
			return Deleted
		case slices.Contains(m.ISR, s.Broker) && len(m.ISR) == 1:
			return Expires
		case slices.Contains(m.ISR, s.Broker):
			return Deleted
		}
		return Pending
	}
	switch {
	case s.HasKeepFile:
		return Kept
	case !s.Recent:
		return Expires
	case !known && s.TopicDeleted && s.InGrace:
		return Pending
	case !known && s.TopicDeleted:
		return Deleted
	case !known || s.Departure == NotMoved, s.Damaged:
		return Expires
	case s.Holding == "":
		return AskLeader
	case s.Holding == Held && s.Departure == MovedUnchecked:
		return Expires
	case s.Holding == Held:
		return Deleted
	case s.Holding == Lost && !s.AcceptsLoss:
		return Kept
	case s.Holding == NotHeld || s.Holding == Lost:
		return Expires
	}
	return Pending
}

func TestFatesAreTheFormerOnes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	coin := func() bool { return r.IntN(2) == 0 }
	for range 200_000 {
		s := Stray{
			Broker: metadata.BrokerID(1 + r.IntN(4)), Recent: coin(), ReplacedAt: r.Uint64N(2), ImageIndex: r.Uint64N(3),
			AcceptsLoss: coin(), TopicDeleted: coin(), Departure: Departure(r.IntN(3)), InGrace: coin(), Damaged: coin(),
			Holding: []Holding{"", Held, HeldNotYet, NotHeld, Lost}[r.IntN(5)],
		}
		s.HasKeepFile = s.ReplacedAt == 0 && coin() // nobody looks for it in a replaced log
		if all := []metadata.BrokerID{1, 2, 3}; coin() {
			s.Partition = &metadata.Partition{Replicas: all, ISR: all[:r.IntN(4)]}
		}
		if got, _ := FateOf(s); got != formerFate(s) {
			t.Fatalf("%+v: %d, formerly %d", s, got, formerFate(s))
		}
	}
}
