package storereader

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
)

// CatalogVersion is one of a partition's listed catalogs, or the error from reading it.
type CatalogVersion struct {
	Catalog *archive.Catalog
	Pointer metadata.ArchivePointer
	Err     error
}

// CatalogsNewestFirst yields a partition's catalogs from the newest to the oldest. It is for
// finding the newest state when no pointer references it: in a claim, a takeover, and the rebuild
// of a catalog. It lazily reads the catalogs whose sizes are given. They are ordered by stamp and
// not by end offset, which a mirror's recovery can lower. Among several attempts at one upload, the
// unreadable catalogs come first, followed by the one with the highest end offset.
func (p PartitionReader) CatalogsNewestFirst(ctx context.Context, sizes map[metadata.ObjectName]int64) iter.Seq[CatalogVersion] {
	return func(yield func(CatalogVersion) bool) {
		var attempts []CatalogVersion
		names := slices.SortedFunc(maps.Keys(sizes), newestFirst)
		for i, name := range names {
			if c, err := p.ReadCatalog(ctx, name); err == nil {
				attempts = append(attempts, CatalogVersion{Catalog: c, Pointer: c.ArchivePointer(name, sizes[name])})
			} else if !yield(CatalogVersion{Err: err}) {
				return
			}
			if i+1 < len(names) && names[i+1].ArchiveVersion == name.ArchiveVersion {
				continue
			}
			slices.SortStableFunc(attempts, func(a, b CatalogVersion) int { return cmp.Compare(b.Pointer.End, a.Pointer.End) })
			for ; len(attempts) > 0; attempts = attempts[1:] {
				if !yield(attempts[0]) {
					return
				}
			}
		}
	}
}

func newestFirst(a, b metadata.ObjectName) int {
	return cmp.Or(b.Compare(a.ArchiveVersion), cmp.Compare(a.Random, b.Random))
}
