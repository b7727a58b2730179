package replica

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/partition"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/commitlog"
)

// hook calls a function for each line of a log.
type hook struct {
	slog.Handler
	f func()
}

// Handle is part of slog.Handler.
func (h hook) Handle(context.Context, slog.Record) error {
	h.f()
	return nil
}

// Enabled is part of slog.Handler.
func (hook) Enabled(context.Context, slog.Level) bool { return true }

// TestPartitionThatComesBackIsNoStray: a broker that starts sets a log aside that it has no part in any more, and is given
// the partition again in the same moment.
func TestPartitionThatComesBackIsNoStray(t *testing.T) {
	s := newSite(t, vfs.NewMem(1))
	s.register()
	id := s.topic("t", 1, nil)
	s.put("t", 0, 5)
	if err := s.dirs.Close(); err != nil {
		t.Fatal(err)
	}
	change := func(c metadata.Command) (*metadata.Image, metadata.Delta) {
		im, delta, err := s.im.Apply(s.im.Index()+1, c)
		if err != nil {
			t.Fatal(err)
		}
		s.im = im
		return im, delta
	}
	change(metadata.DeleteTopic{ID: id})
	s.start()
	s.register()
	im, delta := change(metadata.CreateTopic{ID: id, Name: "t", Partitions: [][]metadata.BrokerID{{1}}})
	applied := make(chan error, 1)
	s.Set.logger = slog.New(hook{slog.DiscardHandler, func() {
		begun := make(chan struct{})
		go func() {
			close(begun)
			applied <- s.Apply(context.Background(), im, delta)
		}()
		<-begun
		for end := time.Now().Add(100 * time.Millisecond); s.Image() != im && time.Now().Before(end); { // it has to wait until the log is set aside
			time.Sleep(time.Millisecond)
		}
	}})
	if err := s.SetStraysAside(); err != nil {
		t.Fatal(err)
	}
	if err := <-applied; err != nil {
		t.Fatal(err)
	}
	s.put("t", 0, 3)
	if _, err := s.fs.Stat("/log/t-0"); err != nil {
		t.Error(err)
	}
}

func TestLeaderHoldsOnlyAPrefixOfItsOwnLog(t *testing.T) {
	s := newSite(t, vfs.NewMem(1))
	s.register()
	id := s.topic("t", 1, nil)
	s.put("t", 0, 5)
	_, first := s.get("t", 0).Leader()
	s.restart()
	s.put("t", 0, 5)
	for last, want := range map[commitlog.EpochEnd]Holding{
		{Epoch: -1}:                        Held,
		{Epoch: int32(first), End: 5}:      Held,
		{Epoch: int32(first), End: 6}:      NotHeld, // the leader has another record there
		{Epoch: int32(first) + 1, End: 11}: NotHeld,
	} {
		if got, err := s.Holds(HoldRequest{TopicID: id, Last: last}); got != want || err != nil {
			t.Errorf("a stray that ends at %+v: %q, %v", last, got, err)
		}
	}
}

// giveUpWhileFenced moves the only replica of the topic t to broker 2, and returns the topic's id.
func giveUpWhileFenced(t *testing.T, s *site) uuid.UUID {
	s.register()
	id := s.topic("t", 1, nil)
	s.put("t", 0, 5)
	s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID()}})
	fence, _ := controller.View{Image: s.im}.Fence(1)
	s.apply(fence)
	v := controller.View{Image: s.im}
	changes, err := v.GiveUp(1, v.Stranded(1), nil)
	if err != nil {
		t.Fatal(err)
	}
	s.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: changes})
	return id
}

func TestMovedStrayGoesWithItsTopic(t *testing.T) {
	s := newSite(t, vfs.NewMem(1))
	id := giveUpWhileFenced(t, s)
	s.strays.heldBy = func(context.Context, metadata.BrokerID, HoldRequest) (Holding, error) { return HeldNotYet, nil }
	s.strays.checkAll(t.Context())
	if strays := s.Strays(); len(strays) != 1 {
		t.Fatalf("before the deletion, the strays are %+v", strays)
	}
	s.apply(metadata.DeleteTopic{ID: id})
	s.strays.checkAll(t.Context())
	if strays := s.Strays(); len(strays) > 0 {
		t.Errorf("left: %+v", strays)
	}
}

func TestBrokerThatWasFencedSetsAsideWhatWasTakenFromIt(t *testing.T) {
	s := newSite(t, vfs.NewMem(1))
	giveUpWhileFenced(t, s)
	for _, holding := range []Holding{HeldNotYet, Held} {
		if strays := s.Strays(); len(strays) != 1 {
			t.Fatalf("before the leader says %q, the strays are %+v", holding, strays)
		}
		s.strays.heldBy = func(context.Context, metadata.BrokerID, HoldRequest) (Holding, error) { return holding, nil }
		if open := s.strays.checkAll(t.Context()); open != (holding == HeldNotYet) {
			t.Errorf("after %q, open is %t", holding, open)
		}
	}
	if strays := s.Strays(); len(strays) > 0 {
		t.Errorf("left: %+v", strays)
	}
}

func TestMoveThatLeavesOneUncheckedReplicaKeepsTheOthers(t *testing.T) {
	type ids = []metadata.BrokerID
	for _, c := range []struct {
		before, after ids
		kept          int
	}{{ids{1, 2, 3}, ids{2}, 1}, {ids{1, 2, 3}, ids{2, 3}, 0}} {
		s := newSite(t, vfs.NewMem(1))
		s.register()
		for _, id := range c.before[1:] {
			s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: id, Incarnation: newID()}})
		}
		s.apply(metadata.CreateTopic{ID: newID(), Name: "t", Partitions: []ids{c.before}})
		move := controller.Reassignment{Topic: "t", Replicas: c.after}
		change, err := controller.View{Image: s.im}.Reassign(move)
		if err != nil {
			t.Fatal(err)
		}
		s.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{change}})
		s.strays.heldBy = func(context.Context, metadata.BrokerID, HoldRequest) (Holding, error) { return Held, nil }
		s.strays.checkAll(t.Context())
		if strays := s.Strays(); len(strays) != c.kept {
			t.Errorf("after a move to %v, the strays are %+v", c.after, strays)
		}
	}
	for _, adding := range []ids{{1}, {2}} { // a cancelled move, and one that has copied
		before := &metadata.Partition{Replicas: ids{1, 2}, Adding: adding}
		if departureOf(1, before, &metadata.Partition{Replicas: ids{2}}) != partition.Moved {
			t.Errorf("a move that was adding %v keeps the log", adding)
		}
	}
}
