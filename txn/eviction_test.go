package txn

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func (s *scenario) initIDs(n int, epoch int16, name func(i int) string) (ids []string) {
	for i := range n {
		ids = append(ids, name(i))
		s.apply(metadata.InitTxn{ID: ids[i], ProducerID: 100, Epoch: epoch, PreviousProducerID: -1, TimeoutMillis: 1})
	}
	return ids
}

func (s *scenario) takeSamples(writes *RecentWrites, samples int, unavailable bool) {
	down := map[metadata.TxnPartition]bool{}
	if unavailable {
		down[s.at] = true
	}
	for range samples {
		s.now += AvailabilitySampleInterval.Milliseconds()
		writes.RecordAvailability(TimeAndIndex{Millis: s.now, Revision: s.im.Index() + 1}, down)
	}
}

func (s *scenario) evictIDs(keep int, writes *RecentWrites) (ids []string, prefix string) {
	drops, prefix := PlanIDEviction(s.im, keep, writes)
	for _, c := range drops {
		ids = append(ids, c.(metadata.DeleteTxn).ID)
	}
	return ids, prefix
}

func TestEvictionRemovesOldestIDsOfTheLargestPrefix(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for want, name := range map[string]func(int) string{
		"team1-sink-": func(i int) string { return fmt.Sprintf("team1-sink-%d-%d", i%8, i/8) },
		"team1-job":   func(i int) string { return fmt.Sprint("team1-job", i) },
		"team2.":      func(int) string { return fmt.Sprintf("team2.%08x-%08x", r.Uint32(), r.Uint32()) },
	} {
		s, writes := newScenario(t), &RecentWrites{}
		s.initIDs(5, 0, func(i int) string { return fmt.Sprint("team1-quiet-", i) })
		many := s.initIDs(2000, 0, name)
		s.takeSamples(writes, windowSamples+1, false)
		dropped, prefix := s.evictIDs(1500, writes)
		if prefix != want || len(dropped) < 490 || len(dropped) > 506 {
			t.Errorf("%s: %d ids of the prefix %q go", want, len(dropped), prefix)
		}
		for _, id := range dropped {
			if !slices.Contains(many[:1200], id) {
				t.Fatalf("%s: %s goes", want, id)
			}
		}
	}
}

func TestActiveIDsAreNotEvicted(t *testing.T) {
	for _, c := range []struct {
		name string
		run  func(*scenario, *RecentWrites)
		goes bool
	}{
		{"idle", func(s *scenario, d *RecentWrites) { s.takeSamples(d, windowSamples+1, false) }, true},
		{"recent", func(s *scenario, d *RecentWrites) { s.takeSamples(d, windowSamples, false) }, false},
		{"open", func(s *scenario, d *RecentWrites) { s.write().takeSamples(d, 2*windowSamples, false) }, false},
		{"kept", func(s *scenario, d *RecentWrites) { s.write().commit(survives).takeSamples(d, 2*windowSamples, false) }, false},
		{"in an outage", func(s *scenario, d *RecentWrites) { s.takeSamples(d, 2*windowSamples, true) }, false},
		{"after an outage", func(s *scenario, d *RecentWrites) { s.takeSamples(d, 99, true); s.takeSamples(d, windowSamples, false) }, false},
		{"long after it", func(s *scenario, d *RecentWrites) {
			s.takeSamples(d, 99, true)
			s.takeSamples(d, windowSamples+2, false)
		}, true},
		{"idle before it", func(s *scenario, d *RecentWrites) {
			s.takeSamples(d, windowSamples+1, false)
			s.takeSamples(d, 99, true)
		}, true},
	} {
		s, writes := newScenario(t), &RecentWrites{}
		c.run(s, writes)
		if dropped, _ := s.evictIDs(0, writes); slices.Contains(dropped, "x") != c.goes {
			t.Errorf("%s: the ids %v go", c.name, dropped)
		}
		if stays := writes.IsRecentFunc(s.at)(1) || UnevictableProducers(s.im)[7]; stays == c.goes {
			t.Errorf("%s: the producer stays: %v", c.name, stays)
		}
	}
}

func TestNoOtherIDIsEvictedInPlaceOfActiveOnes(t *testing.T) {
	s, writes := newScenario(t), &RecentWrites{}
	s.takeSamples(writes, windowSamples+1, false) // x is idle
	s.initIDs(1000, 1, func(i int) string { return fmt.Sprint("job-", i) })
	s.initIDs(10, 0, func(i int) string { return fmt.Sprint("job-", 1000+i) }) // they are about to write
	if dropped, _ := s.evictIDs(500, writes); len(dropped) > 0 {
		t.Errorf("%v go", dropped)
	}
}

func TestOfflinePartitionDoesNotBlockEvictionOfLaterIDs(t *testing.T) {
	s, writes := newScenario(t), &RecentWrites{}
	s.takeSamples(writes, 1, true)
	s.apply(metadata.SyncTxns{})
	s.initIDs(1000, 1, func(i int) string { return fmt.Sprint("job-", i) })
	s.takeSamples(writes, windowSamples+1, true)
	if dropped, _ := s.evictIDs(501, writes); len(dropped) != 500 {
		t.Errorf("%d ids go", len(dropped))
	}
}

func TestIDCapacityDependsOnNameLength(t *testing.T) {
	s := newScenario(t)
	s.initIDs(100, 0, func(i int) string { return fmt.Sprint(strings.Repeat("a", 10_000), i) })
	if few, many := IDCapacity(s.im, 1<<20), IDCapacity(s.im, 1<<40); few > 60 || many >= metadata.MaxTxns {
		t.Errorf("room for %d and %d ids", few, many)
	}
}
