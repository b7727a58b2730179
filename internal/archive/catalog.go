package archive

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"sort"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// Catalog lists the data objects that hold a partition's archived records. It also has the leader
// epochs and the producer state that an empty replica needs to continue the log at End.
//
// Each upload writes a complete new catalog under a new name, and the cluster's metadata keeps only
// a pointer to the current one. The metadata therefore does not grow with the archive, and a backup
// can keep referencing an older catalog. Do not modify a decoded catalog: readers share it.
//
// These invariants are checked during encoding and decoding:
//
//  1. Data objects are sorted, are not empty and do not overlap.
//  2. Each data object ends above Start, and at or below End. Start may lie inside the first one.
//  3. Leader epochs increase, and their start offsets do not decrease.
type Catalog struct {
	Start, End  int64
	DataObjects []DataObject
	// Epochs is the leader epoch history below End. It includes the epoch of offset End-1 even if
	// the catalog has no data objects.
	Epochs []files.EpochStart
	// Producers is the producer state at End, from producer.EncodeSnapshot.
	Producers []byte
	// StableOffset is the first offset of the oldest transaction that is open at End, or End if
	// there is none.
	StableOffset int64
}

// FindByOffset returns the index of the first data object that ends above offset, or
// len(DataObjects).
func (c *Catalog) FindByOffset(offset int64) int {
	return sort.Search(len(c.DataObjects), func(i int) bool { return c.DataObjects[i].End > offset })
}

// FindByTimestamp returns the index of the first data object that ends above the offset from and
// has a timestamp of at least millis, or len(DataObjects). That timestamp may belong to a record
// below from.
func (c *Catalog) FindByTimestamp(from, millis int64) int {
	i := c.FindByOffset(from)
	for i < len(c.DataObjects) && c.DataObjects[i].MaxMillis < millis {
		i++
	}
	return i
}

// ObjectsWithAbortedTxns yields the data objects whose indexes may list an aborted transaction with
// records in [from, end). A transaction that is still open at c.End is in no index, so if end is
// above c.StableOffset, the caller must also consult the local log.
func (c *Catalog) ObjectsWithAbortedTxns(from, end int64) iter.Seq[DataObject] {
	return func(yield func(DataObject) bool) {
		for _, p := range c.DataObjects[c.FindByOffset(from):] {
			if p.AbortedFrom >= 0 && p.AbortedFrom < end && !yield(p) {
				return
			}
		}
	}
}

// SetProducerState stores ps, the producer state at End, in Producers and StableOffset.
func (c *Catalog) SetProducerState(ps *producer.State) {
	ps.Txns.AdvanceHighWatermark(c.End)
	c.Producers, c.StableOffset = producer.EncodeSnapshot(ps), ps.Txns.FirstUnstableOffset()
	if c.StableOffset < 0 {
		c.StableOffset = c.End
	}
}

// Encode returns the catalog's bytes, and the pointer to commit to the metadata once they are
// stored. It fails if the catalog violates an invariant, because DecodeCatalog would reject it.
func (c *Catalog) Encode(id metadata.PartitionID, name metadata.ObjectName) ([]byte, metadata.ArchivePointer, error) {
	if reason := c.brokenInvariant(); reason != "" {
		return nil, metadata.ArchivePointer{}, fmt.Errorf("cannot write catalog %s: %s", CatalogKey(id, name), reason)
	}
	e := newFrame(magicCatalog, CatalogKey(id, name))
	e.ints(c.Start, c.End, c.StableOffset)
	e.count(len(c.DataObjects))
	var before DataObject
	for _, p := range c.DataObjects {
		e.name(p.Name)
		e.ints(p.Start-before.End, p.End-p.Start, p.Bytes, p.IndexBytes, p.MaxMillis-before.MaxMillis,
			p.UploadedMillis-before.UploadedMillis, p.AbortedFrom, int64(p.Merges))
		before = p
	}
	e.count(len(c.Epochs))
	for _, x := range c.Epochs {
		e.ints(int64(x.Epoch), x.Start)
	}
	e.bytes(c.Producers)
	object := e.finish()
	return object, c.ArchivePointer(name, int64(len(object))), nil
}

