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

// CatalogVersion is a catalog that a listing has shown, or the error from reading it.
type CatalogVersion struct {
	Catalog *archive.Catalog
	Pointer metadata.ArchivePointer
	Err     error
}

// NewestFirst is the search for a partition's newest state where no pointer names it: in a claim,
// a take-over, and the rebuilding of a catalog. It reads the catalogs whose sizes are given, as far
// as the caller goes. Their stamps order them, and not their ends, which a mirror's recovery can
// lower. Of several attempts at one upload, the unreadable ones come first, and then the one that
// reaches furthest.
func (p Partition) NewestFirst(ctx context.Context, sizes map[metadata.ObjectName]int64) iter.Seq[CatalogVersion] {
	return func(yield func(CatalogVersion) bool) {
		var attempts []CatalogVersion
		names := slices.SortedFunc(maps.Keys(sizes), newestFirst)
		for i, name := range names {
			if c, err := p.Catalog(ctx, name); err == nil {
				attempts = append(attempts, CatalogVersion{Catalog: c, Pointer: c.Pointer(name, sizes[name])})
			} else if !yield(CatalogVersion{Err: err}) {
				return
			}
			if i+1 < len(names) && names[i+1].Stamp == name.Stamp {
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
	return cmp.Or(b.Compare(a.Stamp), cmp.Compare(a.Random, b.Random))
}
