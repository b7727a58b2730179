package commitlog

import (
	"bytes"
	"fmt"
	"math/rand"
	"testing"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// With few keys, compaction filters records by offset; with many, by key hash. A small key map
// makes passes end inside batches.
func TestCompactionLeavesExactlyTheLastRecords(t *testing.T) {
	const ahead = len(keyReader{}.ahead)
	for _, keys := range []int{3, 70, 2000} {
		for _, maxBytes := range []int64{1, 1 << 20} {
			t.Run(fmt.Sprint(keys, "/", maxBytes), func(t *testing.T) {
				rnd := rand.New(rand.NewSource(1))
				l := openTest(t, fixture.NewDisk(1), with(func(c *Config) { compacting(c); c.SegmentBytes = 8 << 10 }))
				var written []string
				last := map[string]int{}
				for range 3 {
					for _, n := range []int{1, ahead - 1, ahead, 3 * ahead, ahead + 1, 1} {
						k := fixture.KVBatch{Codec: batch.LZ4}
						for range n {
							key := fmt.Sprint(rnd.Intn(keys))
							last[key], written = len(written), append(written, key)
							k.Records = append(k.Records, fixture.KV{Key: key, Value: "v"})
						}
						putBatch(t, l, k)
					}
					cleanToEnd(t, l, maxBytes)
					var want []string
					for offset, key := range written {
						if last[key] == offset {
							want = append(want, fmt.Sprintf("%d:%s=v", offset, key))
						}
					}
					wantSeen(t, l, want...)
				}
			})
		}
	}
}

func cleanToEnd(t *testing.T, l *Log, maxBytes int64) {
	t.Helper()
	if err := makeCleanable(l); err != nil {
		t.Fatal(err)
	}
	for l.cleaned.Load() < l.End() {
		s, err := l.compactor.Run(t.Context(), CompactOptions{Now: fixture.BaseTime, MaxBytes: maxBytes})
		if err != nil || s.To <= s.From {
			t.Fatalf("%+v %v", s, err)
		}
	}
}

// Such records can be appended while only batch headers are validated, before the topic is changed
// to be compacted.
func TestCompactionKeepsRecordsWithInvalidOffsets(t *testing.T) {
	const recordBytes, posDelta = 9, 3
	for _, deltas := range [][]byte{{1, 0}, {4, 5}} {
		l := openTest(t, fixture.NewDisk(1), with(compacting))
		b := fixture.KVBatch{Records: []fixture.KV{{Key: "x", Value: "1"}, {Key: "y", Value: "1"}}}.Build()
		for i, delta := range deltas {
			b.Payload()[i*recordBytes+posDelta] = delta << 1
		}
		b.SetBaseSequence(b.BaseSequence()) // recomputes the checksum
		if _, err := l.Append(b, inEpoch(0)); err != nil {
			t.Fatal(err)
		}
		for range 10 {
			putAll(t, l, fixture.KV{Key: "a", Value: "1"})
		}
		cleanLogAt(t, l, fixture.BaseTime)
		if got := logtest.ReadAll(t, l, 0)[0]; !bytes.Equal(got.Payload(), b.Payload()) {
			t.Errorf("offsets %v: records %x became %x", deltas, b.Payload(), got.Payload())
		}
	}
}
