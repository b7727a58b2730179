package storereader

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/util/tasks"
)

// A lost catalog is rebuilt from the partition's other objects in the store: earlier catalogs, and
// the index at the end of each data object. Taking every data object would be wrong. The store also
// has the uploads of deposed leaders, the parts of merged objects, objects from before a compacted
// log was uploaded again in full, and objects of an earlier generation whose offsets a takeover has
// reused.
//
// Sizes and offsets do not distinguish an abandoned data object from the right one. So an object of
// an earlier generation counts only if it is listed by a catalog of this generation, or by the
// catalog that this generation has adopted (archive.GenerationOrigin). If the adopted catalog is
// lost too, it is rebuilt in the same way.
//
// No data object of a catalog is newer than the catalog, and whatever replaces an object is newer
// than that object. So objects are selected from the newest to the oldest, unless they overlap one
// that is already selected. The archive pointer has the total size of the objects, the first one's
// size and age, and the largest timestamp. A selection that matches these values is the lost list.
// If no selection matches, data objects are lost too. Then only those objects count that cannot be
// mistaken for other records at the same offsets, and all offsets between them are reported as
// lost.
//
// RebuildCatalog writes nothing. A caller that stores an inexact result may list a data object that
// the lost catalog did not. That is safe while the cluster's pointer references the result, because
// garbage collection keeps the current catalog's data objects, and deletes nothing in a partition
// while a needed catalog is lost.

const (
	// maxBases is how many of the earlier catalogs are read. The newest may not have been committed.
	maxBases = 3
	// tailBytes is how much of a data object's end is read to find its index. Most indexes fit.
	tailBytes = 4 << 10
	parallel  = 16
)

// Lister is a Store that can also list its objects.
type Lister interface {
	Store
	List(ctx context.Context, dir string, each func(objstore.Object) error) error
}

// GenerationOriginLookup returns the origin of a generation.
type GenerationOriginLookup func(ctx context.Context, generation uint32) (archive.GenerationOrigin, error)

// IsMissingOrCorrupt reports whether an error means that an object is missing or corrupt. It is
// false for an object whose encryption key is missing.
func IsMissingOrCorrupt(err error) bool {
	return errors.Is(err, objstore.ErrNotFound) || errors.Is(err, objstore.ErrCorrupt) ||
		errors.As(err, new(*archive.CorruptionError))
}

// LostCatalog identifies a catalog that is missing or corrupt.
type LostCatalog struct {
	ID      metadata.PartitionID
	Pointer metadata.ArchivePointer
	// Compacted indicates that the topic is compacted, so older data objects may contain erased
	// records.
	Compacted bool
	// DataObjectsOnly leaves the catalog's Epochs, Producers and StableOffset unset, and reads no
	// batches. Without an earlier catalog, computing those fields requires reading every data
	// object.
	DataObjectsOnly bool
}

// RebuiltCatalog is the result of RebuildCatalog.
type RebuiltCatalog struct {
	// Catalog has the pointer's Start, End and last leader epoch, and lists only data objects that
	// exist. A transaction whose marker lies in a lost range counts as open.
	Catalog *archive.Catalog
	// Lost has the offsets whose records are in none of those data objects, in order.
	Lost []archive.OffsetRange
	// Holes covers the same offsets with catalog entries: those of the lost data objects where they
	// are known, and placeholders elsewhere.
	Holes []archive.DataObject
}

