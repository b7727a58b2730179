// Package storereader reads the owner object, catalogs and data objects from an object store. It
// also rebuilds lost catalogs (RebuildCatalog) and truncates archives (WriteTruncatedCatalog). It
// verifies every checksum, caches nothing, and blocks on each request. Corruption is reported as an
// *archive.CorruptionError.
package storereader

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/protocol/batch"
)

// Store has the methods of objstore.Store that read.
type Store interface {
	Get(ctx context.Context, name string) ([]byte, error)
	GetRange(ctx context.Context, name string, offset int64, p []byte) error
}

// PartitionReader reads the catalogs and data objects of one partition from a store.
type PartitionReader struct {
	Store Store
	ID    metadata.PartitionID
}

// ReadCatalog reads a catalog.
func (p PartitionReader) ReadCatalog(ctx context.Context, name metadata.ObjectName) (*archive.Catalog, error) {
	object, err := p.Store.Get(ctx, archive.CatalogKey(p.ID, name))
	if err != nil {
		return nil, err
	}
	return archive.DecodeCatalog(p.ID, name, object)
}

// ReadIndex reads a data object's index.
func (p PartitionReader) ReadIndex(ctx context.Context, obj archive.DataObject) (*archive.DataObjectIndex, error) {
	index := make([]byte, obj.IndexBytes)
	if err := p.Store.GetRange(ctx, archive.DataObjectKey(p.ID, obj.Name), obj.Bytes, index); err != nil {
		return nil, err
	}
	return archive.DecodeIndex(p.ID, obj, index)
}

// ReadCatalogEntry reads a data object's catalog entry from its index, given the object's size; see
// archive.DataObjectFromIndex.
func (p PartitionReader) ReadCatalogEntry(ctx context.Context, name metadata.ObjectName, size int64) (archive.DataObject, error) {
	key, tail := archive.DataObjectKey(p.ID, name), make([]byte, min(size, tailBytes))
	if err := p.Store.GetRange(ctx, key, size-int64(len(tail)), tail); err != nil {
		return archive.DataObject{}, err
	}
	n := min(archive.IndexSizeFromTrailer(tail), size)
	if n > int64(len(tail)) {
		tail = make([]byte, n)
		if err := p.Store.GetRange(ctx, key, size-n, tail); err != nil {
			return archive.DataObject{}, err
		}
	}
	return archive.DataObjectFromIndex(p.ID, name, size, tail[int64(len(tail))-n:])
}

// LeadingBlocks returns the first blocks that fit into maxBytes, but at least one, and their size.
func LeadingBlocks(blocks []archive.Block, maxBytes int64) ([]archive.Block, int64) {
	n, size := 1, blocks[0].Bytes
	for ; n < len(blocks) && size+blocks[n].Bytes <= maxBytes; n++ {
		size += blocks[n].Bytes
	}
	return blocks[:n], size
}

// ReadBlocks reads consecutive blocks of a data object in one request, and verifies their
// checksums. It reads into buffer if that is large enough.
func (p PartitionReader) ReadBlocks(ctx context.Context, obj archive.DataObject, blocks []archive.Block, buffer []byte,
) ([]byte, error) {
	key, from, last := archive.DataObjectKey(p.ID, obj.Name), blocks[0].Position, blocks[len(blocks)-1]
	size := int(last.Position + last.Bytes - from)
	if cap(buffer) < size {
		buffer = make([]byte, size)
	}
	if err := p.Store.GetRange(ctx, key, from, buffer[:size]); err != nil {
		return nil, err
	}
	return verifyBlocks(key, blocks, buffer[:size])
}

