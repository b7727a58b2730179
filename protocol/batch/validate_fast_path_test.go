package batch

import (
	"bytes"
	"slices"
	"testing"
)

// checkFastPath compares the fast path with the general parser, and returns how many records the
// fast path accepted.
func checkFastPath(t *testing.T, payload []byte, count int32, compacted bool) int32 {
	t.Helper()
	fast := checker{bounds: timeBounds{900, 1100}, baseTimestamp: 1000, compacted: compacted, maxTimestamp: noTimestamp}
	slow, rest := fast, payload
	got := fast.skipValidRecordsFast(payload, count)
	for slow.index < fast.index {
		h, n, bad := parseSummarySlow(rest)
		if n == 0 || bad != "" {
			t.Fatalf("skim passed record %d of %x: %q", slow.index, payload, bad)
		}
		slow.checkRecord(h)
		rest = rest[n:]
	}
	if slow.rejectedCount > 0 || fast.index > count || len(got) != len(rest) || fast.maxTimestamp != slow.maxTimestamp {
		t.Fatalf("%x: skim has %+v and leaves %d bytes, want %+v and %d", payload, fast, len(got), slow, len(rest))
	}
	return fast.index
}

func fastPathSample(t testing.TB) []byte {
	long := bytes.Repeat([]byte{1}, 70)
	return checkedBatch(t, None, []Record{
		{Timestamp: 1000, Key: []byte("k"), Value: []byte("v")},
		{Timestamp: 1070, Key: long, Value: long},
		{Timestamp: 910, Key: []byte{}},
		{Timestamp: 1071, Value: long},
	}).Payload()
}

func TestFastPathAcceptsOnlyValidRecords(t *testing.T) {
	sample := fastPathSample(t)
	many := checkedBatch(t, None, slices.Repeat([]Record{{Value: []byte("value")}}, 9000)).Payload()
	got := []int32{
		checkFastPath(t, sample, 4, false), checkFastPath(t, sample, 4, true), checkFastPath(t, sample, 2, false),
		checkFastPath(t, many, 9000, false),
	}
	if want := []int32{4, 3, 2, 8192}; !slices.Equal(got, want) {
		t.Errorf("it passed %v records, want %v", got, want)
	}
	for i, was := range sample {
		checkFastPath(t, sample[:i:i], 4, false)
		for b := range 256 {
			sample[i] = byte(b)
			checkFastPath(t, sample, 4, false)
			checkFastPath(t, sample, 4, true)
		}
		sample[i] = was
	}
}

func FuzzValidationFastPath(f *testing.F) {
	f.Add(fastPathSample(f), uint8(4), false)
	f.Fuzz(func(t *testing.T, payload []byte, count uint8, compacted bool) {
		checkFastPath(t, payload, int32(count), compacted)
	})
}
