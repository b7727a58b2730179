package txn

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func (s *story) initIDs(n int, epoch int16, name func(i int) string) (ids []string) {
	for i := range n {
		ids = append(ids, name(i))
		s.apply(metadata.InitTxn{ID: ids[i], ProducerID: 100, Epoch: epoch, PreviousProducerID: -1, TimeoutMillis: 1})
	}
	return ids
}

func (s *story) serve(served *Served, samples int, unserved bool) {
	down := map[metadata.TxnPartition]bool{}
	if unserved {
		down[s.at] = true
	}
	for range samples {
		s.now += SampleInterval.Milliseconds()
		served.Sample(Moment{Millis: s.now, Revision: s.im.Index() + 1}, down)
	}
}

func (s *story) crowded(keep int, served *Served) (ids []string, prefix string) {
	drops, prefix := Crowded(s.im, keep, served)
	for _, c := range drops {
		ids = append(ids, c.(metadata.ForgetTxn).ID)
	}
	return ids, prefix
}

func TestOldestIDsOfTheLargestPrefixGo(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for want, name := range map[string]func(int) string{
		"team1-sink-": func(i int) string { return fmt.Sprintf("team1-sink-%d-%d", i%8, i/8) },
		"team1-job":   func(i int) string { return fmt.Sprint("team1-job", i) },
		"team2.":      func(int) string { return fmt.Sprintf("team2.%08x-%08x", r.Uint32(), r.Uint32()) },
	} {
		s, served := newStory(t), &Served{}
		s.initIDs(5, 0, func(i int) string { return fmt.Sprint("team1-quiet-", i) })
		crowd := s.initIDs(2000, 0, name)
		s.serve(served, liveSamples+1, false)
		dropped, prefix := s.crowded(1500, served)
		if prefix != want || len(dropped) < 490 || len(dropped) > 506 {
			t.Errorf("%s: %d ids of the prefix %q go", want, len(dropped), prefix)
		}
		for _, id := range dropped {
			if !slices.Contains(crowd[:1200], id) {
				t.Fatalf("%s: %s goes", want, id)
			}
		}
	}
}

func TestLiveIDsStay(t *testing.T) {
	for _, c := range []struct {
		name string
		tell func(*story, *Served)
		goes bool
	}{
		{"idle", func(s *story, d *Served) { s.serve(d, liveSamples+1, false) }, true},
		{"recent", func(s *story, d *Served) { s.serve(d, liveSamples, false) }, false},
		{"open", func(s *story, d *Served) { s.write().serve(d, 2*liveSamples, false) }, false},
		{"kept", func(s *story, d *Served) { s.write().commit(survives).serve(d, 2*liveSamples, false) }, false},
		{"in an outage", func(s *story, d *Served) { s.serve(d, 2*liveSamples, true) }, false},
		{"after an outage", func(s *story, d *Served) { s.serve(d, 99, true); s.serve(d, liveSamples, false) }, false},
		{"long after it", func(s *story, d *Served) { s.serve(d, 99, true); s.serve(d, liveSamples+2, false) }, true},
		{"idle before it", func(s *story, d *Served) { s.serve(d, liveSamples+1, false); s.serve(d, 99, true) }, true},
	} {
		s, served := newStory(t), &Served{}
		c.tell(s, served)
		if dropped, _ := s.crowded(0, served); slices.Contains(dropped, "x") != c.goes {
			t.Errorf("%s: the ids %v go", c.name, dropped)
		}
		if stays := served.RecentIn(s.at)(1) || NeededProducers(s.im)[7]; stays == c.goes {
			t.Errorf("%s: the producer stays: %v", c.name, stays)
		}
	}
}

func TestNoOtherIDGoesInPlaceOfLiveOnes(t *testing.T) {
	s, served := newStory(t), &Served{}
	s.serve(served, liveSamples+1, false) // x is idle
	s.initIDs(1000, 1, func(i int) string { return fmt.Sprint("job-", i) })
	s.initIDs(10, 0, func(i int) string { return fmt.Sprint("job-", 1000+i) }) // they are about to write
	if dropped, _ := s.crowded(500, served); len(dropped) > 0 {
		t.Errorf("%v go", dropped)
	}
}

func TestDeadPartitionHoldsNoLaterIDs(t *testing.T) {
	s, served := newStory(t), &Served{}
	s.serve(served, 1, true)
	s.apply(metadata.SyncTxns{})
	s.initIDs(1000, 1, func(i int) string { return fmt.Sprint("job-", i) })
	s.serve(served, liveSamples+1, true)
	if dropped, _ := s.crowded(501, served); len(dropped) != 500 {
		t.Errorf("%d ids go", len(dropped))
	}
}

func TestRoomFollowsTheNames(t *testing.T) {
	s := newStory(t)
	s.initIDs(100, 0, func(i int) string { return fmt.Sprint(strings.Repeat("a", 10_000), i) })
	if few, many := RoomForIDs(s.im, 1<<20), RoomForIDs(s.im, 1<<40); few > 60 || many >= metadata.MaxTxns {
		t.Errorf("room for %d and %d ids", few, many)
	}
}
