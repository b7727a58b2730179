package archive

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// The generations of a store form a tree. A take-over continues the backup that it restores, and a
// claim continues the cluster's own last generation. The backups beside the way from the owner to
// the root are abandoned: they have records that the owner never had, at offsets that it uses too.
// Their names and times do not show that, so each generation leaves its Origin in the store.

// Origin says which state a generation continues.
type Origin struct {
	Generation uint32
	// Last and LastMillis are the name and the time of the last backup that it continues.
	Last       metadata.ObjectName
	LastMillis int64
	// ExactMillis is the time up to which a take-over with --exact went on after Last, or 0.
	ExactMillis int64
	// Adopted has the archive that each partition continues. No other piece of an earlier generation
	// is known to be on the line. The pieces outlive the backups that show this.
	Adopted map[metadata.PartitionID]metadata.ArchivePointer
	// Guessed says that the store does not tell the origin, and Unfinished that it has neither the
	// origin nor a backup of the generation. They are not stored.
	Guessed, Unfinished bool
}

// ContinuationOf returns the origin of a generation that continues all of an earlier one.
func ContinuationOf(generation, parent uint32) Origin {
	return Origin{Generation: generation, Last: EndOfGeneration(parent)}
}

// Adopt records that a partition continues the archive p, if that is an earlier generation's.
func (o *Origin) Adopt(id metadata.PartitionID, p metadata.ArchivePointer) {
	if !p.Exists() || p.Catalog.Generation >= o.Generation {
		return
	}
	if o.Adopted == nil {
		o.Adopted = map[metadata.PartitionID]metadata.ArchivePointer{}
	}
	o.Adopted[id] = p
}

// MayBeFromClaim reports whether the generation may have begun with logs of its own.
func (o Origin) MayBeFromClaim() bool { return o.Last == EndOfGeneration(o.Last.Generation) }

// EndOfGeneration returns a name after all others of a generation.
func EndOfGeneration(generation uint32) metadata.ObjectName {
	return metadata.ObjectName{Generation: generation, Index: math.MaxInt64}
}

// OriginKey returns the object key of a generation's origin.
func OriginKey(generation uint32) string { return fmt.Sprint("origins/", generation) }

// Encode returns the object for OriginKey.
func (o Origin) Encode() []byte {
	e := newFrame(magicOrigin, OriginKey(o.Generation))
	e.name(o.Last)
	e.ints(o.LastMillis, o.ExactMillis)
	e.count(len(o.Adopted))
	for _, id := range slices.SortedFunc(maps.Keys(o.Adopted), metadata.PartitionID.Compare) {
		e.backupRange(BackupRange{PartitionID: id, Pointer: o.Adopted[id]})
	}
	return e.finish()
}

// DecodeOrigin returns a *CorruptionError unless p is the origin of this generation.
func DecodeOrigin(generation uint32, p []byte) (Origin, error) {
	d := openFrame(magicOrigin, OriginKey(generation), p)
	o := Origin{Generation: generation, Last: d.name(), LastMillis: d.int(), ExactMillis: d.int()}
	for range d.count(40) {
		c := d.backupRange()
		o.Adopt(c.PartitionID, c.Pointer)
	}
	return o, d.finish()
}

func (o Origin) last() BackupHeader { return BackupHeader{Name: o.Last, TimeMillis: o.LastMillis} }

// Lineage is a line of descent: the origins of a generation and of its ancestors. The empty line
// abandons nothing.
type Lineage []Origin

// IsAbandoned reports whether a backup lies beside the line.
func (l Lineage) IsAbandoned(h BackupHeader) bool {
	return slices.ContainsFunc(l, func(o Origin) bool {
		return h.Name.Generation < o.Generation && CompareBackups(h, o.last()) > 0
	})
}

// IsAbandonedByName reports whether the name alone shows that a backup is abandoned. All later names of
// its generation are then abandoned too.
func (l Lineage) IsAbandonedByName(name metadata.ObjectName) bool {
	return slices.ContainsFunc(l, func(o Origin) bool {
		order := name.Compare(o.Last.Stamp)
		if o.last().NamedByTime() {
			order = cmp.Or(order, cmp.Compare(name.Random, o.Last.Random))
		}
		return name.Generation < o.Generation && order > 0
	})
}

// IsUncertain reports whether it is unknown if a backup is on the line.
func (l Lineage) IsUncertain(h BackupHeader) bool {
	return slices.ContainsFunc(l, func(o Origin) bool { return o.Guessed && h.Name.Generation < o.Generation })
}

// GenerationFinished reports whether the take-over or claim that began a generation is known to have ended.
func (l Lineage) GenerationFinished(generation uint32) bool {
	return slices.ContainsFunc(l, func(o Origin) bool { return o.Generation == generation && !o.Unfinished })
}

// ForExactRestore returns the line for a restore with --exact. That may read an abandoned backup as far as
// a take-over has read it.
func (l Lineage) ForExactRestore(millis int64) Lineage {
	l = slices.Clone(l)
	for i, o := range l {
		if millis <= o.ExactMillis {
			l[i] = ContinuationOf(o.Generation, o.Last.Generation)
		}
	}
	return l
}