// RebuildCatalog rebuilds a lost catalog. An error means that the store could not be read: missing
// and corrupt objects are not an error. Corruption is detected only in the indexes and batches that
// it reads.
func RebuildCatalog(ctx context.Context, store Lister, origins GenerationOriginLookup, q LostCatalog) (RebuiltCatalog, error) {
	s := &rebuilder{LostCatalog: q, store: store, at: PartitionReader{store, q.ID}, sizes: map[metadata.ObjectName]int64{}}
	if err := s.readInventory(ctx, origins); err != nil {
		return RebuiltCatalog{}, err
	}
	dataObjects, exact := s.choose()
	c := &archive.Catalog{Start: q.Pointer.Start, End: q.Pointer.End}
	if !q.DataObjectsOnly {
		if err := s.rebuildState(ctx, c, dataObjects); err != nil {
			return RebuiltCatalog{}, err
		}
	}
	r, at := RebuiltCatalog{Catalog: c}, c.Start
	for _, p := range dataObjects {
		if !exact && at < p.Start { // otherwise compaction has left the gap
			r.Holes = append(r.Holes, s.placeholder(at, p.Start))
		}
		at = p.End
		if s.exists(p) {
			c.DataObjects = append(c.DataObjects, p)
		} else {
			r.Holes = append(r.Holes, p)
		}
	}
	if !exact && at < c.End {
		r.Holes = append(r.Holes, s.placeholder(at, c.End))
	}
	for _, p := range r.Holes {
		r.Lost = archive.AppendOffsetRange(r.Lost, archive.OffsetRange{Start: max(p.Start, c.Start), End: p.End})
	}
	return r, nil
}

// placeholder returns the entry for offsets whose data objects are unknown. A transaction that is
// open before them may have been aborted there, so its records must not be served as committed.
func (s *rebuilder) placeholder(start, end int64) archive.DataObject {
	open, ok := s.undecided[start]
	if !ok {
		open = -1
	}
	name := metadata.ObjectName{ArchiveVersion: s.Pointer.Catalog.ArchiveVersion, Random: rand.Uint64()}
	return archive.LostDataPlaceholder(name, archive.OffsetRange{Start: start, End: end}, s.newestMillis(), open)
}

// newestMillis is the substitute for times that were lost with the catalog. It ensures that
// retention deletes nothing early.
func (s *rebuilder) newestMillis() int64 { return max(s.Pointer.NewestMillis, s.Pointer.OldestMillis) }

// rebuilder is the state of one call of RebuildCatalog.
type rebuilder struct {
	LostCatalog
	store Lister
	at    PartitionReader
	sizes map[metadata.ObjectName]int64 // of the existing data objects that are not newer than the catalog
	// bases are earlier catalogs that the catalog's own generation has written or adopted, newest
	// first.
	bases []*archive.Catalog
	// candidates are the data objects that the lost catalog may have listed, newest first. Those
	// that a base lists need not exist.
	candidates []archive.DataObject
	// undecided maps the end offset of each replayed data object to the first offset of the oldest
	// transaction that is open there, or to -1.
	undecided map[int64]int64
}

func (s *rebuilder) exists(p archive.DataObject) bool { return s.sizes[p.Name] == p.ObjectBytes() }

func (s *rebuilder) isInherited(name metadata.ObjectName) bool {
	return name.Generation < s.Pointer.Catalog.Generation
}

func (s *rebuilder) readInventory(ctx context.Context, origins GenerationOriginLookup) error {
	catalogs, inherits := map[metadata.ObjectName]int64{}, false
	if err := s.store.List(ctx, archive.PartitionPrefix(s.ID), func(o objstore.Object) error {
		switch k, ok := archive.ParseObjectKey(o.Name); {
		case !ok || k.Name.Compare(s.Pointer.Catalog.ArchiveVersion) > 0:
		case k.Kind == archive.KindDataObject:
			s.sizes[k.Name], inherits = o.Size, inherits || s.isInherited(k.Name)
		case k.Name != s.Pointer.Catalog && !s.isInherited(k.Name):
			catalogs[k.Name] = o.Size
		}
		return nil
	}); err != nil {
		return err
	}
	err := s.readBases(ctx, catalogs)
	if err == nil && inherits && len(s.bases) == 0 {
		err = s.readAdoptedBase(ctx, origins)
	}
	if err != nil {
		return err
	}
	return s.findCandidates(ctx)
}

