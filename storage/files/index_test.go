package files

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/storage/internal/fixture"
)

func TestKafkaTransactionIndexIsRead(t *testing.T) {
	p := fixture.Unhex("0000 0000000000000001 0000000000000002 0000000000000003 0000000000000004")
	es, whole := DecodeTxnIndex(p)
	if !whole || len(es) != 1 || es[0] != (TxnIndexEntry{1, 2, 3, 4}) || !slices.Equal(EncodeTxnIndex(nil, es), p) {
		t.Fatalf("%+v %v", es, whole)
	}
}

func TestZerosEndAnIndex(t *testing.T) {
	p := append(fixture.Unhex("000000c7 000187bf"), make([]byte, 80)...)
	if es, whole := DecodeOffsetIndex(p, 1<<20); !whole || len(es) != 1 {
		t.Errorf("%v %v", es, whole)
	}
	p = append(p, 1)
	if _, whole := DecodeOffsetIndex(p, 1<<20); whole {
		t.Error("bytes behind the zeros are not noticed")
	}
}

func FuzzIndexes(f *testing.F) {
	f.Add(fixture.Unhex("000000c7 000187bf"), int64(200000))
	f.Add(fixture.Unhex("0000018bcfe56be8 000000c7"), int64(1000))
	f.Add(fixture.Unhex("0000 0000000000000001 0000000000000002 0000000000000003 0000000000000004"), int64(1))
	f.Fuzz(func(t *testing.T, p []byte, size int64) {
		if es, whole := DecodeOffsetIndex(p, max(0, size)); whole &&
			string(EncodeOffsetIndex(nil, es)) != string(p[:len(es)*OffsetIndexEntrySize]) {
			t.Fatalf("%x", p)
		}
		if es, whole := DecodeTimeIndex(p, MaxRelOffset); whole && string(EncodeTimeIndex(nil, es)) != string(p[:len(es)*TimeIndexEntrySize]) {
			t.Fatalf("%x", p)
		}
		if es, whole := DecodeTxnIndex(p); whole && string(EncodeTxnIndex(nil, es)) != string(p) {
			t.Fatalf("%x", p)
		}
	})
}
