package batch

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
)

// upConvertAll converts a whole set, and returns its batches and their records.
func upConvertAll(t *testing.T, set []byte, from int64) (all []Batch, got []Record) {
	t.Helper()
	for {
		b, rest, err := UpConvert(set, from)
		if errors.Is(err, ErrTruncated) {
			return all, got
		}
		if err != nil {
			t.Fatal(err)
		}
		set = rest
		if b == nil {
			continue
		}
		if err := b.Check(); err != nil {
			t.Fatal(err)
		}
		all, got = append(all, b), append(got, records(t, b)...)
	}
}

func TestUpConvertPreservesRecordsOfOtherClients(t *testing.T) {
	for magic := range 2 {
		for _, c := range oldCodecs {
			t.Run(fmt.Sprint(magic, c), func(t *testing.T) {
				set, want := clientFile(t, fmt.Sprintf("java-v%d-%s-20", magic, c)), clientRecords(magic, 20)
				if c != None {
					Batch(set).SetBaseOffset(19) // as a broker does
				}
				all, got := upConvertAll(t, set, 0)
				wantSame(t, got, want)
				if !IsLegacy(set) || IsLegacy(all[0]) || len(all) != 1 || all[0].Codec() != c {
					t.Error(len(all), all[0].Codec())
				}
			})
		}
	}
}

func TestUpConvertKeepsOffsetsOfCompactedMessages(t *testing.T) {
	v := []byte("v")
	for name, set := range map[string][]byte{
		"plain": slices.Concat(message(1, 102, -1, nil, v), message(1, 105, -1, nil, v), message(0, 109, -1, nil, v)),
		"absolute in format 0": wrap(t, legacyRecord{codec: LZ4}, 109,
			message(0, 102, -1, nil, v), message(0, 105, -1, nil, v), message(0, 109, -1, nil, v)),
		"relative in format 1": wrap(t, legacyRecord{magic: 1, codec: Gzip}, 109,
			message(1, 2, -1, nil, v), message(1, 5, -1, nil, v), message(1, 9, -1, nil, v)),
	} {
		for from, want := range map[int64][]int64{0: {102, 105, 109}, 103: {105, 109}, 110: nil} {
			_, got := upConvertAll(t, append(slices.Clone(set), set[:20]...), from)
			var offsets []int64
			for _, r := range got {
				offsets = append(offsets, r.Offset)
			}
			if !slices.Equal(offsets, want) {
				t.Errorf("%s from %d: %v, want %v", name, from, offsets, want)
			}
		}
	}
}

func TestUpConvertKeepsLogAppendTimes(t *testing.T) {
	stamped := func(offset, ts int64) []byte {
		return appendEntry(nil, &legacyRecord{magic: 1, logAppend: true, timestamp: ts}, offset)
	}
	w := legacyRecord{magic: 1, codec: Snappy, logAppend: true, timestamp: 9}
	set := slices.Concat(stamped(0, 7), stamped(1, 7), stamped(2, 8), message(1, 3, 1, nil, nil),
		wrap(t, w, 4, message(1, 0, 2, nil, nil)))
	all, got := upConvertAll(t, set, 0)
	wantSame(t, got, []Record{
		{Timestamp: 7},
		{Offset: 1, Timestamp: 7},
		{Offset: 2, Timestamp: 8},
		{Offset: 3, Timestamp: 1},
		{Offset: 4, Timestamp: 9},
	})
	if len(all) != 4 || !all[1].LogAppendTime() || all[2].LogAppendTime() || !all[3].LogAppendTime() {
		t.Error(all)
	}
}

func TestUpConvertStopsAtCorruptMessage(t *testing.T) {
	set := slices.Concat(message(1, 0, 1, nil, nil), message(1, 1, 1, nil, []byte("v")))
	set[len(set)-1]++
	b, rest, err := UpConvert(set, 0)
	if err != nil || b.NextOffset() != 1 {
		t.Fatal(b, err)
	}
	_, _, err = UpConvert(rest, 0)
	_ = wantError[*CorruptError](t, err)
}

func FuzzUpConvert(f *testing.F) {
	f.Add(clientFile(f, "java-v0-lz4-20"))
	f.Add(clientFile(f, "java-v1-none-20"))
	f.Fuzz(func(t *testing.T, set []byte) {
		if b, rest, err := UpConvert(set, 0); err == nil && (len(rest) >= len(set) || b != nil && b.Check() != nil) {
			t.Fatal("no progress, or a damaged batch")
		}
	})
}

func TestFillerBatchEndsAtRequestedOffset(t *testing.T) {
	for _, to := range []int64{6, 1000, 1 << 40} {
		b := NewGapFiller(5, to, 3)
		if b.Check() != nil || b.NextOffset() != to || b.BaseOffset() != max(5, to-math.MaxInt32) ||
			b.LeaderEpoch() != 3 || b.ProducerID() != -1 || len(records(t, b)) != 0 {
			t.Errorf("to %d: %x", to, b)
		}
	}
}

func TestTailKeepsRecordsAndSequence(t *testing.T) {
	w := NewBuilder(BuilderOptions{Codec: Zstd, BaseOffset: 10, ProducerID: 7, BaseSequence: 100})
	for i := range int64(5) {
		_ = w.Append(Record{Timestamp: start + i, Value: []byte{byte(i)}}) // Build returns the error
	}
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	for _, b := range []Batch{b, WithoutRecords(b)} {
		tail, err := SliceFromOffset(b, 13)
		if err != nil || tail.Check() != nil || tail.BaseOffset() != 13 || tail.NextOffset() != 15 ||
			tail.LastSequence() != 104 {
			t.Fatalf("%x: %v", tail, err)
		}
		wantSame(t, records(t, tail), slices.DeleteFunc(records(t, b), func(r Record) bool { return r.Offset < 13 }))
	}
}
