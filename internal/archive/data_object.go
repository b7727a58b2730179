package archive

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// A data object holds batches of one partition, byte for byte as in a segment file, followed by one
// frame with their index. It covers a range of offsets rather than a segment, because replicas roll
// their segments at different offsets, and a backup cannot wait for a roll. A data object never
// changes.
//
// The index divides the batches into blocks with a checksum each, so a reader can load and verify
// part of an object with one range request. A batch's own checksum would not be enough, because it
// does not cover the batch's offset and leader epoch.

// MaxBlockBytes is the largest size of a block, unless the block consists of one larger batch.
const MaxBlockBytes = 1 << 20

// DataObject is a catalog's entry for one object with record batches. A data object is never empty.
type DataObject struct {
	Name metadata.ObjectName
	// Start is the first batch's base offset, and End the offset after the last batch. Compaction
	// may have left gaps in the offsets, also between data objects.
	Start, End int64
	// The object has Bytes bytes of batches, followed by IndexBytes bytes of index.
	Bytes, IndexBytes int64
	MaxMillis         int64 // the largest timestamp; -1 if no batch has one
	UploadedMillis    int64
	// AbortedFrom is the lowest first offset of the transactions whose abort marker is in this
	// object, or -1 if there are none. That offset may lie in an earlier object.
	AbortedFrom int64
	Merges      int32 // how often these batches were merged and uploaded again; -1 for a LostDataPlaceholder
}

// ObjectBytes is the size of the object.
func (p DataObject) ObjectBytes() int64 { return p.Bytes + p.IndexBytes }

// RetentionBaseMillis returns the time from which retention counts the object's age. That is its
// largest timestamp, or the upload time if the object has no timestamp or one that is later than
// the upload.
func (p DataObject) RetentionBaseMillis() int64 {
	if p.MaxMillis < 0 || p.MaxMillis > p.UploadedMillis {
		return p.UploadedMillis
	}
	return p.MaxMillis
}

// Block is a run of whole batches in a data object.
type Block struct {
	Start, End      int64 // the first offset, and the offset after the last batch
	Position, Bytes int64 // the block's position and size in the data object
	MaxMillis       int64
	CRC             uint32 // CRC-32C of the block's bytes
}

// VerifyChecksum returns a *CorruptionError unless p has the block's size and checksum. key is the
// key of the block's data object, for the error message.
func (b Block) VerifyChecksum(key string, p []byte) error {
	if sum := addChecksum(0, p); int64(len(p)) != b.Bytes || sum != b.CRC {
		return corruptionErrorf(key, "the block at byte %d (offsets %d to %d) is corrupt: %d bytes with checksum %08x, "+
			"expected %d with %08x", b.Position, b.Start, b.End-1, len(p), sum, b.Bytes, b.CRC)
	}
	return nil
}

// DataObjectIndex is the table of contents that follows a data object's batches. Do not modify a
// decoded index: readers share it.
type DataObjectIndex struct {
	Blocks  []Block
	Aborted []files.AbortedTxn // the transactions aborted in this object, in marker order
}

// FindBlock returns the position in Blocks of the first block that ends above offset, or
// len(Blocks).
func (x *DataObjectIndex) FindBlock(offset int64) int {
	return sort.Search(len(x.Blocks), func(i int) bool { return x.Blocks[i].End > offset })
}

// DataObjectBuilder computes a data object's index from its batches. It does not retain the
// batches: the caller writes them to the object, back to back, followed by the index. The zero
// value is ready to use.
type DataObjectBuilder struct {
	BlockBytes int64 // the size limit of a block; 0 means the constant MaxBlockBytes
	blocks     []Block
	aborted    []files.AbortedTxn // see ApplyToProducerState
}

// Add adds the next batch. It verifies the batch's checksum, so that corruption on a disk does not
// reach the archive.
func (w *DataObjectBuilder) Add(b batch.Batch) error {
	if err := b.Check(); err != nil {
		return fmt.Errorf("invalid batch at position %d of the data to upload: %w", w.Bytes(), err)
	}
	n, size := len(w.blocks), int64(len(b))
	if b.BaseOffset() < 0 || b.NextOffset() <= b.BaseOffset() || n > 0 && b.BaseOffset() < w.blocks[n-1].End {
		return fmt.Errorf("the batch with offsets %d to %d is out of order", b.BaseOffset(), b.LastOffset())
	}
	if n == 0 || w.blocks[n-1].Bytes+size > cmp.Or(w.BlockBytes, MaxBlockBytes) {
		w.blocks = append(w.blocks, Block{Start: b.BaseOffset(), Position: w.Bytes(), MaxMillis: -1})
	}
	last := &w.blocks[len(w.blocks)-1]
	last.End, last.Bytes = b.NextOffset(), last.Bytes+size
	last.MaxMillis, last.CRC = max(last.MaxMillis, b.MaxTimestamp()), addChecksum(last.CRC, b)
	return nil
}

