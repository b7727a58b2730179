package storereader

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// history writes the objects of one partition, as its leaders would.
type history struct {
	t       *testing.T
	store   *objstoretest.MemoryStore
	id      metadata.PartitionID
	now     metadata.ArchiveVersion
	random  uint64
	origin  archive.GenerationOrigin
	epoch   int32
	millis  int64
	batches map[metadata.ObjectName][]batch.Batch
}

func newHistory(t *testing.T) *history {
	return &history{
		t: t, store: objstoretest.NewMemoryStore(), id: metadata.PartitionID{Topic: uuid.UUID{1}},
		now: metadata.ArchiveVersion{Generation: 1}, batches: map[metadata.ObjectName][]batch.Batch{},
	}
}

func (h *history) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *history) name() metadata.ObjectName {
	h.random++
	return metadata.ObjectName{ArchiveVersion: h.now, Random: h.random}
}

// record returns a batch of one record. All have the same size. A producer makes it transactional.
func (h *history) record(offset, producerID int64) batch.Batch {
	h.millis++
	w := batch.NewBuilder(batch.BuilderOptions{
		BaseOffset: offset, LeaderEpoch: h.epoch, ProducerID: producerID, Transactional: producerID != 0,
	})
	h.must(w.Append(batch.Record{Timestamp: h.millis, Value: []byte("v")}))
	b, err := w.Build()
	h.must(err)
	return b
}

func (h *history) dataObjectOf(aborted []files.AbortedTxn, batches ...batch.Batch) archive.DataObject {
	var builder archive.DataObjectBuilder
	var object []byte
	for _, b := range batches {
		h.must(builder.Add(b))
		object = append(object, b...)
	}
	p, index := builder.Finish(h.id, h.name(), aborted)
	h.store.SetRawObject(archive.DataObjectKey(h.id, p.Name), append(object, index...))
	h.batches[p.Name], p.UploadedMillis = batches, h.millis
	return p
}

// uploadObject begins the next upload, and stores a data object with records at these offsets.
func (h *history) uploadObject(offsets ...int64) archive.DataObject {
	h.now.Index++
	return h.addObject(offsets...)
}

// addObject stores another data object in the same upload.
func (h *history) addObject(offsets ...int64) archive.DataObject {
	var batches []batch.Batch
	for _, o := range offsets {
		batches = append(batches, h.record(o, 0))
	}
	return h.dataObjectOf(nil, batches...)
}

func (h *history) catalogOf(dataObjects ...archive.DataObject) *archive.Catalog {
	c, ps := &archive.Catalog{End: dataObjects[len(dataObjects)-1].End, DataObjects: dataObjects}, producer.NewState(100)
	for _, p := range dataObjects {
		for _, b := range h.batches[p.Name] {
			ps.Replay(b, 0)
			if files.EpochAt(c.Epochs, b.BaseOffset()) < b.LeaderEpoch() {
				c.Epochs = append(c.Epochs, files.EpochStart{Epoch: b.LeaderEpoch(), Start: b.BaseOffset()})
			}
		}
	}
	c.SetProducerState(ps)
	return c
}

func (h *history) catalog(dataObjects ...archive.DataObject) metadata.ArchivePointer {
	name := h.name()
	object, pointer, err := h.catalogOf(dataObjects...).Encode(h.id, name)
	h.must(err)
	h.store.SetRawObject(archive.CatalogKey(h.id, name), object)
	return pointer
}

func (h *history) lose(dataObjects ...archive.DataObject) {
	for _, p := range dataObjects {
		h.store.SetRawObject(archive.DataObjectKey(h.id, p.Name), nil)
	}
}

func (h *history) originOf(context.Context, uint32) (archive.GenerationOrigin, error) {
	return h.origin, nil
}

func (h *history) rebuild(p metadata.ArchivePointer, compacted bool) RebuiltCatalog {
	h.t.Helper()
	h.store.SetRawObject(archive.CatalogKey(h.id, p.Catalog), nil)
	got, err := RebuildCatalog(h.t.Context(), h.store, h.originOf, LostCatalog{ID: h.id, Pointer: p, Compacted: compacted})
	h.must(err)
	_, pointer, err := got.Catalog.Encode(h.id, p.Catalog)
	h.must(err)
	if pointer.Start != p.Start || pointer.End != p.End || pointer.LastEpoch != p.LastEpoch {
		h.t.Errorf("the rebuilt catalog has the pointer %+v, want %+v", pointer, p)
	}
	return got
}

func (h *history) expect(got RebuiltCatalog, lost []archive.OffsetRange, dataObjects ...archive.DataObject) {
	h.t.Helper()
	if !slices.Equal(got.Lost, lost) ||
		!slices.EqualFunc(got.Catalog.DataObjects, dataObjects, func(a, b archive.DataObject) bool { return a.Name == b.Name }) {
		h.t.Errorf("got %+v without %v, want %+v without %v", got.Catalog.DataObjects, got.Lost, dataObjects, lost)
	}
}

func TestRebuildRestoresEpochsAndTransactions(t *testing.T) {
	for _, earlier := range []bool{false, true} {
		h := newHistory(t)
		a := h.dataObjectOf(nil, h.record(0, 7), h.record(1, 8))
		if earlier {
			h.catalog(a)
		}
		h.now.Index, h.epoch = 1, 3
		abort := batch.EndTxnMarker(batch.TxnMarker{ProducerID: 7, Timestamp: 1})
		abort.SetBaseOffset(2)
		abort.SetLeaderEpoch(3)
		b := h.dataObjectOf([]files.AbortedTxn{{ProducerID: 7, First: 0, Last: 2}}, abort, h.record(3, 0))
		got, want := h.rebuild(h.catalog(a, b), false), h.catalogOf(a, b)
		for i := range got.Catalog.DataObjects {
			got.Catalog.DataObjects[i].UploadedMillis = want.DataObjects[i].UploadedMillis // no index has it
		}
		if diff := cmp.Diff(RebuiltCatalog{Catalog: want}, got); diff != "" || want.StableOffset != 1 {
			t.Errorf("with an earlier catalog %v, stable %d: %s", earlier, want.StableOffset, diff)
		}
	}
}

