package storage

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The example of a snapshot that Apache Kafka 4.4 wrote.
const kafkaSnapshot = "0001 c6f4a307 00000001 0000000000000002 0000 000003e7 00000000000003e7 00000063 0000018bcfe58b28 ffffffff ffffffffffffffff"

func TestSnapshotOfKafka(t *testing.T) {
	ps, earlier, ok := decodeSnapshot(unhex(kafkaSnapshot), 10)
	if !ok || earlier {
		t.Fatalf("ok %v, earlier batches %v", ok, earlier)
	}
	want := newProducer(2, 0)
	want.timestamp = 0x18bcfe58b28
	want.remember(sequenced{firstSeq: 900, lastSeq: 999, lastOffset: 999, offsetDelta: 99, timestamp: want.timestamp})
	if diff := cmp.Diff(want, ps.byID[2], cmp.AllowUnexported(producer{}, sequenced{})); diff != "" {
		t.Fatal(diff)
	}
	p := encodeSnapshot(ps)
	// Kafka's part is byte for byte the same, but for the checksum, which covers the block behind it too.
	if got, want := p[6:56], unhex(kafkaSnapshot)[6:]; !slices.Equal(got, want) {
		t.Fatalf("%x\n%x", got, want)
	}
	if diff := cmp.Diff(unhex("4b41525354 01 00"), p[56:]); diff != "" {
		t.Fatal(diff)
	}
}

func TestSnapshotKeepsFiveBatchesAndTransactions(t *testing.T) {
	ps := newProducers(10)
	at := int64(0)
	for i := range 7 {
		b := txnal(idem(3, int32(i*2), 2)).build()
		b.SetBaseOffset(at)
		at = b.NextOffset()
		ps.apply(b, 0)
	}
	ps.applyMarker(marker{producerID: 7, epoch: 1, coordinatorEpoch: 4, offset: at, timestamp: 5}, 0)
	got, earlier, ok := decodeSnapshot(encodeSnapshot(ps), 10)
	if !ok || !earlier {
		t.Fatalf("ok %v, earlier %v", ok, earlier)
	}
	ps.byID[7].marker = -1 // not in the file
	if diff := cmp.Diff(ps.byID, got.byID, cmp.AllowUnexported(producer{}, sequenced{})); diff != "" {
		t.Fatal(diff)
	}
	if got.txns.firstUndecided() != 0 {
		t.Fatalf("open transaction lost: %d", got.txns.firstUndecided())
	}
	p := encodeSnapshot(ps)
	for i := range p {
		for bit := range 8 {
			p[i] ^= 1 << bit
			if _, _, ok := decodeSnapshot(p, 10); ok {
				t.Fatalf("flipped bit %d of byte %d not noticed", bit, i)
			}
			p[i] ^= 1 << bit
		}
	}
}

func FuzzSnapshot(f *testing.F) {
	f.Add(unhex(kafkaSnapshot))
	ps := newProducers(10)
	ps.apply(txnal(idem(3, 4, 2)).build(), 0)
	f.Add(encodeSnapshot(ps))
	f.Fuzz(func(t *testing.T, p []byte) {
		ps, _, ok := decodeSnapshot(p, 10)
		if !ok {
			return
		}
		again, earlier, ok := decodeSnapshot(encodeSnapshot(ps), 10)
		if !ok || !earlier || len(again.byID) != len(ps.byID) {
			t.Fatalf("%x", p)
		}
	})
}
