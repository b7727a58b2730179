package batch

import (
	"runtime"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// coldAllocs returns how many bytes f allocates when the pools are empty.
func coldAllocs(f func()) int {
	runtime.GC()
	runtime.GC()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}

// hugeRecord is a small batch whose second record has 24 MiB.
func hugeRecord(t *testing.T, c Codec) Batch {
	w := NewBuilder(BuilderOptions{Codec: c})
	for i, size := range []int{1, 24 << 20, 1} {
		if err := w.Append(Record{Timestamp: int64(100 + i), Value: make([]byte, size)}); err != nil {
			t.Fatal(err)
		}
	}
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestAdmitMemoryBoundsActualAllocation(t *testing.T) {
	testkit.Slow(t)
	one := Batch(unhex(t, oneRecordHex))
	if n := ValidationMemory(one, permissiveRules()); n != 0 {
		t.Errorf("%d bytes for an uncompressed batch", n)
	}
	sets := map[string]Batch{}
	for name, bomb := range bombs(16 << 20) {
		sets["bomb "+name] = withPayload(one, codecOf(name), bomb)
	}
	for c := Gzip; c <= Zstd; c++ {
		sets[c.String()] = hugeRecord(t, c)
	}
	for name, b := range sets {
		for _, limit := range []int{1 << 20, 0} {
			r := permissiveRules()
			r.MaxDecompressedBytes = limit
			if got, claimed := coldAllocs(func() { _, _ = ValidateProduced(b, r) }), ValidationMemory(b, r); got > claimed {
				t.Errorf("%s, limit %d: %d KiB allocated, %d KiB claimed", name, limit, got>>10, claimed>>10)
			}
		}
	}
}

func TestHugeRecordIsNotBuffered(t *testing.T) {
	b := hugeRecord(t, Gzip)
	const few = 12 << 20
	n := coldAllocs(func() {
		r := NewReader(0)
		defer r.Close()
		_ = r.Reset(b)
		for want := range int64(3) {
			if !r.NextOffsetAndTimestamp() || r.Record().Offset != want || r.Record().Timestamp != 100+want {
				t.Errorf("record %d: %+v, %v", want, r.Record(), r.Err())
			}
		}
		if r.NextOffsetAndTimestamp() || r.Err() != nil {
			t.Errorf("after the last record: %v", r.Err())
		}
	})
	if n > few {
		t.Errorf("positions: %d KiB allocated", n>>10)
	}
	n = coldAllocs(func() {
		_, _, err := DownConvert(nil, b, 1, DownConvertOptions{MaxBytes: 1000, WholeFirst: true, MaxRecordBytes: 1 << 20})
		_ = wantError[*TooLargeError](t, err)
	})
	if n > few {
		t.Errorf("conversion for a consumer: %d KiB allocated", n>>10)
	}
	set, _, err := DownConvert(nil, b, 1, DownConvertOptions{})
	if err != nil {
		t.Fatal(err)
	}
	r := permissiveRules()
	r.MaxRecordBytes = 1 << 20
	n = coldAllocs(func() {
		_, err := ValidateProducedLegacy(set, r)
		_ = wantError[*TooLargeError](t, err)
	})
	if n > few {
		t.Errorf("conversion for a producer: %d KiB allocated", n>>10)
	}
}

func TestEncoderMemoryCoversEachLevelOfZstd(t *testing.T) {
	for _, level := range []int{1, 0, 7, 22} {
		got := coldAllocs(func() {
			p := newCompressor(Zstd, level, nil, 1<<20, false)
			if err := p.write(make([]byte, 2*zstdEncoderWindow)); err != nil {
				t.Fatal(err)
			}
			if _, err := p.finish(); err != nil {
				t.Fatal(err)
			}
		})
		if claimed := encoderMemory(Zstd, level); got > claimed {
			t.Errorf("level %d: %d KiB allocated, %d KiB claimed", level, got>>10, claimed>>10)
		}
	}
}
