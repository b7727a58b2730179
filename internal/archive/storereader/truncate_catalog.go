package storereader

import (
	"bytes"
	"context"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// WriteTruncatedCatalog writes a catalog that has only the offsets in keep of a partition's archive
// in im, and returns its pointer for the caller to commit. It is for a mirror's recovery, which
// truncates a log below the archive's end. keep must lie within the archive. Existing objects stay
// as they are, so earlier backups keep the removed records.
func WriteTruncatedCatalog(ctx context.Context, store objstore.Store, im *metadata.Image, id metadata.PartitionID, keep archive.OffsetRange,
) (metadata.ArchivePointer, error) {
	if err := CheckOwner(ctx, store, im); err != nil {
		return metadata.ArchivePointer{}, err
	}
	p := PartitionReader{store, id}
	old, err := p.ReadCatalog(ctx, metadata.ArchivesOf(im).Pointer(id.Topic, id.Partition).Catalog)
	if err != nil {
		return metadata.ArchivePointer{}, err
	}
	n := old.FindByOffset(keep.End)
	dataObjects := slices.Clone(old.DataObjects[:n])
	if n < len(old.DataObjects) && old.DataObjects[n].Start < keep.End {
		head, err := p.putPrefix(ctx, store, old.DataObjects[n], keep.End, archive.NewObjectName(im, rand.Uint64()))
		if err != nil {
			return metadata.ArchivePointer{}, err
		}
		dataObjects = append(dataObjects, head...)
	}
	producers, err := p.producersAt(ctx, old, keep.End)
	if err != nil {
		return metadata.ArchivePointer{}, err
	}
	next, name := new(archive.Catalog).AfterUpload(keep.Start, keep.End, dataObjects, old.Epochs), archive.NewObjectName(im, rand.Uint64())
	next.SetProducerState(producers)
	object, pointer, err := next.Encode(id, name)
	if err != nil {
		return metadata.ArchivePointer{}, err
	}
	return pointer, store.Put(ctx, archive.CatalogKey(id, name), objstore.BytesBody(object))
}

// putPrefix stores the batches of a data object that lie below the offset end as a new data object,
// if there are any.
func (p PartitionReader) putPrefix(ctx context.Context, store objstore.Store, obj archive.DataObject, end int64,
	name metadata.ObjectName,
) ([]archive.DataObject, error) {
	index, err := p.ReadIndex(ctx, obj)
	if err != nil {
		return nil, err
	}
	var builder archive.DataObjectBuilder
	if err := p.OpenDataObject(obj, obj.Start).Each(ctx, end, builder.Add); err != nil || builder.Bytes() == 0 {
		return nil, err
	}
	aborted := slices.DeleteFunc(index.Aborted, func(a files.AbortedTxn) bool { return a.Last >= end })
	head, tail := builder.Finish(p.ID, name, aborted)
	head.UploadedMillis, head.Merges = obj.UploadedMillis, obj.Merges
	body := objstore.Body{Size: head.ObjectBytes(), Open: func() io.Reader {
		batches := &cursorReader{ctx: ctx, cursor: p.OpenDataObject(obj, obj.Start)}
		return io.MultiReader(io.LimitReader(batches, head.Bytes), bytes.NewReader(tail))
	}}
	return []archive.DataObject{head}, store.Put(ctx, archive.DataObjectKey(p.ID, name), body)
}

// cursorReader reads a cursor's batches as a stream, so that a data object need not fit into
// memory.
type cursorReader struct {
	ctx    context.Context // of the one upload for which the reader is made
	cursor *BatchCursor
	ready  []byte
}

func (r *cursorReader) Read(p []byte) (n int, err error) {
	if len(r.ready) == 0 {
		r.ready, err = r.cursor.Next(r.ctx)
	}
	n = copy(p, r.ready)
	r.ready = r.ready[n:]
	return n, err
}

// producersAt returns the producer state at an offset within a catalog. An archive may hold years
// of records, so the replay reaches back only as far as the transactions that are open at that
// offset. The producers that have been idle since then are dropped, as if they had expired.
func (p PartitionReader) producersAt(ctx context.Context, c *archive.Catalog, offset int64) (*producer.State, error) {
	// Such a transaction is still open at the catalog's end, or has its marker after the offset.
	mayBeOpen := map[int64]bool{}
	err := p.OpenCursor(c, offset).Each(ctx, c.End, func(b batch.Batch) error {
		if _, seen := mayBeOpen[b.ProducerID()]; !seen && b.Transactional() {
			mayBeOpen[b.ProducerID()] = b.Control() || b.BaseSequence() != 0
		}
		return nil
	})
	maps.DeleteFunc(mayBeOpen, func(_ int64, open bool) bool { return !open })
	from := min(c.StableOffset, offset-1)
	for i := min(c.FindByOffset(offset-1), len(c.DataObjects)-1); err == nil && i >= 0 && len(mayBeOpen) > 0; i-- {
		from = min(from, c.DataObjects[i].Start)
		err = p.OpenDataObject(c.DataObjects[i], from).Each(ctx, offset, func(b batch.Batch) error {
			if b.Control() || b.BaseSequence() == 0 { // no transaction reaches back beyond this batch
				delete(mayBeOpen, b.ProducerID())
			}
			return nil
		})
	}
	if err != nil {
		return nil, err
	}
	r := replay{producers: producer.NewState(math.MaxInt)}
	return r.producers, p.OpenCursor(c, from).Each(ctx, offset, r.apply)
}
