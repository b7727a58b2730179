package batch

import (
	"hash/crc32"
	"slices"
	"testing"
)

func TestLargeRecordsAreStreamedInChunks(t *testing.T) {
	value := slices.Repeat(noise(1000), MaxUnchunkedRecordBytes/1000+1)
	records := []Record{
		{Offset: 0, Timestamp: 100, Key: []byte("dropped"), Value: value},
		{Offset: 1, Timestamp: 101, Key: []byte{}, Value: value, Headers: []Header{{Key: []byte("h"), Value: []byte("v")}}},
		{Offset: 2, Timestamp: 102, Key: []byte("tombstone"), Headers: []Header{{Key: []byte("h"), Value: value}}},
		{Offset: 3, Timestamp: 103, Value: []byte("small")},
	}
	for _, codec := range []Codec{None, Zstd} {
		w := NewBuilder(BuilderOptions{Codec: codec})
		for _, rec := range records {
			_ = w.Append(rec) // Build returns the error
		}
		b, err := w.Build()
		if err != nil {
			t.Fatal(err)
		}
		r := NewReader(0)
		defer r.Close()
		_ = r.Reset(b) // Next fails then
		for i, want := range records {
			sum := crc32.Checksum(want.Value, castagnoli)
			if i < 3 {
				want.Value, want.Headers = want.Value[:0], nil
			}
			if !r.NextWithSizeLimit(MaxUnchunkedRecordBytes) || !same(*r.Record(), want) || r.ValueOmitted() != (i < 3) || r.ValueCRC() != sum {
				t.Fatalf("%s: record %d is read wrongly: %v", codec, i, r.Err())
			}
		}
		if b, err = FilterRecords(b, FilterOptions{Keep: func(i int) bool { return i > 0 }, Horizon: 5000}); err != nil {
			t.Fatal(err)
		}
		_ = r.Reset(b)
		for _, want := range records[1:] {
			if !r.Next() || !same(*r.Record(), want) {
				t.Fatalf("%s: record %d has changed: %v", codec, want.Offset, r.Err())
			}
		}
	}
}

func TestFilterDoesNotBufferAHugeRecord(t *testing.T) {
	b := hugeRecord(t, LZ4)
	n := coldAllocs(func() {
		if _, err := FilterRecords(b, FilterOptions{Keep: func(i int) bool { return i > 0 }, Horizon: -1}); err != nil {
			t.Error(err)
		}
	})
	if n > 12<<20 {
		t.Errorf("%d bytes are allocated for a record of 24 MiB", n)
	}
}
