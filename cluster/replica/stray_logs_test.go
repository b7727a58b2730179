package replica

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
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

// A starting broker quarantines a log that is no longer assigned to it, and is assigned the
// partition again at the same moment.
func TestPartitionAssignedAgainIsNotAStray(t *testing.T) {
	s := newTestBroker(t, vfs.NewMem(1))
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
		// it has to wait until the log is quarantined
		for end := time.Now().Add(100 * time.Millisecond); s.Image() != im && time.Now().Before(end); {
			time.Sleep(time.Millisecond)
		}
	}})
	if err := s.QuarantineStrays(); err != nil {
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

func TestStrayIsCoveredOnlyIfPrefixOfLeaderLog(t *testing.T) {
	s := newTestBroker(t, vfs.NewMem(1))
	s.register()
	id := s.topic("t", 1, nil)
	s.put("t", 0, 5)
	_, first := s.get("t", 0).Leader()
	s.restart()
	s.put("t", 0, 5)
	for last, want := range map[commitlog.EpochEnd]StrayCoverage{
		{Epoch: -1}:                        CoverageComplete,
		{Epoch: int32(first), End: 5}:      CoverageComplete,
		{Epoch: int32(first), End: 6}:      CoverageIncomplete, // the leader has another record there
		{Epoch: int32(first) + 1, End: 11}: CoverageIncomplete,
	} {
		if got, err := s.CheckStrayCoverage(StrayCoverageRequest{TopicID: id, Last: last}); got != want || err != nil {
			t.Errorf("a stray that ends at %+v: %q, %v", last, got, err)
		}
	}
}

// reassignWhileFenced reassigns the only replica of the topic t to broker 2, and returns the
// topic's id.
func reassignWhileFenced(t *testing.T, s *testBroker) uuid.UUID {
	s.register()
	id := s.topic("t", 1, nil)
	s.put("t", 0, 5)
	s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID()}})
	fence, _ := controller.View{Image: s.im}.FenceBroker(1)
	s.apply(fence)
	v := controller.View{Image: s.im}
	changes, err := v.AbandonReplicas(1, v.StrandedReplicas(1), nil)
	if err != nil {
		t.Fatal(err)
	}
	s.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: changes})
	return id
}

func TestStrayOfReassignedReplicaIsDeletedWithItsTopic(t *testing.T) {
	s := newTestBroker(t, vfs.NewMem(1))
	id := reassignWhileFenced(t, s)
	s.strays.checkCoverage = func(context.Context, metadata.BrokerID, StrayCoverageRequest) (StrayCoverage, error) {
		return CoveragePending, nil
	}
	s.strays.checkAll(t.Context())
	if strays := s.StrayLogs(); len(strays) != 1 {
		t.Fatalf("before the deletion, the strays are %+v", strays)
	}
	s.apply(metadata.DeleteTopic{ID: id})
	s.strays.checkAll(t.Context())
	if strays := s.StrayLogs(); len(strays) > 0 {
		t.Errorf("left: %+v", strays)
	}
}

func TestReplicaReassignedWhileFencedIsQuarantined(t *testing.T) {
	s := newTestBroker(t, vfs.NewMem(1))
	reassignWhileFenced(t, s)
	for _, coverage := range []StrayCoverage{CoveragePending, CoverageComplete} {
		if strays := s.StrayLogs(); len(strays) != 1 {
			t.Fatalf("before the leader says %q, the strays are %+v", coverage, strays)
		}
		s.strays.checkCoverage = func(context.Context, metadata.BrokerID, StrayCoverageRequest) (StrayCoverage, error) {
			return coverage, nil
		}
		if open := s.strays.checkAll(t.Context()); open != (coverage == CoveragePending) {
			t.Errorf("after %q, open is %t", coverage, open)
		}
	}
	if strays := s.StrayLogs(); len(strays) > 0 {
		t.Errorf("left: %+v", strays)
	}
}

func TestReassignmentToOneUncheckedReplicaKeepsOldLogs(t *testing.T) {
	type ids = []metadata.BrokerID
	for _, c := range []struct {
		before, after ids
		kept          int
	}{{ids{1, 2, 3}, ids{2}, 1}, {ids{1, 2, 3}, ids{2, 3}, 0}} {
		s := newTestBroker(t, vfs.NewMem(1))
		s.register()
		for _, id := range c.before[1:] {
			s.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: id, Incarnation: newID()}})
		}
		s.apply(metadata.CreateTopic{ID: newID(), Name: "t", Partitions: []ids{c.before}})
		reassignment := controller.Reassignment{Topic: "t", Replicas: c.after}
		change, err := controller.View{Image: s.im}.Reassign(reassignment)
		if err != nil {
			t.Fatal(err)
		}
		s.apply(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{change}})
		s.strays.checkCoverage = func(context.Context, metadata.BrokerID, StrayCoverageRequest) (StrayCoverage, error) {
			return CoverageComplete, nil
		}
		s.strays.checkAll(t.Context())
		if strays := s.StrayLogs(); len(strays) != c.kept {
			t.Errorf("after a move to %v, the strays are %+v", c.after, strays)
		}
	}
	for _, adding := range []ids{{1}, {2}} { // a cancelled reassignment, and one that has replicated the log
		before := &metadata.Partition{Replicas: ids{1, 2}, Adding: adding}
		if reassignmentKindOf(1, before, &metadata.Partition{Replicas: ids{2}}) != replication.ReassignmentCompleted {
			t.Errorf("a move that was adding %v keeps the log", adding)
		}
	}
}
