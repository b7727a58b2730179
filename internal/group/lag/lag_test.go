package lag

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/protocol/batch"
)

func must(b batch.Batch, err error) batch.Batch {
	if err != nil {
		panic(err)
	}
	return b
}

func records(base, producer int64, timestamps ...int64) batch.Batch {
	w := batch.NewBuilder(batch.BuilderOptions{BaseOffset: base, ProducerID: producer})
	for _, at := range timestamps {
		_ = w.Append(batch.Record{Timestamp: at, Value: []byte("v")}) // Build repeats the error
	}
	return must(w.Build())
}

func marker(offset int64) batch.Batch {
	b := batch.EndTxnMarker(batch.TxnMarker{Timestamp: 1})
	b.SetBaseOffset(offset)
	return b
}

// Lag is derived from the next record that a group would receive, and all views of the lag agree.
func TestNextRecord(t *testing.T) {
	const now, good, aborts = 100, 1, 2
	three := records(0, good, 10, 15, 30)
	only := func(kept int) batch.Batch {
		return must(batch.FilterRecords(three, batch.FilterOptions{Keep: func(i int) bool { return i == kept }, Horizon: 5000}))
	}
	legacy, _, err := batch.DownConvert(nil, three, 1, batch.DownConvertOptions{})
	if err != nil {
		t.Fatal(err)
	}
	type values struct{ offsets, behind, age int64 }
	for name, c := range map[string]struct {
		at   Position
		log  []byte
		want values
	}{
		"within a batch":        {NewPosition(1, 0, 3), three, values{2, 2, 85}},
		"only its header":       {NewPosition(1, 0, 3), three[:batch.HeaderSize], values{2, 2, 80}},
		"an old format":         {NewPosition(1, 0, 3), legacy, values{2, 2, 85}},
		"no offset":             {NewPosition(Unknown, 2, 3), three, values{1, 1, 70}},
		"markers":               {NewPosition(3, 0, 5), slices.Concat(marker(3), marker(4)), values{2, 0, 0}},
		"behind a marker":       {NewPosition(3, 0, 5), slices.Concat(marker(3), records(4, good, 60)), values{2, 1, 40}},
		"aborted":               {NewPosition(0, 0, 3), slices.Concat(records(0, aborts, 1, 2), marker(2)), values{3, 0, 0}},
		"a gap":                 {NewPosition(0, 0, 10), records(9, good, 60), values{10, 1, 40}},
		"an emptied batch":      {NewPosition(0, 0, 3), batch.WithoutRecords(three), values{3, 0, 0}},
		"a compacted head":      {NewPosition(0, 0, 3), only(2), values{3, 1, 70}},
		"a compacted tail":      {NewPosition(1, 0, 3), only(0), values{2, 0, 0}},
		"compacted and cut off": {NewPosition(1, 0, 3), only(0)[:batch.HeaderSize], values{2, 2, Unknown}},
		"no timestamp":          {NewPosition(0, 0, 1), records(0, good, -1), values{1, 1, Unknown}},
		"from the future":       {NewPosition(0, 0, 1), records(0, good, 500), values{1, 1, 0}},
		"unreadable":            {NewPosition(0, 0, 3), nil, values{3, 3, Unknown}},
		"a deleted marker":      {NewPosition(2, 3, 3), nil, values{1, 0, 0}},
		"deleted records":       {NewPosition(0, 3, 3), nil, values{3, 3, 0}},
		"beyond the end":        {NewPosition(4, 0, 3), nil, values{Unknown, Unknown, Unknown}},
	} {
		c.at.ScanForNextRecord(c.log, func(b batch.Batch) bool { return b.ProducerID() == aborts })
		if got := (values{c.at.OffsetLag(), c.at.UnreadOrMissedCount(), c.at.TimeLagMs(now)}); got != c.want {
			t.Errorf("%s: %+v, want %+v", name, got, c.want)
		}
	}
}

func TestTotalWithUnknownValuesIsNeverZero(t *testing.T) {
	var total Aggregate
	for _, step := range [][2]int64{{0, 0}, {Unknown, Unknown}, {3, 3}, {4, 7}} {
		total.Add(step[0])
		if total.Sum() != step[1] {
			t.Errorf("after %d: %d, want %d", step[0], total.Sum(), step[1])
		}
	}
}
