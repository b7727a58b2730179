package backupstore

import (
	"context"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
)

// WriteGenerationOrigin records which state a generation continues. Only that generation's owner
// may call it.
func WriteGenerationOrigin(ctx context.Context, store objstore.Store, o archive.GenerationOrigin) error {
	return store.Put(ctx, archive.OriginKey(o.Generation), objstore.BytesBody(o.Encode()))
}

// GenerationOriginOfTakeover returns the origin of the generation that the restore r has begun,
// given the metadata at its end.
func GenerationOriginOfTakeover(ctx context.Context, store objstore.Store, r *metadata.Restore, im *metadata.Image,
) (archive.GenerationOrigin, error) {
	o, err := originOfRestore(ctx, store, r)
	if err != nil {
		return o, err
	}
	// The takeover may have adopted later uploads, and may have replaced their catalog already.
	pointers := maps.Collect(metadata.ArchivesOf(im).Pointers())
	ids, inherited := slices.Collect(maps.Keys(pointers)), make([]metadata.ArchivePointer, len(pointers))
	err = ForEachParallel(len(ids), func(i int) (err error) {
		if inherited[i] = pointers[ids[i]]; inherited[i].Catalog.Generation == o.Generation {
			inherited[i], err = inheritedPart(ctx, storereader.PartitionReader{Store: store, ID: ids[i]}, inherited[i].Catalog)
		}
		return ignoreLostObject(err)
	})
	for i, id := range ids {
		if inherited[i].End > o.Adopted[id].End {
			o.RecordInheritedArchive(id, inherited[i])
		}
	}
	return o, err
}

// inheritedPart returns a pointer for those data objects of a catalog that earlier generations have
// written. Like archive.PartitionUploadsAfterBackup.ExtendedPointer, it has the name of the newest
// data object.
func inheritedPart(ctx context.Context, at storereader.PartitionReader, name metadata.ObjectName) (metadata.ArchivePointer, error) {
	c, err := at.ReadCatalog(ctx, name)
	if err != nil {
		return metadata.ArchivePointer{}, err
	}
	c.DataObjects = slices.DeleteFunc(c.DataObjects, func(p archive.DataObject) bool { return p.Name.Generation == name.Generation })
	if len(c.DataObjects) == 0 {
		return metadata.ArchivePointer{}, nil
	}
	c.End = c.DataObjects[len(c.DataObjects)-1].End
	newest := slices.MaxFunc(c.DataObjects, func(a, b archive.DataObject) int { return compareNames(a.Name, b.Name) })
	return c.ArchivePointer(newest.Name, 0), nil
}

// originOfRestore returns as much of a takeover's origin as the restored backup shows.
func originOfRestore(ctx context.Context, store objstore.Store, r *metadata.Restore) (archive.GenerationOrigin, error) {
	o := archive.GenerationOrigin{Generation: r.Generation, ExactMillis: r.UntilMillis}
	name, ok := archive.ParseObjectName(r.Backup)
	if !ok { // it restores a time before the oldest backup
		next, _ := archive.ParseObjectName(r.NextBackup)
		o.Last.Generation = next.Generation
		return o, nil
	}
	o.Last = name
	last, err := Read(ctx, store, name)
	if err != nil {
		return o, ignoreLostObject(err)
	}
	o.LastMillis = last.TimeMillis
	for id, p := range last.ArchivePointers() {
		if c, ok := last.PartitionRange(id); !ok || c.Start < c.End {
			o.RecordInheritedArchive(id, p)
		}
	}
	return o, nil
}

// OwnerLineage returns the lineage of the store's owner. If the owner object is lost, it uses the
// generation of the newest backup.
func (h *History) OwnerLineage(ctx context.Context) (archive.GenerationLineage, error) {
	owner, err := storereader.ReadOwner(ctx, h.store)
	if IsPermanentlyUnreadable(err) || err == nil && owner.Generation == 0 {
		var newest metadata.ObjectName
		newest, err = h.lastUpTo(ctx, ^uint32(0))
		owner.Generation = newest.Generation
	}
	if err != nil {
		return nil, err
	}
	return h.LineageOf(ctx, owner.Generation)
}

// LineageOf returns the lineage of a generation, as far back as the store has backups.
func (h *History) LineageOf(ctx context.Context, generation uint32) (lineage archive.GenerationLineage, _ error) {
	for generation > 1 {
		oldest, err := h.pageAfter(ctx, "")
		if err != nil || len(oldest.names) == 0 || oldest.names[0].Generation >= generation {
			return lineage, err
		}
		o, err := h.GenerationOrigin(ctx, generation)
		if err != nil {
			return nil, err
		}
		lineage, generation = append(lineage, o), min(o.Last.Generation, generation-1)
	}
	return lineage, nil
}

// GenerationOrigin returns the origin of a generation after the first.
func (h *History) GenerationOrigin(ctx context.Context, generation uint32) (o archive.GenerationOrigin, _ error) {
	object, err := h.store.Get(ctx, archive.OriginKey(generation))
	if err == nil {
		o, err = archive.DecodeOrigin(generation, object)
	}
	if IsPermanentlyUnreadable(err) {
		return h.deriveOrigin(ctx, generation)
	}
	return o, err
}

// deriveOrigin derives an origin from the generation's oldest backup. It is needed because earlier
// releases store no origin, and because the origin object may be lost.
func (h *History) deriveOrigin(ctx context.Context, generation uint32) (archive.GenerationOrigin, error) {
	o := archive.OriginFromParentGeneration(generation, generation-1)
	page, err := h.pageAfter(ctx, keyAfter(numberOf(o.Last)))
	if err != nil || len(page.names) == 0 || page.names[0].Generation != generation {
		o.Unfinished = true
		return o, err // an unfinished takeover abandons no backup
	}
	o.Guessed = true
	first, err := Read(ctx, h.store, page.names[0])
	if err != nil {
		return o, ignoreLostObject(err)
	}
	if r := metadata.RestoreOf(first.Image); r != nil && r.Generation == generation {
		o, err = originOfRestore(ctx, h.store, r)
	} else {
		o, err = h.originOfClaim(ctx, first.BackupHeader, o)
	}
	for id, p := range metadata.ArchivesOf(first.Image).Pointers() {
		o.RecordInheritedArchive(id, p)
	}
	return o, err
}

// originOfClaim returns the origin for a generation that began with a claim and whose oldest backup
// is first. It continues the last earlier generation in which the same cluster owned the store. It
// returns guess if the store shows no such generation.
func (h *History) originOfClaim(ctx context.Context, first archive.BackupHeader, guess archive.GenerationOrigin,
) (_ archive.GenerationOrigin, err error) {
	for name := first.Name; ; {
		if name, err = h.lastUpTo(ctx, name.Generation-1); err != nil || name.Generation == 0 {
			return guess, err
		}
		if err := h.readHeaders(ctx, name); err != nil || h.heads[name].err != nil {
			return guess, err
		} else if h.heads[name].head.Cluster == first.Cluster {
			return archive.OriginFromParentGeneration(first.Name.Generation, name.Generation), nil
		}
	}
}

// lastUpTo returns the last name in a generation or before it, or the zero name.
func (h *History) lastUpTo(ctx context.Context, generation uint32) (metadata.ObjectName, error) {
	names, err := h.BackupNamesBefore(ctx, archive.LastNameInGeneration(generation), 1)
	if len(names) == 0 {
		return metadata.ObjectName{}, err
	}
	return names[0], nil
}
