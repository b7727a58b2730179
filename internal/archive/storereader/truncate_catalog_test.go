package storereader

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// imageWith returns the image of a cluster that owns the store, and has this archive.
func (h *history) imageWith(p metadata.ArchivePointer) *metadata.Image {
	im := metadata.EmptyImage()
	for _, c := range []metadata.Command{
		metadata.SetClusterID{ID: uuid.UUID{7}},
		metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}},
		metadata.CreateTopic{ID: h.id.Topic, Name: "t", Partitions: [][]metadata.BrokerID{{1}}},
		metadata.SetStoreOwnership{Next: metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 1}},
		metadata.AdoptArchives{Generation: 1, Entries: []metadata.ImportedArchivePointer{{PartitionID: h.id, Pointer: p}}},
	} {
		next, _, err := im.Apply(im.Index()+1, c)
		h.must(err)
		im = next
	}
	h.store.SetRawObject(archive.OwnerKey, archive.ExpectedStoreOwner(im).Encode())
	return im
}

func TestTruncatedArchiveMatchesLogAtAnyOffset(t *testing.T) {
	h := newHistory(t)
	// Producer 7 aborts a transaction that spans three data objects, and producer 8 leaves one
	// open.
	var log []batch.Batch
	sequences := map[int64]int32{}
	for i, id := range []int64{0, 7, 0, 0, 7, 0, 8, -7, 0, 0, 0, 0} {
		h.epoch = int32(i / 4)
		b := h.record(int64(i), max(id, 0))
		b.SetBaseSequence(sequences[id])
		sequences[id]++
		if id < 0 {
			b = batch.EndTxnMarker(batch.TxnMarker{ProducerID: -id, Timestamp: 1})
			b.SetBaseOffset(int64(i))
			b.SetLeaderEpoch(h.epoch)
		}
		log = append(log, b)
	}
	im := h.imageWith(h.catalog(h.dataObjectOf(nil, log[:3]...), h.dataObjectOf(nil, log[3:6]...),
		h.dataObjectOf([]files.AbortedTxn{{ProducerID: 7, First: 1, Last: 7}}, log[6:9]...), h.dataObjectOf(nil, log[9:]...)))
	for end := int64(1); end < 12; end++ {
		pointer, err := WriteTruncatedCatalog(t.Context(), h.store, im, h.id, archive.OffsetRange{End: end})
		h.must(err)
		p, want := PartitionReader{h.store, h.id}, h.catalogOf(h.dataObjectOf(nil, log[:end]...))
		c, err := p.ReadCatalog(t.Context(), pointer.Catalog)
		h.must(err)
		var got []batch.Batch
		h.must(p.OpenCursor(c, 0).Each(t.Context(), 12, func(b batch.Batch) error {
			got = append(got, slices.Clone(b))
			return nil
		}))
		aborts := len(slices.Collect(c.ObjectsWithAbortedTxns(0, end))) > 0
		if !cmp.Equal(got, log[:end]) || c.StableOffset != want.StableOffset || !cmp.Equal(c.Epochs, want.Epochs) || aborts != (end > 7) {
			t.Errorf("up to %d: %d batches in %+v, want the state of %+v", end, len(got), c, want)
		}
	}
}
