package partition

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

// Brokers 1 and 2 are in sync, broker 3 is not, and broker 4 has no replica.
func TestFateOfAStray(t *testing.T) {
	ids := []metadata.BrokerID{1, 2, 3}
	m, alone := &metadata.Partition{Replicas: ids, ISR: ids[:2]}, &metadata.Partition{Replicas: ids, ISR: ids[:1]}
	moved := Stray{Broker: 4, Partition: m, Recent: true, Departure: Moved, Holding: Held}
	replaced := Stray{Broker: 1, Partition: m, ReplacedAt: 7, ImageIndex: 7, Holding: Held}
	for name, c := range map[string]struct {
		change          func(*Stray)
		moved, replaced Fate
	}{
		"the leader has it all":  {func(*Stray) {}, Deleted, Deleted},
		"it has karst.keep":      {func(s *Stray) { s.HasKeepFile = true }, Kept, Kept},
		"the image is older":     {func(s *Stray) { s.ImageIndex = 6 }, Deleted, Pending},
		"its broker is copying":  {func(s *Stray) { s.Broker, s.Holding = 3, HeldNotYet }, Pending, Pending},
		"another broker is":      {func(s *Stray) { s.Holding = HeldNotYet }, Pending, Deleted},
		"the replica has moved":  {func(s *Stray) { s.Broker = 4 }, Deleted, Deleted},
		"one replica is left":    {func(s *Stray) { s.Partition, s.Departure = alone, MovedUnchecked }, Expires, Expires},
		"it has not moved":       {func(s *Stray) { s.Departure = NotMoved }, Expires, Deleted},
		"after a restart":        {func(s *Stray) { s.Recent = false }, Expires, Deleted},
		"the topic is forgotten": {func(s *Stray) { s.Partition = nil }, Expires, Expires},
		"the topic was deleted":  {func(s *Stray) { s.Partition, s.TopicDeleted = nil, true }, Deleted, Deleted},
		"nobody was asked":       {func(s *Stray) { s.Holding = "" }, AskLeader, AskLeader},
		"it is damaged":          {func(s *Stray) { s.Holding, s.Damaged = "", true }, Expires, Expires},
		"it has diverged":        {func(s *Stray) { s.Holding = NotHeld }, Expires, Deleted},
		"records were lost":      {func(s *Stray) { s.Holding = Lost }, Kept, Kept},
		"the topic accepts that": {func(s *Stray) { s.Holding, s.AcceptsLoss = Lost, true }, Expires, Expires},
	} {
		for s, want := range map[Stray]Fate{moved: c.moved, replaced: c.replaced} {
			c.change(&s)
			if got, reason := FateOf(s); got != want {
				t.Errorf("%s, replaced at %d: %d because %s, want %d", name, s.ReplacedAt, got, reason, want)
			}
		}
	}
}

func TestReplacedLogWithoutALeaderIsCalledALastCopy(t *testing.T) {
	m := &metadata.Partition{Leader: metadata.NoBroker, Replicas: []metadata.BrokerID{1, 2}}
	fate, reason := FateOf(Stray{Broker: 1, Partition: m, ReplacedAt: 7, ImageIndex: 7})
	if fate != Pending || !strings.Contains(reason, "last copy") {
		t.Errorf("%d because %s", fate, reason)
	}
}
