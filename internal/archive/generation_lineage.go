package archive

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// The generations of a store form a tree. A takeover continues the backup that it restores, and a
// claim continues the cluster's own last generation. The path from the current owner to the root is
// the owner's lineage. Backups that are not on that path are abandoned: they contain records that
// the owner never had, at offsets that it also uses. Their names and times do not reveal that, so
// each generation writes its GenerationOrigin to the store.

// GenerationOrigin records the state from which a generation continues.
type GenerationOrigin struct {
	Generation uint32
	// Last and LastMillis are the name and the time of the last backup that the generation
	// continues.
	Last       metadata.ObjectName
	LastMillis int64
	// ExactMillis is the time up to which a takeover with --exact restored records beyond Last, or
	// 0.
	ExactMillis int64
	// Adopted has the archive that each partition continues. No other data object of an earlier
	// generation is known to belong to the lineage. It is recorded here because the data objects
	// can exist for longer than the backups that show their adoption.
	Adopted map[metadata.PartitionID]metadata.ArchivePointer
	// Guessed indicates that the origin could not be determined from the store. Unfinished
	// indicates that the store has neither the origin nor a backup of the generation. Neither field
	// is stored.
	Guessed, Unfinished bool
}

// OriginFromParentGeneration returns the origin of a generation that continues from the end of the
// generation parent.
func OriginFromParentGeneration(generation, parent uint32) GenerationOrigin {
	return GenerationOrigin{Generation: generation, Last: LastNameInGeneration(parent)}
}

// RecordInheritedArchive records that a partition continues the archive p, if that is an earlier
// generation's.
func (o *GenerationOrigin) RecordInheritedArchive(id metadata.PartitionID, p metadata.ArchivePointer) {
	if !p.Exists() || p.Catalog.Generation >= o.Generation {
		return
	}
	if o.Adopted == nil {
		o.Adopted = map[metadata.PartitionID]metadata.ArchivePointer{}
	}
	o.Adopted[id] = p
}

// MayBeFromStoreClaim reports whether the generation may have begun with a claim, in which case the
// cluster already had its own logs.
func (o GenerationOrigin) MayBeFromStoreClaim() bool {
	return o.Last == LastNameInGeneration(o.Last.Generation)
}

// LastNameInGeneration returns a name that sorts after all other names of a generation.
func LastNameInGeneration(generation uint32) metadata.ObjectName {
	return metadata.ObjectName{Generation: generation, Index: math.MaxInt64}
}

// OriginKey returns the object key of a generation's origin.
func OriginKey(generation uint32) string { return fmt.Sprint("origins/", generation) }

// Encode returns the object for OriginKey.
func (o GenerationOrigin) Encode() []byte {
	e := newFrame(magicOrigin, OriginKey(o.Generation))
	e.name(o.Last)
	e.ints(o.LastMillis, o.ExactMillis)
	e.count(len(o.Adopted))
	for _, id := range slices.SortedFunc(maps.Keys(o.Adopted), metadata.PartitionID.Compare) {
		e.backupRange(BackupRange{PartitionID: id, Pointer: o.Adopted[id]})
	}
	return e.finish()
}

// DecodeOrigin decodes p. It returns a *CorruptionError unless p is the intact origin of this
// generation.
func DecodeOrigin(generation uint32, p []byte) (GenerationOrigin, error) {
	d := openFrame(magicOrigin, OriginKey(generation), p)
	o := GenerationOrigin{Generation: generation, Last: d.name(), LastMillis: d.int(), ExactMillis: d.int()}
	for range d.count(40) {
		c := d.backupRange()
		o.RecordInheritedArchive(c.PartitionID, c.Pointer)
	}
	return o, d.finish()
}

func (o GenerationOrigin) last() BackupHeader {
	return BackupHeader{Name: o.Last, TimeMillis: o.LastMillis}
}

// GenerationLineage lists the origins of a generation and of its ancestors. With an empty lineage,
// no backup is abandoned.
type GenerationLineage []GenerationOrigin

// ExcludesBackup reports whether a backup is not part of the lineage.
func (l GenerationLineage) ExcludesBackup(h BackupHeader) bool {
	return slices.ContainsFunc(l, func(o GenerationOrigin) bool {
		return h.Name.Generation < o.Generation && CompareBackups(h, o.last()) > 0
	})
}

// ExcludesBackupName reports whether the name alone shows that a backup is abandoned. All later
// names of its generation are then abandoned too.
func (l GenerationLineage) ExcludesBackupName(name metadata.ObjectName) bool {
	return slices.ContainsFunc(l, func(o GenerationOrigin) bool {
		order := name.Compare(o.Last.ArchiveVersion)
		if o.last().HasTimeBasedName() {
			order = cmp.Or(order, cmp.Compare(name.Random, o.Last.Random))
		}
		return name.Generation < o.Generation && order > 0
	})
}

// MayExcludeBackup reports whether it is unknown if a backup is part of the lineage.
func (l GenerationLineage) MayExcludeBackup(h BackupHeader) bool {
	return slices.ContainsFunc(l, func(o GenerationOrigin) bool { return o.Guessed && h.Name.Generation < o.Generation })
}

// OwnershipChangeFinished reports whether the takeover or claim that began a generation is known to
// have finished.
func (l GenerationLineage) OwnershipChangeFinished(generation uint32) bool {
	return slices.ContainsFunc(l, func(o GenerationOrigin) bool { return o.Generation == generation && !o.Unfinished })
}

// ForExactRestore returns the lineage for a restore with --exact to the given time. Such a restore
// may read an abandoned backup as far as a takeover has read it.
func (l GenerationLineage) ForExactRestore(millis int64) GenerationLineage {
	l = slices.Clone(l)
	for i, o := range l {
		if millis <= o.ExactMillis {
			l[i] = OriginFromParentGeneration(o.Generation, o.Last.Generation)
		}
	}
	return l
}
