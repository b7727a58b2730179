// Package stored reads a partition's catalogs and pieces from a store. It verifies every checksum,
// caches nothing, and waits for each request. Damage is an *archive.DamageError.
package stored

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
)

// Store is the reading half of objects.Store.
type Store interface {
	Get(ctx context.Context, name string) ([]byte, error)
	GetRange(ctx context.Context, name string, offset int64, p []byte) error
}

// Partition is the objects of one partition in a store.
type Partition struct {
	Store Store
	ID    metadata.PartitionID
}

// Catalog reads a catalog.
func (p Partition) Catalog(ctx context.Context, name metadata.ObjectName) (*archive.Catalog, error) {
	object, err := p.Store.Get(ctx, archive.CatalogKey(p.ID, name))
	if err != nil {
		return nil, err
	}
	return archive.DecodeCatalog(p.ID, name, object)
}

// Index reads a piece's index.
func (p Partition) Index(ctx context.Context, piece archive.Piece) (*archive.Index, error) {
	index := make([]byte, piece.IndexBytes)
	if err := p.Store.GetRange(ctx, archive.PieceKey(p.ID, piece.Name), piece.Bytes, index); err != nil {
		return nil, err
	}
	return archive.DecodeIndex(p.ID, piece, index)
}

// Leading returns as many of the first blocks as fit into maxBytes, but at least one, and their size.
func Leading(blocks []archive.Block, maxBytes int64) ([]archive.Block, int64) {
	n, size := 1, blocks[0].Bytes
	for ; n < len(blocks) && size+blocks[n].Bytes <= maxBytes; n++ {
		size += blocks[n].Bytes
	}
	return blocks[:n], size
}

// Blocks reads consecutive blocks of a piece in one request. The result is in buffer if that has room.
func (p Partition) Blocks(ctx context.Context, piece archive.Piece, blocks []archive.Block, buffer []byte,
) ([]byte, error) {
	key, from, last := archive.PieceKey(p.ID, piece.Name), blocks[0].Position, blocks[len(blocks)-1]
	size := int(last.Position + last.Bytes - from)
	buffer = slices.Grow(buffer[:0], size)[:size]
	if err := p.Store.GetRange(ctx, key, from, buffer); err != nil {
		return nil, err
	}
	for _, b := range blocks {
		if err := b.Check(key, buffer[b.Position-from:][:b.Bytes]); err != nil {
			return nil, err
		}
	}
	return buffer, nil
}

// From returns batches from the first one that ends above offset.
func From(batches []byte, offset int64) ([]byte, error) {
	for len(batches) > 0 {
		b, rest, err := batch.Next(batches)
		if err != nil {
			return nil, fmt.Errorf("an archived batch before offset %d: %w", offset, err)
		}
		if b.NextOffset() > offset {
			break
		}
		batches = rest
	}
	return batches, nil
}

// Cursor reads a catalog's batches in order.
type Cursor struct {
	// RangeBytes is the most that Next reads, unless one block is larger. It may be changed.
	RangeBytes int64

	of     Partition
	pieces []archive.Piece // those not read to their end
	blocks []archive.Block // what is left of pieces[0]; empty: its index is not read yet
	from   int64
	buffer []byte
}

// Open returns a cursor at the batch that holds from, or at the next one. It makes no request.
func (p Partition) Open(c *archive.Catalog, from int64) *Cursor {
	return &Cursor{RangeBytes: 4 << 20, of: p, pieces: c.Pieces[c.Find(from):], from: from}
}

// Next returns one or more whole batches, which are valid until the next call, or io.EOF. After any
// other error, the next call tries the same batches again.
func (c *Cursor) Next(ctx context.Context) ([]byte, error) {
	if len(c.pieces) == 0 {
		return nil, io.EOF
	}
	if len(c.blocks) == 0 {
		index, err := c.of.Index(ctx, c.pieces[0])
		if err != nil {
			return nil, err
		}
		c.blocks = index.Blocks[index.Find(c.from):]
	}
	blocks, _ := Leading(c.blocks, c.RangeBytes)
	batches, err := c.of.Blocks(ctx, c.pieces[0], blocks, c.buffer)
	if err != nil {
		return nil, err
	}
	if c.buffer, c.blocks = batches, c.blocks[len(blocks):]; len(c.blocks) == 0 {
		c.pieces = c.pieces[1:]
	}
	return From(batches, c.from)
}
