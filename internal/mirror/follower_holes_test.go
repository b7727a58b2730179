package mirror

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/incomplete"
)

// repair drops records from a log that has one batch for each offset.
func (l *memLog) repair(offsets ...int64) {
	for _, at := range offsets {
		l.batches[at], l.holes = batch.NewGapFiller(at, at+1, 0), l.holes.Union(incomplete.Range{From: at, To: at + 1})
	}
}

func newRepairedFixture(t *testing.T) *followerFixture {
	c := newFollowerFixture(t)
	c.source.write(0, 1, "a", "b", "c", "d", "e", "f")
	c.catchUp()
	c.local.repair(1, 3)
	c.restart(0)
	return c
}

func TestHoleFailsPartitionOnlyIfSourceHasItsRecords(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*followerFixture)
		at     int64 // 0: no failure
	}{
		"intact":             {func(*followerFixture) {}, 1},
		"a gap for a filler": {func(c *followerFixture) { c.local.remove(1, 2) }, 1},
		"one is trimmed":     {func(c *followerFixture) { c.source.trim(2) }, 3},
		"one is lost":        {func(c *followerFixture) { c.source.repair(1) }, 3},
		"both are gone":      {func(c *followerFixture) { c.source.repair(1); c.source.remove(3, 4) }, 0},
		"compacted only here": {func(c *followerFixture) {
			c.source.repair(1, 3)
			c.local.remove(2, 3)
			c.local.compacted = true
		}, 0},
	} {
		c := newRepairedFixture(t)
		test.change(c)
		c.catchUp()
		wantProven := func(want bool) {
			if p := c.Progress(c.now, c.local.State()); p.Verified != want || (p.LagRecords == 0) != want {
				t.Errorf("%s: %+v", name, p)
			}
		}
		wantProven(false)
		check := c.HoleCheck(c.local.State())
		for done := false; !done; {
			var err error
			if done, err = check.Step(&c.local, memSource{memLog: &c.source}); err != nil {
				t.Fatal(err)
			}
		}
		c.FinishHoleCheck()
		wantProven(test.at == 0)
		if f := check.Failure; check.NoHoles || f != nil && (f.At != test.at || f.FromScratch) {
			t.Errorf("%s: %+v, mended %v", name, f, check.NoHoles)
		}
	}
}

func TestOneRecoveryRepairsDivergenceAndHole(t *testing.T) {
	c := newRepairedFixture(t)
	c.source.truncate(5)
	c.source.write(1, 1, "x")
	c.SetSourceEpoch(1)
	c.wantFailure(FailureDiverged, 1)
}

func TestOffsetsCoveredByFillersAreFetchedAgain(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		for _, withheld := range []bool{false, true} {
			c := newFollowerFixture(t)
			c.local.compacted = true
			c.source.write(0, 1, "a")
			c.catchUp()
			c.source.write(0, 1, "b", "c")
			hidden := c.source.batches[1]
			for range 2 { // each round leaves a filler
				c.source.write(0, 1, "d")
				c.source.remove(1, c.source.end)
				c.catchUp()
			}
			if restarts {
				c.restart(0)
			}
			if withheld {
				c.source.batches = append(c.source.batches, hidden)
			}
			c.source.write(0, 1, "e")
			if withheld {
				c.wantFailure(FailureDiverged, 1)
				continue
			}
			c.catchUp()
			if q := c.NextRequest(c.local.State()); q.From != c.local.end {
				t.Errorf("proven offsets are fetched again: %+v", q)
			}
		}
	}
}

func TestHoleAtSourceIsNotTreatedAsDeletedKey(t *testing.T) {
	c := newCompactedFixture(t)
	c.put("a=1", "b=1")
	c.copyAll()
	c.source.repair(0)
	c.put("c=1", "c=2")
	c.clean(2)
	c.copyAll()
	c.wantResult("")
}

func TestRecordsLostAtSourceAreDiscardedOnlyWithConfirmation(t *testing.T) {
	for _, lost := range [][]int64{nil, {0}, {5}} {
		c := newRepairedFixture(t)
		c.source.repair(lost...)
		f, topic := &Failure{Reason: FailureDiverged, At: 1, FromScratch: slices.Contains(lost, 0)}, &metadata.MirrorTopic{Name: "t"}
		f.AddSourceHoleWarning(&c.local, memSource{memLog: &c.source})
		topic.SetPartition(f.StoreIn(metadata.MirrorPartition{}))
		for _, consent := range []bool{false, true} {
			r := RecoveryInput{Progress: ProgressMap{{"t", 0}: {End: 6}}, DiscardOlder: consent}
			if _, err := r.lossOf(topic, 0, &SourceTopic{Starts: []int64{0}}); (err == nil) != (consent || lost == nil) {
				t.Errorf("lost %v, consent %v: %v", lost, consent, err)
			}
		}
	}
}
