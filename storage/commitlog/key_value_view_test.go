package commitlog

import (
	"fmt"
	"testing"

	"github.com/karstlog/karst/storage/internal/fixture"
)

func openView(t *testing.T, l *Log) *KeyValueView {
	t.Helper()
	l.SetHighWatermark(l.End())
	table, err := l.OpenKeyValueView()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(table.Close)
	return table
}

func viewChecksum(t *testing.T, table *KeyValueView, p KeyValuePart, maxBytes int64) KeyValueChecksum {
	t.Helper()
	sum, err := table.Checksum(t.Context(), p, maxBytes, func(int64) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	return sum
}

// keyValueLog writes five live keys, a deleted key and a key of an aborted transaction. The
// arguments vary that history.
func keyValueLog(t *testing.T, deletion, last string, commit bool) *Log {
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

func TestKeyValueChecksumIsIndependentOfCompaction(t *testing.T) {
	l := keyValueLog(t, "", "v", false)
	all := KeyValuePart{To: l.End(), Parts: 1}
	before := openView(t, l)
	want := viewChecksum(t, before, all, 1<<20)
	if want.Keys != 5 {
		t.Fatalf("%+v", want)
	}
	for name, other := range map[string]*Log{
		"a missed deletion": keyValueLog(t, "v", "v", false), "another value": keyValueLog(t, "", "w", false),
		"a missed abort": keyValueLog(t, "", "v", true),
	} {
		if viewChecksum(t, openView(t, other), all, 1<<20) == want {
			t.Errorf("%s does not show", name)
		}
	}
	for _, hours := range []int{0, 1, 3} {
		compactAfter(t, l, hours)
		if got := viewChecksum(t, before, all, 1<<20); got != want {
			t.Fatalf("an open table has changed: %+v, want %+v", got, want)
		}
	}
	uncompacted := keyValueLog(t, "", "v", false)
	putAll(t, uncompacted, kv("other", "x"), kv("other", "x"), kv("other", "x"))
	after := openView(t, l)
	if after.CompactedBelow != l.End() {
		t.Errorf("compacted to %d of %d", after.CompactedBelow, l.End())
	}
	for _, from := range []int64{0, 198, 201, 204} {
		p := KeyValuePart{From: from, To: l.End(), Parts: 1}
		if got, want := viewChecksum(t, after, p, 1<<20), viewChecksum(t, openView(t, uncompacted), p, 1<<20); got != want {
			t.Errorf("from %d: %+v, without compaction %+v", from, got, want)
		}
	}
}

func TestLargeKeyValueViewIsChecksummedInParts(t *testing.T) {
	l := openTest(t, fixture.NewDisk(1), with(compacting))
	for i := range 500 {
		putAll(t, l, kv(fmt.Sprint(i), "v"))
	}
	table := openView(t, l)
	const maxBytes = 200 * keySlotBytes
	all := KeyValuePart{To: l.End(), Parts: 1}
	parts, err := table.CountParts(maxBytes, func(int64) error { return nil })
	if err != nil || parts != 4 || !viewChecksum(t, table, all, maxBytes).TooLarge {
		t.Fatalf("%d parts, %v", parts, err)
	}
	var total KeyValueChecksum
	for i := range parts {
		sum := viewChecksum(t, table, KeyValuePart{To: l.End(), Part: i, Parts: parts}, maxBytes)
		total.Hash, total.Keys = total.Hash+sum.Hash, total.Keys+sum.Keys
	}
	if want := viewChecksum(t, table, all, 1<<20); total != want || want.Keys != 500 {
		t.Errorf("the parts add up to %+v, want %+v", total, want)
	}
}
