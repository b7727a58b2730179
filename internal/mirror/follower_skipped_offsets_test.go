package mirror

import (
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

func TestGapSkipsKeyComparisonOnlyIfCompactionCannotHaveCausedIt(t *testing.T) {
	const txn, plain = "hidden 7:b=1 7:commit", "hidden b=1"
	nothing, restart := func(*compactedFixture) {}, func(c *compactedFixture) { c.restart(0) }
	for name, test := range map[string]struct {
		compacted bool
		later     string
		meanwhile func(*compactedFixture)
		suspect   bool
	}{
		"closely":                   {false, plain, nothing, false},
		"a restart":                 {false, txn, restart, false},
		"a restart, no transaction": {false, plain, restart, true},
		"compaction was turned on":  {false, plain, func(c *compactedFixture) { c.compacts = true }, true},
		"compaction was turned off": {false, plain, func(c *compactedFixture) { c.gaps.cleanup.Compacts = true }, true},
		"unknown settings":          {false, txn, func(c *compactedFixture) { c.gaps.cleanup.Known = false }, true},
		"an emptied batch": {false, txn, func(c *compactedFixture) {
			c.source.batches[1] = batch.WithoutRecords(c.source.batches[1])
		}, true},
		"compacted":                    {true, txn, nothing, false},
		"compacted, no transaction":    {true, plain, nothing, true},
		"compacted, a restart":         {true, txn, restart, true},
		"compacted, a lost connection": {true, txn, func(c *compactedFixture) { c.ScheduleDivergenceCheck() }, true},
		"compacted, a silence":         {true, txn, func(c *compactedFixture) { c.now = c.now.Add(inSyncWindow) }, true},
		"compacted, a short retention": {true, txn, func(c *compactedFixture) { c.retention = time.Second }, true},
		"compacted, a delayed response": {true, txn, func(c *compactedFixture) {
			c.now = c.now.Add(inSyncWindow)
			c.HandleFetch(c.now, FetchResponse{Request: c.NextRequest(c.local.State()), End: c.local.end}, &c.local)
		}, true},
	} {
		c := newCompactedFixture(t)
		c.local.compacted = test.compacted
		c.put("a=1")
		for range 2 {
			c.copyAll()
			c.now = c.now.Add(time.Second)
		}
		c.put(strings.Fields(test.later)...)
		c.clean(1)
		test.meanwhile(c)
		c.copyAll()
		if c.NeedsKeyComparison() != test.suspect {
			t.Errorf("%s: the partition is suspect: %t", name, c.NeedsKeyComparison())
		}
	}
}

func TestRepeatedKeyComparisonsBackOffExceptDuringCutover(t *testing.T) {
	c, comparisons := newCompactedFixture(t), 0
	c.put("a=1")
	c.copyAll()
	for range 100 {
		c.put("b=1", "b=2")
		c.clean(c.source.end - 2)
		c.copyAll()
		c.now = c.now.Add(10 * time.Second)
		if !c.InComparisonBackoff(c.now, false) {
			c.wantResult("")
			comparisons++
		}
	}
	if comparisons != 3 || c.InComparisonBackoff(c.now, true) || c.InComparisonBackoff(c.now.Add(time.Minute), false) {
		t.Errorf("%d comparisons have run, or the last one does not", comparisons)
	}
	c.wantResult("")
}
