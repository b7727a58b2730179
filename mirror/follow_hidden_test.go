package mirror

import (
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

func TestOnlyGapsThatNoCleanerCanHaveMadeAreTrusted(t *testing.T) {
	const txn, plain = "hidden 7:b=1 7:commit", "hidden b=1"
	nothing, restart := func(*keyed) {}, func(c *keyed) { c.restart(0) }
	for name, test := range map[string]struct {
		compacted bool
		later     string
		meanwhile func(*keyed)
		suspect   bool
	}{
		"closely":                   {false, plain, nothing, false},
		"a restart":                 {false, txn, restart, false},
		"a restart, no transaction": {false, plain, restart, true},
		"compaction was turned on":  {false, plain, func(c *keyed) { c.compacts = true }, true},
		"compaction was turned off": {false, plain, func(c *keyed) { c.gaps.cleanup.Compacts = true }, true},
		"unknown settings":          {false, txn, func(c *keyed) { c.gaps.cleanup.Known = false }, true},
		"an emptied batch": {false, txn, func(c *keyed) {
			c.source.batches[1] = batch.WithoutRecords(c.source.batches[1])
		}, true},
		"compacted":                    {true, txn, nothing, false},
		"compacted, no transaction":    {true, plain, nothing, true},
		"compacted, a restart":         {true, txn, restart, true},
		"compacted, a lost connection": {true, txn, func(c *keyed) { c.Recheck() }, true},
		"compacted, a silence":         {true, txn, func(c *keyed) { c.now = c.now.Add(closely) }, true},
		"compacted, a short retention": {true, txn, func(c *keyed) { c.retention = time.Second }, true},
		"compacted, a delayed response": {true, txn, func(c *keyed) {
			c.now = c.now.Add(closely)
			c.Fetched(c.now, FetchResponse{To: c.Next(c.local.State()), End: c.local.end}, &c.local)
		}, true},
	} {
		c := newKeyed(t)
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
		if c.KeysUnchecked() != test.suspect {
			t.Errorf("%s: the partition is suspect: %t", name, c.KeysUnchecked())
		}
	}
}

func TestRepeatedComparisonsAreBoundedAndACutoverGetsTheLast(t *testing.T) {
	c, comparisons := newKeyed(t), 0
	c.put("a=1")
	c.copyAll()
	for range 100 {
		c.put("b=1", "b=2")
		c.clean(c.source.end - 2)
		c.copyAll()
		c.now = c.now.Add(10 * time.Second)
		if !c.ComparisonRests(c.now, false) {
			c.wantVerdict("")
			comparisons++
		}
	}
	if comparisons != 3 || c.ComparisonRests(c.now, true) || c.ComparisonRests(c.now.Add(time.Minute), false) {
		t.Errorf("%d comparisons have run, or the last one does not", comparisons)
	}
	c.wantVerdict("")
}