func (s *rebuilder) readBases(ctx context.Context, catalogs map[metadata.ObjectName]int64) error {
	for v := range s.at.CatalogsNewestFirst(ctx, catalogs) {
		if IsMissingOrCorrupt(v.Err) {
			continue
		} else if v.Err != nil {
			return v.Err
		}
		if s.bases = append(s.bases, v.Catalog); len(s.bases) == maxBases {
			break
		}
	}
	return nil
}

// readAdoptedBase reads or rebuilds the catalog that the generation has adopted, if that is known.
func (s *rebuilder) readAdoptedBase(ctx context.Context, origins GenerationOriginLookup) error {
	origin, err := origins(ctx, s.Pointer.Catalog.Generation)
	adopted, ok := origin.Adopted[s.ID]
	if err != nil || !ok {
		return err
	}
	base, err := s.at.ReadCatalog(ctx, adopted.Catalog)
	if IsMissingOrCorrupt(err) {
		var rebuilt RebuiltCatalog
		q := LostCatalog{ID: s.ID, Pointer: adopted, Compacted: s.Compacted, DataObjectsOnly: true}
		rebuilt, err = RebuildCatalog(ctx, s.store, origins, q)
		base = rebuilt.Catalog
	}
	// After a claim, a log whose records differ from the adopted archive is uploaded again in full.
	if err == nil && (!origin.MayBeFromStoreClaim() || s.mayShareFirstObject(base, adopted)) {
		s.bases = append(s.bases, base)
	}
	return err
}

// mayShareFirstObject reports whether the lost catalog's first data object may be one of those in
// c, whose pointer is p.
func (s *rebuilder) mayShareFirstObject(c *archive.Catalog, p metadata.ArchivePointer) bool {
	i := c.FindByOffset(s.Pointer.Start)
	return p.OldestBytes == s.Pointer.OldestBytes && p.OldestMillis == s.Pointer.OldestMillis ||
		i < len(c.DataObjects) && s.mayBeFirst(c.DataObjects[i])
}

// findCandidates takes the entries of data objects from the bases, and reads the indexes of the
// other objects.
func (s *rebuilder) findCandidates(ctx context.Context) error {
	listed := map[metadata.ObjectName]bool{}
	for _, base := range s.bases {
		for _, p := range base.DataObjects {
			if !listed[p.Name] {
				listed[p.Name], s.candidates = true, append(s.candidates, p)
			}
		}
	}
	var unlisted []metadata.ObjectName
	for name := range s.sizes {
		// A base lists all data objects that were adopted and are still needed.
		if !listed[name] && !s.isInherited(name) {
			unlisted = append(unlisted, name)
		}
	}
	found := make([]archive.DataObject, len(unlisted))
	if err := tasks.RunParallelUntilError(parallel, len(unlisted), func(i int) (err error) {
		if found[i], err = s.describe(ctx, unlisted[i]); IsMissingOrCorrupt(err) {
			return nil
		}
		return err
	}); err != nil {
		return err
	}
	s.candidates = slices.DeleteFunc(append(s.candidates, found...), func(p archive.DataObject) bool {
		return p.End <= s.Pointer.Start || p.End > s.Pointer.End
	})
	// Within one stamp, a retry reaches further than the attempt before it, and a merged object
	// begins before its last part.
	slices.SortFunc(s.candidates, func(a, b archive.DataObject) int {
		return cmp.Or(b.Name.Compare(a.Name.ArchiveVersion), cmp.Compare(b.End, a.End), cmp.Compare(a.Start, b.Start),
			newestFirst(a.Name, b.Name))
	})
	return nil
}

// describe reads a data object's catalog entry from its index.
func (s *rebuilder) describe(ctx context.Context, name metadata.ObjectName) (archive.DataObject, error) {
	p, err := s.at.ReadCatalogEntry(ctx, name, s.sizes[name])
	p.UploadedMillis = s.newestMillis()
	return p, err
}

