package batch

import (
	"bytes"
	"sync"
	"testing"

	"pgregory.net/rapid"

	"github.com/karstlog/karst/internal/testkit/reuse"
)

// walk is a batch, and the calls with which a reader goes through it. They may end before the batch.
type walk struct {
	batch Batch
	calls []string
}

func drawWalk(t *testing.T, rt *rapid.T, c Codec) walk {
	records := rapid.SliceOfN(rapid.Make[Record](), 1, 3).Draw(rt, "records")
	for i := range records {
		records[i].Timestamp &= 1<<40 - 1
		switch rapid.IntRange(0, 5).Draw(rt, "shape") {
		case 1:
			records[i].Key, records[i].Value, records[i].Headers = nil, nil, nil
		case 2: // it spans chunks, and zstd streams it
			records[i].Value = bytes.Repeat([]byte{rapid.Byte().Draw(rt, "filler")}, 3*zstdChunk)
		}
	}
	b := build(t, BuilderOptions{
		Codec: c, BaseOffset: rapid.Int64Range(0, 99).Draw(rt, "base"), LogAppendTime: rapid.Bool().Draw(rt, "append time"),
	}, records...)
	payload := b.Payload()
	if c == Snappy && rapid.Bool().Draw(rt, "one block without framing") {
		payload = payload[xerialHeader+4:]
	}
	calls := rapid.SliceOfN(rapid.SampledFrom([]string{"Next", "NextWithin", "NextPosition"}), 1, 4)
	return walk{withPayload(b, c, reuse.MaybeCorrupt(rt, payload)), calls.Draw(rt, "calls")}
}

// walked is what a reader shows after one call. The value's checksum stands for the value.
type walked struct {
	Record    Record
	Sum       uint32
	Null, Cut bool
}

func (w walk) run(r *Reader) (all []walked, err error) {
	next := map[string]func() bool{
		"Next": r.Next, "NextPosition": r.NextOffsetAndTimestamp, "NextWithin": func() bool { return r.NextWithSizeLimit(20) },
	}
	_ = r.Reset(w.batch) // Err repeats it
	for _, call := range w.calls {
		if next[call]() {
			record := *r.Record()
			record.Value = nil
			all = append(all, walked{record.Clone(), r.ValueCRC(), r.Record().Value == nil, r.ValueOmitted()})
		}
	}
	return all, r.Err()
}

// The decompressors come from pools, so each codec must mostly follow itself.
func TestReusedReaderAndDecompressorsHaveNoStaleState(t *testing.T) {
	for _, c := range []Codec{Gzip, Snappy, LZ4, Zstd} {
		t.Run(c.String(), func(t *testing.T) {
			reuse.CheckDecoder(t, func(rt *rapid.T) walk {
				return drawWalk(t, rt, rapid.SampledFrom([]Codec{c, c, None}).Draw(rt, "codec"))
			}, func() func(walk) ([]walked, error) {
				// reuse.EmptySyncPools would also drop the compressors, which are costly to make.
				for _, pool := range []*sync.Pool{&gzipDecompressors, &snappyDecompressors, &lz4Decompressors, &zstdDecompressors} {
					*pool = sync.Pool{New: pool.New}
				}
				r := NewReader(0)
				return func(w walk) ([]walked, error) { return w.run(r) }
			})
		})
	}
}
