package commitlog

import (
	"fmt"
	"testing"

	"github.com/karstlog/karst/storage/internal/fixture"
)

func openTable(t *testing.T, l *Log) *Table {
	t.Helper()
	l.SetHighWatermark(l.End())
	table, err := OpenTable(l)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(table.Close)
	return table
}

func sumTable(t *testing.T, table *Table, p TablePart, maxBytes int64) TableSum {
	t.Helper()
	sum, err := table.Sum(t.Context(), p, maxBytes, func(int64) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

// tableHistory writes five live keys, a deleted one and one of an aborted transaction, unless told otherwise.
func tableHistory(t *testing.T, deletion, last string, commit bool) *Log {
	l := openTest(t, fixture.NewDisk(1), with(compacting))
	for i := range 200 {
		putAll(t, l, kv(fmt.Sprint("key", i%4), fmt.Sprint(i)))
	}
	putAll(t, l, kv("deleted", "v"), kv("deleted", deletion), kv("", "no key"))
	putBatch(t, l, fixture.KVBatch{Records: []fixture.KV{kv("aborted", "v"), kv("key0", "")}, PID: 7, Txn: true})
	endTxnOf(t, l, 7, commit)
	putAll(t, l, kv("other", last))
	return l
}

func TestTableDependsOnWhatConsumersSeeAndNotOnCompaction(t *testing.T) {
	l := tableHistory(t, "", "v", false)
	all := TablePart{To: l.End(), Parts: 1}
	before := openTable(t, l)
	want := sumTable(t, before, all, 1<<20)
	if want.Keys != 5 {
		t.Fatalf("%+v", want)
	}
	for name, other := range map[string]*Log{
		"a missed deletion": tableHistory(t, "v", "v", false), "another value": tableHistory(t, "", "w", false),
		"a missed abort": tableHistory(t, "", "v", true),
	} {
		if sumTable(t, openTable(t, other), all, 1<<20) == want {
			t.Errorf("%s does not show", name)
		}
	}
	for _, hours := range []int{0, 1, 3} {
		compactAfter(t, l, hours)
		if got := sumTable(t, before, all, 1<<20); got != want {
			t.Fatalf("an open table has changed: %+v, want %+v", got, want)
		}
	}
	uncompacted := tableHistory(t, "", "v", false)
	putAll(t, uncompacted, kv("other", "x"), kv("other", "x"), kv("other", "x"))
	after := openTable(t, l)
	if after.Compacted != l.End() {
		t.Errorf("compacted to %d of %d", after.Compacted, l.End())
	}
	for _, from := range []int64{0, 198, 201, 204} {
		p := TablePart{From: from, To: l.End(), Parts: 1}
		if got, want := sumTable(t, after, p, 1<<20), sumTable(t, openTable(t, uncompacted), p, 1<<20); got != want {
			t.Errorf("from %d: %+v, without compaction %+v", from, got, want)
		}
	}
}

func TestLargeTableIsSummedInParts(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting))
	for i := range 500 {
		putAll(t, l, kv(fmt.Sprint(i), "v"))
	}
	table := openTable(t, l)
	const maxBytes = 200 * keySlotBytes
	all := TablePart{To: l.End(), Parts: 1}
	parts, err := table.Parts(maxBytes, func(int64) error { return nil })
	if err != nil || parts != 4 || !sumTable(t, table, all, maxBytes).TooLarge {
		t.Fatalf("%d parts, %v", parts, err)
	}
	var total TableSum
	for i := range parts {
		sum := sumTable(t, table, TablePart{To: l.End(), Part: i, Parts: parts}, maxBytes)
		total.Hash, total.Keys = total.Hash+sum.Hash, total.Keys+sum.Keys
	}
	if want := sumTable(t, table, all, 1<<20); total != want || want.Keys != 500 {
		t.Errorf("the parts add up to %+v, want %+v", total, want)
	}
}