// choose returns the data objects of the rebuilt catalog, in order. exact indicates that they match
// the pointer's sizes and timestamps.
func (s *rebuilder) choose() (dataObjects []archive.DataObject, exact bool) {
	newest := s.pick(func(archive.DataObject) bool { return true })
	if s.matchesPointer(newest) {
		return newest, true
	}
	// A failed upload may be newer than the data objects that it was meant to replace.
	for _, base := range s.bases {
		if dataObjects = s.pick(s.continuing(base)); s.matchesPointer(dataObjects) {
			return dataObjects, true
		}
	}
	if !s.Compacted && bytesOf(newest) <= s.Pointer.Bytes {
		return newest, false
	}
	// The log may have been uploaded again in full, but no later than the upload of the catalog's
	// first data object.
	since := s.Pointer.Catalog.ArchiveVersion
	if i := slices.IndexFunc(s.candidates, s.mayBeFirst); i >= 0 {
		since = s.candidates[i].Name.ArchiveVersion
	}
	return s.pick(func(p archive.DataObject) bool { return p.Name.Compare(since) >= 0 }), false
}

// continuing returns a filter for the data objects of base, those beyond its end, and those that
// were uploaded together with the lost catalog.
func (s *rebuilder) continuing(base *archive.Catalog) func(archive.DataObject) bool {
	return func(p archive.DataObject) bool {
		return lists(base.DataObjects, p) || p.Start >= base.End || p.Name.ArchiveVersion == s.Pointer.Catalog.ArchiveVersion
	}
}

// pick selects the allowed candidates from the newest to the oldest, until their total size equals
// the pointer's. It skips those that overlap a selected one.
func (s *rebuilder) pick(allowed func(archive.DataObject) bool) []archive.DataObject {
	var taken []archive.DataObject // in descending order, so that most insertions append
	var bytes int64
	for _, p := range s.candidates {
		if bytes == s.Pointer.Bytes {
			break
		}
		i, _ := slices.BinarySearchFunc(taken, p, func(t, p archive.DataObject) int { return cmp.Compare(p.End-1, t.Start) })
		if allowed(p) && (i == len(taken) || taken[i].End <= p.Start) {
			taken, bytes = slices.Insert(taken, i, p), bytes+p.Bytes
		}
	}
	slices.Reverse(taken)
	return taken
}

func (s *rebuilder) matchesPointer(dataObjects []archive.DataObject) bool {
	have := (&archive.Catalog{DataObjects: dataObjects}).ArchivePointer(s.Pointer.Catalog, 0)
	return have.Bytes == s.Pointer.Bytes && have.NewestMillis == s.Pointer.NewestMillis &&
		(len(dataObjects) == 0 || s.mayBeFirst(dataObjects[0]))
}

// mayBeFirst reports whether p has the size and age of the lost catalog's first data object. The
// age is the upload time if the object has no timestamp, or one that was in the future.
func (s *rebuilder) mayBeFirst(p archive.DataObject) bool {
	uploadedWithIt := p.Name.ArchiveVersion == s.Pointer.Catalog.ArchiveVersion
	return p.Bytes == s.Pointer.OldestBytes &&
		(p.MaxMillis < 0 || p.RetentionBaseMillis() == s.Pointer.OldestMillis || uploadedWithIt)
}

func bytesOf(dataObjects []archive.DataObject) (bytes int64) {
	for _, p := range dataObjects {
		bytes += p.Bytes
	}
	return bytes
}

// lists reports whether p is one of dataObjects, which are sorted.
func lists(dataObjects []archive.DataObject, p archive.DataObject) bool {
	i := (&archive.Catalog{DataObjects: dataObjects}).FindByOffset(p.Start)
	return i < len(dataObjects) && dataObjects[i].Name == p.Name
}