func TestRebuildSkipsGarbageAndMergedParts(t *testing.T) {
	h := newHistory(t)
	a, b := h.uploadObject(0), h.uploadObject(1)
	merged := h.dataObjectOf(nil, slices.Concat(h.batches[a.Name], h.batches[b.Name])...)
	h.catalog(merged)
	h.catalog(merged, h.uploadObject(2, 3, 4)) // of a deposed leader
	h.epoch++
	c, d := h.uploadObject(2, 3), h.uploadObject(4)
	p := h.catalog(merged, c, d)
	h.catalog(merged, c, d, h.uploadObject(5))
	h.expect(h.rebuild(p, false), nil, merged, c, d)
}

func TestRebuildReportsLostOffsets(t *testing.T) {
	h := newHistory(t)
	a, b := h.uploadObject(0, 1), h.uploadObject(2, 3)
	h.catalog(a, b)
	c, d, e := h.uploadObject(4, 5), h.uploadObject(6), h.uploadObject(7)
	p := h.catalog(a, b, c, d, e)
	h.lose(a)
	h.expect(h.rebuild(p, false), []archive.OffsetRange{{Start: 0, End: 2}}, b, c, d, e)
	h.lose(e)
	object := h.store.RawObject(archive.DataObjectKey(h.id, c.Name))
	object[30] ^= 1
	h.store.SetRawObject(archive.DataObjectKey(h.id, c.Name), object)
	h.expect(h.rebuild(p, false), []archive.OffsetRange{{Start: 0, End: 2}, {Start: 4, End: 6}, {Start: 7, End: 8}}, b, d)

	h.store.SetFault(objstoretest.Fault{Err: objstoretest.ErrUnavailable}, objstore.OpGet)
	_, err := RebuildCatalog(t.Context(), h.store, h.originOf, LostCatalog{ID: h.id, Pointer: p})
	if !errors.Is(err, objstoretest.ErrUnavailable) {
		t.Errorf("a store that is away gives %v", err)
	}
}

func TestRebuildDoesNotResurrectErasedRecords(t *testing.T) {
	h := newHistory(t)
	old := []archive.DataObject{h.uploadObject(0), h.uploadObject(1), h.uploadObject(2), h.uploadObject(3)}
	h.catalog(old...)
	a, b := h.uploadObject(1), h.addObject(3, 4)
	p := h.catalog(a, b)
	h.expect(h.rebuild(p, true), nil, a, b)
	h.lose(a) // an erased record of the same size is there to take its place
	h.expect(h.rebuild(p, true), []archive.OffsetRange{{Start: 0, End: 3}}, b)
}

func TestRebuildSkipsFailedUploadOfCompactedLog(t *testing.T) {
	h := newHistory(t)
	a, b := h.uploadObject(0, 1), h.uploadObject(2, 3)
	h.catalog(a, b)
	h.uploadObject(1)
	c := h.uploadObject(4)
	h.expect(h.rebuild(h.catalog(a, b, c), true), nil, a, b, c)
}

func TestRebuildDoesNotSubstituteAbandonedRecords(t *testing.T) {
	h := newHistory(t)
	a, abandoned := h.uploadObject(0), h.uploadObject(1)
	h.catalog(a, abandoned)
	h.now, h.epoch = metadata.ArchiveVersion{Generation: 2}, 1
	b := h.uploadObject(1)
	first := h.catalog(a, b)
	h.expect(h.rebuild(first, false), []archive.OffsetRange{{Start: 0, End: 1}}, b) // nothing shows that a was adopted

	h.lose(b)
	h.expect(h.rebuild(first, false), []archive.OffsetRange{{Start: 0, End: 2}})

	h.catalog(a, b)
	c := h.uploadObject(2)
	h.expect(h.rebuild(h.catalog(a, b, c), false), []archive.OffsetRange{{Start: 1, End: 2}}, a, c)
}

func TestRebuildUsesOriginToFindAdoptedObjects(t *testing.T) {
	h := newHistory(t)
	a := h.uploadObject(0)
	adopted := h.catalog(a)
	h.catalog(a, h.uploadObject(1))
	h.now, h.epoch = metadata.ArchiveVersion{Generation: 2}, 1
	h.origin.Generation = 2
	h.origin.RecordInheritedArchive(h.id, adopted)
	b, c := h.uploadObject(1), h.uploadObject(2)
	h.lose(b)
	h.expect(h.rebuild(h.catalog(a, b, c), false), []archive.OffsetRange{{Start: 1, End: 2}}, a, c)
}

func TestRebuildIgnoresArchiveReplacedAfterClaim(t *testing.T) {
	h := newHistory(t)
	h.origin = archive.OriginFromParentGeneration(2, 1)
	h.origin.RecordInheritedArchive(h.id, h.catalog(h.uploadObject(0), h.uploadObject(1)))
	h.now, h.epoch = metadata.ArchiveVersion{Generation: 2}, 1
	reuploaded, b := h.uploadObject(0, 1), h.uploadObject(2)
	h.lose(reuploaded)
	h.expect(h.rebuild(h.catalog(reuploaded, b), false), []archive.OffsetRange{{Start: 0, End: 2}}, b)
}
