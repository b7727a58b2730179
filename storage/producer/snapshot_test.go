package producer

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/storage/internal/fixture"
)

// kafkaSnapshot is a snapshot that Apache Kafka 4.4 wrote.
const kafkaSnapshot = "0001 c6f4a307 00000001 0000000000000002 0000 000003e7 00000000000003e7 00000063 0000018bcfe58b28 ffffffff ffffffffffffffff"

func TestDecodesKafkaSnapshot(t *testing.T) {
	ps, earlier, ok := DecodeSnapshot(fixture.Unhex(kafkaSnapshot), 10)
	if !ok || earlier {
		t.Fatalf("ok %v, earlier batches %v", ok, earlier)
	}
	want := newEntry(2, 0)
	want.timestamp, want.offset = 0x18bcfe58b28, 999
	want.remember(BatchMetadata{FirstSeq: 900, LastSeq: 999, LastOffset: 999, OffsetDelta: 99, Timestamp: want.timestamp})
	if diff := cmp.Diff(want, ps.byID[2], cmp.AllowUnexported(entry{}, BatchMetadata{})); diff != "" {
		t.Fatal(diff)
	}
	p := EncodeSnapshot(ps)
	// The part in Kafka's format is byte for byte the same as Kafka's, except for the checksum,
	// which also covers the blocks that Karst appends.
	if got, want := p[6:56], fixture.Unhex(kafkaSnapshot)[6:]; !slices.Equal(got, want) {
		t.Fatalf("%x\n%x", got, want)
	}
	if diff := cmp.Diff(fixture.Unhex("4b41525354 01 00"), p[56:]); diff != "" {
		t.Fatal(diff)
	}
}

func TestSnapshotKeepsFiveBatchesAndTransactions(t *testing.T) {
	ps := NewState(10)
	at := int64(0)
	for i := range 7 {
		b := fixture.TransactionalSpec(fixture.IdempotentSpec(3, int32(i*2), 2)).Build()
		b.SetBaseOffset(at)
		at = b.NextOffset()
		ps.ApplyBatch(b, 0)
	}
	ps.ApplyMarker(Marker{ProducerID: 7, Epoch: 1, CoordinatorEpoch: 4, Offset: at, Timestamp: 5}, 0)
	got, earlier, ok := DecodeSnapshot(EncodeSnapshotWithTimes(ps), 10)
	if !ok || !earlier {
		t.Fatalf("ok %v, earlier %v", ok, earlier)
	}
	ps.byID[7].marker = -1 // not in the file
	if diff := cmp.Diff(ps.byID, got.byID, cmp.AllowUnexported(entry{}, BatchMetadata{})); diff != "" {
		t.Fatal(diff)
	}
	if got.Txns.FirstUnstableOffset() != 0 {
		t.Fatalf("open transaction lost: %d", got.Txns.FirstUnstableOffset())
	}
	p := EncodeSnapshot(ps)
	for i := range p {
		for bit := range 8 {
			p[i] ^= 1 << bit
			if _, _, ok := DecodeSnapshot(p, 10); ok {
				t.Fatalf("flipped bit %d of byte %d not noticed", bit, i)
			}
			p[i] ^= 1 << bit
		}
	}
}

func FuzzSnapshot(f *testing.F) {
	f.Add(fixture.Unhex(kafkaSnapshot))
	ps := NewState(10)
	ps.ApplyBatch(fixture.TransactionalSpec(fixture.IdempotentSpec(3, 4, 2)).Build(), 0)
	f.Add(EncodeSnapshot(ps))
	f.Add(EncodeSnapshotWithTimes(ps))
	f.Fuzz(func(t *testing.T, p []byte) {
		ps, _, ok := DecodeSnapshot(p, 10)
		if !ok {
			return
		}
		again, earlier, ok := DecodeSnapshot(EncodeSnapshot(ps), 10)
		if !ok || !earlier || len(again.byID) != len(ps.byID) {
			t.Fatalf("%x", p)
		}
	})
}
