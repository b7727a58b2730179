package records

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/protocol/batch"
)

func build(t *testing.T, o batch.BuilderOptions, n int, value []byte) batch.Batch {
	w := batch.NewBuilder(o)
	for i := range n {
		_ = w.Append(batch.Record{Offset: int64(i), Value: value}) // Build returns the same error
	}
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestRecordsOfAbortedTransactionsAreMarked(t *testing.T) {
	of := func(producer int64) batch.Batch {
		return build(t, batch.BuilderOptions{HasProducer: true, ProducerID: producer, Transactional: true}, 1, nil)
	}
	end := func(producer int64, commit bool) batch.Batch {
		return batch.EndTxnMarker(batch.TxnMarker{ProducerID: producer, Commit: commit})
	}
	f := &logread.FetchResult{LastStableOffset: 10}
	f.AbortedTransactions = []kmsg.FetchResponseTopicPartitionAbortedTransaction{
		{ProducerID: 1, FirstOffset: 8}, {ProducerID: 1, FirstOffset: 0},
	}
	plain := func() batch.Batch { return build(t, batch.BuilderOptions{}, 1, nil) }
	for i, b := range []batch.Batch{
		of(1), of(2), plain(), of(1), end(1, false), of(1), end(1, true), end(2, true), of(1), end(1, false), of(2), plain(),
	} {
		b.SetBaseOffset(int64(i))
		f.RecordBatches = append(f.RecordBatches, b...)
	}
	for _, x := range []struct {
		committed bool
		r         OffsetRange
		want      string
	}{
		{false, OffsetRange{0, 12}, "[0aborted 1 2 3aborted 5 8aborted 10pending 11]"},
		{false, OffsetRange{3, 6}, "[3aborted 5]"},
		{true, OffsetRange{0, 10}, "[1 2 5]"},
	} {
		chunk, err := Reader{Topic: &metadata.Topic{}, ReadCommitted: x.committed}.chunkOf(f, x.r)
		var got []string
		for _, r := range chunk.Records {
			got = append(got, fmt.Sprint(r.Offset, r.State))
		}
		if err != nil || fmt.Sprint(got) != x.want || chunk.Next != x.r.To {
			t.Errorf("%+v: %v up to %d, %v", x, got, chunk.Next, err)
		}
	}
}

// A few compressed kilobytes can hold millions of records.
func TestChunkSizeIsBoundedAndTheNextChunkContinues(t *testing.T) {
	const count = 40_000
	topic := Reader{Topic: &metadata.Topic{}}
	f := &logread.FetchResult{RecordBatches: build(t, batch.BuilderOptions{Codec: batch.Gzip}, count, nil)}
	for next := int64(0); next < count; {
		chunk, err := topic.chunkOf(f, OffsetRange{next, count})
		if n := len(chunk.Records); err != nil || n == 0 || n > chunkBytes/recordBytes || chunk.Records[0].Offset != next {
			t.Fatalf("from %d: %d records, %v", next, n, err)
		}
		if next += int64(len(chunk.Records)); chunk.Next != next {
			t.Fatalf("it goes on at %d, want %d", chunk.Next, next)
		}
	}
	topic.Match = func(*kgo.Record) bool { return false }
	if allocs := testing.AllocsPerRun(1, func() { _, _ = topic.chunkOf(f, OffsetRange{0, count}) }); allocs > count/100 {
		t.Errorf("%v allocations for records that are passed", allocs)
	}
}

func TestCorruptAndOversizedBatchesAreAnError(t *testing.T) {
	corrupt := build(t, batch.BuilderOptions{}, 1, []byte("value"))
	corrupt[len(corrupt)-2]++
	large := build(t, batch.BuilderOptions{Codec: batch.Gzip}, 1, make([]byte, 2<<20))
	for i, bad := range []batch.Batch{corrupt, large} {
		bad.SetBaseOffset(1)
		topic := Reader{Topic: &metadata.Topic{}, MaxBatchBytes: 1 << 20}
		good := build(t, batch.BuilderOptions{}, 1, nil)
		chunk, err := topic.chunkOf(&logread.FetchResult{RecordBatches: slices.Concat(good, bad)}, OffsetRange{0, 2})
		if err != nil || chunk.Next != 1 {
			t.Errorf("case %d: the record before it: %+v, %v", i, chunk, err)
		}
		if _, err := topic.chunkOf(&logread.FetchResult{RecordBatches: bad}, OffsetRange{1, 2}); err == nil {
			t.Errorf("case %d is read", i)
		}
	}
}

func TestKeyPrefilterMissesNoMatchingRecord(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		data := rapid.SampledFrom([][]byte{nil, {}, []byte("wanted"), []byte("other"), make([]byte, 9000)})
		f, offset, want := &logread.FetchResult{}, int64(0), 0
		for range rapid.IntRange(1, 5).Draw(t, "batches") {
			codec := rapid.SampledFrom([]batch.Codec{batch.None, batch.Snappy}).Draw(t, "codec")
			w := batch.NewBuilder(batch.BuilderOptions{Codec: codec})
			n := rapid.Int64Range(1, 3).Draw(t, "records")
			for i := range n {
				r := batch.Record{Offset: i, Timestamp: i << 40, Key: data.Draw(t, "key"), Value: data.Draw(t, "value")}
				if h := data.Draw(t, "header"); h != nil {
					r.Headers = []batch.Header{{Key: h}}
				}
				if string(r.Key) == "wanted" || r.Headers != nil && string(r.Headers[0].Key) == "wanted" {
					want++
				}
				_ = w.Append(r) // Build returns the same error
			}
			b, err := w.Build()
			if err != nil {
				t.Fatal(err)
			}
			b.SetBaseOffset(offset)
			f.RecordBatches, offset = append(f.RecordBatches, b...), offset+n
		}
		asked := 0
		chunk, err := Reader{
			Topic: &metadata.Topic{},
			Match: func(r *kgo.Record) bool {
				asked++
				return string(r.Key) == "wanted" || len(r.Headers) > 0 && r.Headers[0].Key == "wanted"
			},
			Excludes: func(key, headers []byte) bool {
				return string(key) != "wanted" && !bytes.Contains(headers, []byte("wanted"))
			},
		}.chunkOf(f, OffsetRange{0, offset})
		if err != nil || len(chunk.Records) != want || chunk.Next != offset || want == 0 && asked > 0 {
			t.Fatalf("%d records of %d, up to %d of %d, %d were read; %v",
				len(chunk.Records), want, chunk.Next, offset, asked, err)
		}
	})
}