// ApplyToProducerState applies a batch to the archive's producer state, and records the transaction
// that the batch aborts, if any. That transaction may be missing from the log's own transaction
// index: compaction may have removed its records from the log after they were archived, and an
// index that is then rebuilt or replicated has no entry for it.
func (w *DataObjectBuilder) ApplyToProducerState(ps *producer.State, b batch.Batch, nowMillis int64) {
	if m, ok := producer.ParseMarker(b); ok {
		if e, aborts := ps.AbortedTxnEntry(m); aborts {
			w.aborted = append(w.aborted, files.AbortedTxn{ProducerID: e.ProducerID, First: e.First, Last: e.Last})
		}
	}
	ps.Replay(b, nowMillis)
}

// Bytes is the size of the batches so far.
func (w *DataObjectBuilder) Bytes() int64 {
	if len(w.blocks) == 0 {
		return 0
	}
	last := w.blocks[len(w.blocks)-1]
	return last.Position + last.Bytes
}

// Finish returns the data object's catalog entry and the bytes of its index. At least one batch
// must have been added. aborted and the transactions that ApplyToProducerState has recorded become
// DataObjectIndex.Aborted. The caller sets UploadedMillis and Merges.
func (w *DataObjectBuilder) Finish(
	id metadata.PartitionID, name metadata.ObjectName, aborted []files.AbortedTxn,
) (DataObject, []byte) {
	if len(w.aborted) > 0 { // of two entries for one marker, keep the one that starts earlier
		aborted = slices.Concat(aborted, w.aborted)
		slices.SortFunc(aborted, func(a, b files.AbortedTxn) int {
			return cmp.Or(cmp.Compare(a.Last, b.Last), cmp.Compare(a.First, b.First))
		})
		aborted = slices.CompactFunc(aborted, func(a, b files.AbortedTxn) bool { return a.Last == b.Last })
	}
	x := DataObjectIndex{Blocks: w.blocks, Aborted: aborted}
	e := newFrame(magicIndex, DataObjectKey(id, name))
	e.count(len(x.Blocks))
	for _, b := range x.Blocks {
		e.ints(b.Start, b.End-b.Start, b.Bytes, b.MaxMillis, int64(b.CRC))
	}
	e.count(len(aborted))
	for _, a := range aborted {
		e.ints(a.ProducerID, a.First, a.Last-a.First)
	}
	index := e.finish()
	return x.fillCatalogEntry(DataObject{Name: name, IndexBytes: int64(len(index))}), index
}

// fillCatalogEntry returns p with its offsets, size, largest timestamp and AbortedFrom computed from
// the index.
func (x *DataObjectIndex) fillCatalogEntry(p DataObject) DataObject {
	last := x.Blocks[len(x.Blocks)-1]
	p.Start, p.End, p.Bytes = x.Blocks[0].Start, last.End, last.Position+last.Bytes
	p.MaxMillis, p.AbortedFrom = -1, -1
	for _, b := range x.Blocks {
		p.MaxMillis = max(p.MaxMillis, b.MaxMillis)
	}
	for _, a := range x.Aborted {
		if p.AbortedFrom < 0 || a.First < p.AbortedFrom {
			p.AbortedFrom = a.First
		}
	}
	return p
}

// DecodeIndex decodes p, the index that follows a data object's batches. It returns a
// *CorruptionError unless the index is intact and matches the object's catalog entry.
func DecodeIndex(id metadata.PartitionID, obj DataObject, p []byte) (*DataObjectIndex, error) {
	x, d := decodeIndex(id, obj, p)
	if len(x.Blocks) == 0 || x.fillCatalogEntry(obj) != obj {
		d.fail("its index differs from its entry in the catalog")
	}
	if err := d.finish(); err != nil {
		return nil, err
	}
	return x, nil
}

func decodeIndex(id metadata.PartitionID, obj DataObject, p []byte) (*DataObjectIndex, *decoder) {
	d := openFrame(magicIndex, DataObjectKey(id, obj.Name), p)
	x := &DataObjectIndex{Blocks: make([]Block, d.count(5))}
	var position, end int64
	for i := range x.Blocks {
		start := d.int()
		b := Block{start, start + d.int(), position, d.int(), d.int(), uint32(d.int())}
		if b.Start < end || b.End <= b.Start || b.Bytes < batch.MinSize || b.Bytes > obj.Bytes-position {
			d.fail("it is corrupt: its index is not sorted at block %d", i)
		}
		x.Blocks[i], position, end = b, position+b.Bytes, b.End
	}
	for range d.count(3) {
		producerID, first := d.int(), d.int()
		x.Aborted = append(x.Aborted, files.AbortedTxn{ProducerID: producerID, First: first, Last: first + d.int()})
	}
	return x, d
}
