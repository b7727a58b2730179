package batch

import (
	"fmt"
	"strings"
	"testing"
)

// scriptedBatch builds a batch from a two-character code: the kind of batch, and a digit for its
// producer.
func scriptedBatch(t *testing.T, word string) Batch {
	producer := int64(word[1] - '0')
	o := BuilderOptions{HasProducer: true, ProducerID: producer, Transactional: word[0] != 'i'}
	r := Record{}
	switch word[0] {
	case 'a', 'c':
		return EndTxnMarker(TxnMarker{ProducerID: producer, Commit: word[0] == 'c'})
	case 'e':
		return WithoutRecords(EndTxnMarker(TxnMarker{ProducerID: producer}))
	case 'o':
		o.Control, r.Key = true, []byte{0, 0, 0, 9}
	}
	w := NewBuilder(o)
	_ = w.Append(r) // Build repeats the error
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// In a log, t is a transactional batch, i an idempotent one, a and c are abort and commit markers,
// e is a marker that compaction has emptied, and o is a control batch of another type.
func TestAbortFilter(t *testing.T) {
	for _, x := range []struct {
		name, log string
		listed    [][2]int64 // producer and first offset
		want      string     // the offsets that are aborted
	}{
		{"nothing listed", "t1 a1", nil, "[]"},
		{"up to the marker", "t1 t1 a1 t1 c1", [][2]int64{{1, 0}}, "[0 1 2]"},
		{"from the first offset", "t1 c1 t1 a1", [][2]int64{{1, 2}}, "[2 3]"},
		{"begun before the response", "t1 a1 t1", [][2]int64{{1, -5}}, "[0 1]"},
		{"other producers", "t1 t2 a2 t3 t1 a1", [][2]int64{{1, 0}, {2, 1}}, "[0 1 2 4 5]"},
		{"not transactional", "t1 i1 t1 a1", [][2]int64{{1, 0}}, "[0 2 3]"},
		{"listed out of order", "t1 a1 t1 c1 t1 a1 t1", [][2]int64{{1, 4}, {1, 0}}, "[0 1 4 5]"},
		{"an emptied marker ends nothing", "t1 e1 t1 a1 t1", [][2]int64{{1, 0}}, "[0 1 2 3]"},
		{"nor does another control type", "t1 o1 t1 a1 t1", [][2]int64{{1, 0}}, "[0 1 2 3]"},
		{"a marker ends all that have begun", "t1 a1 t1 c1", [][2]int64{{1, -5}, {1, 0}}, "[0 1]"},
	} {
		var f AbortFilter
		for _, txn := range x.listed {
			f.Add(txn[0], txn[1])
		}
		var got []int
		for i, word := range strings.Fields(x.log) {
			b := scriptedBatch(t, word)
			b.SetBaseOffset(int64(i))
			if f.Aborted(b) {
				got = append(got, i)
			}
		}
		if fmt.Sprint(got) != x.want {
			t.Errorf("%s: %v, want %s", x.name, got, x.want)
		}
	}
}