// ArchivePointer returns the metadata's summary of the catalog, given the name and size of its
// object.
func (c *Catalog) ArchivePointer(name metadata.ObjectName, objectBytes int64) metadata.ArchivePointer {
	p := metadata.ArchivePointer{
		Catalog: name, CatalogBytes: objectBytes, Start: c.Start, End: c.End,
		LastEpoch: metadata.LeaderEpoch(files.EpochAt(c.Epochs, c.End-1)), OldestMillis: -1, NewestMillis: -1,
	}
	for _, obj := range c.DataObjects {
		p.Bytes, p.NewestMillis = p.Bytes+obj.Bytes, max(p.NewestMillis, obj.MaxMillis)
	}
	if len(c.DataObjects) > 0 {
		p.OldestMillis, p.OldestBytes = c.DataObjects[0].RetentionBaseMillis(), c.DataObjects[0].Bytes
	}
	return p
}

// DecodeCatalog decodes p. It returns a *CorruptionError unless p is the intact catalog with this
// name. The result does not reference p.
func DecodeCatalog(id metadata.PartitionID, name metadata.ObjectName, p []byte) (*Catalog, error) {
	d := openFrame(magicCatalog, CatalogKey(id, name), p)
	c := &Catalog{Start: d.int(), End: d.int(), StableOffset: d.int()}
	if n := d.count(18); n > 0 {
		c.DataObjects = make([]DataObject, n)
	}
	var before DataObject
	for i := range c.DataObjects {
		name, start := d.name(), before.End+d.int()
		before = DataObject{
			Name: name, Start: start, End: start + d.int(), Bytes: d.int(), IndexBytes: d.int(),
			MaxMillis: before.MaxMillis + d.int(), UploadedMillis: before.UploadedMillis + d.int(),
			AbortedFrom: d.int(), Merges: int32(d.int()),
		}
		c.DataObjects[i] = before
	}
	for range d.count(2) {
		c.Epochs = append(c.Epochs, files.EpochStart{Epoch: int32(d.int()), Start: d.int()})
	}
	if producers := d.bytes(); len(producers) > 0 {
		c.Producers = bytes.Clone(producers)
	}
	if reason := c.brokenInvariant(); reason != "" {
		d.fail("%s", reason)
	}
	if err := d.finish(); err != nil {
		return nil, err
	}
	return c, nil
}

// brokenInvariant returns the invariant that c breaks, or "".
func (c *Catalog) brokenInvariant() string {
	if c.Start < 0 || c.Start > c.End || c.StableOffset > c.End {
		return fmt.Sprintf("its start offset %d or stable offset %d is inconsistent with its end offset %d",
			c.Start, c.StableOffset, c.End)
	}
	var end int64
	for _, p := range c.DataObjects {
		if p.Start < end || p.End <= max(p.Start, c.Start) || p.End > c.End || p.Bytes <= 0 || p.IndexBytes <= 0 {
			return fmt.Sprintf("the data object with offsets %d to %d is empty, overlaps another "+
				"or lies outside of %d to %d", p.Start, p.End-1, c.Start, c.End-1)
		}
		end = p.End
	}
	for i := 1; i < len(c.Epochs); i++ {
		if a, b := c.Epochs[i-1], c.Epochs[i]; b.Epoch <= a.Epoch || b.Start < a.Start {
			return fmt.Sprintf("its leader epochs are out of order: %d is listed after %d", b.Epoch, a.Epoch)
		}
	}
	return ""
}

// AfterUpload returns the catalog that replaces c after an upload. c is the zero Catalog if the
// partition's archive is reset. The result covers the offsets [start, end): it has the data objects
// of c and the uploaded ones, except those below start. epochs is the log's leader epoch history.
// Producers and StableOffset are copied from c, so the caller must replace them if the end offset
// has changed.
func (c *Catalog) AfterUpload(start, end int64, uploaded []DataObject, epochs []files.EpochStart) *Catalog {
	next := &Catalog{Start: start, End: end, Producers: c.Producers, StableOffset: c.StableOffset}
	next.DataObjects = slices.Concat(c.DataObjects, uploaded)
	next.DataObjects = next.DataObjects[next.FindByOffset(start):]

	// The older leader epochs are taken from the previous catalog, because a log that has lost its
	// epoch file knows only the epochs of its local batches.
	all := slices.Clone(c.Epochs)
	for _, e := range epochs {
		if n := len(all); e.Start < end && (n == 0 || e.Epoch > all[n-1].Epoch) {
			if n > 0 {
				e.Start = max(e.Start, c.End)
			}
			all = append(all, e)
		}
	}
	for len(all) > 1 && all[1].Start <= min(start, end-1) {
		all = all[1:]
	}
	next.Epochs = all
	return next
}