// VerifyDataObject reads and verifies all batches of a data object, one block at a time.
func (p PartitionReader) VerifyDataObject(ctx context.Context, obj archive.DataObject) (err error) {
	cursor := p.OpenDataObject(obj, obj.Start)
	for cursor.RangeBytes = archive.MaxBlockBytes; err == nil; {
		_, err = cursor.Next(ctx)
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// ReadDataObject returns all batches of a data object. It reads the batches and their index in one
// request.
func (p PartitionReader) ReadDataObject(ctx context.Context, obj archive.DataObject) ([]byte, error) {
	key, object := archive.DataObjectKey(p.ID, obj.Name), make([]byte, obj.ObjectBytes())
	if err := p.Store.GetRange(ctx, key, 0, object); err != nil {
		return nil, err
	}
	index, err := archive.DecodeIndex(p.ID, obj, object[obj.Bytes:])
	if err != nil {
		return nil, err
	}
	return verifyBlocks(key, index.Blocks, object[:obj.Bytes])
}

func verifyBlocks(key string, blocks []archive.Block, batches []byte) ([]byte, error) {
	for _, b := range blocks {
		if err := b.VerifyChecksum(key, batches[b.Position-blocks[0].Position:][:b.Bytes]); err != nil {
			return nil, err
		}
	}
	return batches, nil
}

// BatchesFromOffset drops the leading batches that lie entirely below offset, and returns the rest.
func BatchesFromOffset(batches []byte, offset int64) ([]byte, error) {
	for len(batches) > 0 {
		b, rest, err := batch.SplitFirst(batches)
		if err != nil {
			return nil, fmt.Errorf("cannot parse an archived batch before offset %d: %w", offset, err)
		}
		if b.NextOffset() > offset {
			break
		}
		batches = rest
	}
	return batches, nil
}

// BatchCursor reads a catalog's batches in order.
type BatchCursor struct {
	// RangeBytes is the most bytes that one call of Next reads, unless a single block is larger.
	// The caller may change it.
	RangeBytes int64

	of          PartitionReader
	dataObjects []archive.DataObject // the data objects that are not completely read yet
	blocks      []archive.Block      // the unread blocks of dataObjects[0]; empty until its index is read
	from        int64
	buffer      []byte
}

// OpenCursor returns a cursor that starts at the batch with the offset from, or at the next batch
// if there is a gap. It makes no request.
func (p PartitionReader) OpenCursor(c *archive.Catalog, from int64) *BatchCursor {
	return &BatchCursor{RangeBytes: 4 << 20, of: p, dataObjects: c.DataObjects[c.FindByOffset(from):], from: from}
}

// OpenDataObject is OpenCursor for a single data object.
func (p PartitionReader) OpenDataObject(obj archive.DataObject, from int64) *BatchCursor {
	return p.OpenCursor(&archive.Catalog{DataObjects: []archive.DataObject{obj}}, from)
}

// Each calls do for the remaining batches that lie below the offset end, until it fails.
func (c *BatchCursor) Each(ctx context.Context, end int64, do func(batch.Batch) error) error {
	for len(c.dataObjects) > 0 && c.dataObjects[0].Start < end {
		batches, err := c.Next(ctx)
		if err != nil {
			return err
		}
		for b, rest, err := batch.SplitFirst(batches); err == nil; b, rest, err = batch.SplitFirst(rest) {
			if b.NextOffset() > end {
				return nil
			}
			if err := do(b); err != nil {
				return err
			}
		}
	}
	return nil
}

// Next returns one or more whole batches, which are valid until the next call, or io.EOF. After any
// other error, the next call tries the same batches again.
func (c *BatchCursor) Next(ctx context.Context) ([]byte, error) {
	if len(c.dataObjects) == 0 {
		return nil, io.EOF
	}
	if len(c.blocks) == 0 {
		index, err := c.of.ReadIndex(ctx, c.dataObjects[0])
		if err != nil {
			return nil, err
		}
		c.blocks = index.Blocks[index.FindBlock(c.from):]
	}
	blocks, _ := LeadingBlocks(c.blocks, c.RangeBytes)
	batches, err := c.of.ReadBlocks(ctx, c.dataObjects[0], blocks, c.buffer)
	if err != nil {
		return nil, err
	}
	c.buffer, c.blocks = batches, c.blocks[len(blocks):]
	if len(c.blocks) == 0 {
		c.dataObjects = c.dataObjects[1:]
	}
	return BatchesFromOffset(batches, c.from)
}
