package remote

import (
	"context"
	"errors"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/storereader"
)

// decodedRatio estimates how much larger a decoded catalog or index is in memory than in the object
// store, at most.
const decodedRatio = 4

var errNoPointer = errors.New("the cluster's metadata does not contain the location of the partition's tiered records")

// tableKey identifies the index of a data object in the cache. With a zero obj, it identifies the
// partition's catalog.
type tableKey struct {
	id  replica.RemoteLog
	obj metadata.ObjectName
}

// table is a cached lookup table: either a partition's catalog or a data object's index.
type table struct {
	entry
	pointer metadata.ArchivePointer // the pointer for which the catalog was read; zero for an index
	catalog *archive.Catalog
	index   *archive.DataObjectIndex
}

// catalog returns a partition's catalog for reading offsets below localStart. A busy partition gets
// a new catalog every second, so an older cached catalog is used for as long as it reaches
// localStart. old reports that the result is such an older catalog.
func (r *Reader) catalog(ctx context.Context, id replica.RemoteLog, localStart int64,
) (c *archive.Catalog, old bool, err error) {
	pointer := r.o.Pointer(id.PartitionID)
	if !pointer.Exists() {
		return nil, false, errNoPointer
	}
	l, err := r.getTable(ctx, tableKey{id: id}, tableLoad{
		objectBytes: pointer.CatalogBytes, pointer: pointer,
		serves: func(p metadata.ArchivePointer) bool {
			return p.Catalog == pointer.Catalog || p.End >= localStart && p.Start <= pointer.Start && p.End <= pointer.End
		},
		read: func(ctx context.Context, l *table) (err error) {
			if l.catalog, err = r.partition(id.PartitionID).ReadCatalog(ctx, pointer.Catalog); err == nil {
				l.catalog.Producers = nil
			}
			return r.reportIfLost(archive.KindCatalog, id.PartitionID, pointer.Catalog, err)
		},
	})
	if err != nil {
		return nil, false, err
	}
	return l.catalog, l.pointer.Catalog != pointer.Catalog, nil
}

// dropStaleCatalog drops a partition's catalog from the cache if a read has found an object missing
// or corrupt. The leader may have replaced that object, or the controller may have rebuilt the
// catalog under the same name. It reports whether the caller should retry immediately, which is the
// case if the cached catalog was an old one.
func (r *Reader) dropStaleCatalog(id replica.RemoteLog, old bool, err error) bool {
	if !storereader.IsMissingOrCorrupt(err) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if l := r.tables[tableKey{id: id}]; l != nil && l.lruElement != nil {
		l.drop()
	}
	return old
}

func (r *Reader) index(ctx context.Context, id replica.RemoteLog, obj archive.DataObject) (*archive.DataObjectIndex, error) {
	l, err := r.getTable(ctx, tableKey{id, obj.Name}, tableLoad{
		objectBytes: obj.IndexBytes,
		read: func(ctx context.Context, l *table) (err error) {
			l.index, err = r.partition(id.PartitionID).ReadIndex(ctx, obj)
			return r.reportIfLost(archive.KindDataObject, id.PartitionID, obj.Name, err)
		},
	})
	if err != nil {
		return nil, err
	}
	return l.index, nil
}

// tableLoad describes how to load a catalog or an index that is not in the cache.
type tableLoad struct {
	objectBytes int64
	pointer     metadata.ArchivePointer
	serves      func(metadata.ArchivePointer) bool // reports whether a cached catalog is new enough; nil for an index
	read        func(context.Context, *table) error
}

// getTable returns a catalog or an index from the cache, or waits for its load. The load runs in a
// goroutine of its own, because other callers may still wait for it after this caller's deadline.
func (r *Reader) getTable(ctx context.Context, key tableKey, how tableLoad) (*table, error) {
	for {
		r.mu.Lock()
		l := r.tables[key]
		serves := l == nil || how.serves == nil || how.serves(l.pointer)
		if !serves && l.lruElement != nil {
			l.drop()
			l, serves = nil, true
		}
		if l == nil {
			l = r.startTableLoadLocked(key, how)
		}
		r.tableCache.touch(&l.entry)
		r.mu.Unlock()
		select {
		case <-l.ended.Done():
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if serves || l.err != nil {
			return l, l.err
		}
	}
}

func (r *Reader) startTableLoadLocked(key tableKey, how tableLoad) *table {
	l := &table{pointer: how.pointer}
	r.tables[key] = l
	r.initEntryLocked(&l.entry, func() {
		if r.tableCache.remove(&l.entry) {
			delete(r.tables, key)
		}
	})
	size := decodedRatio * how.objectBytes
	started := r.tasks.Go(func(ctx context.Context) {
		err := r.tableCache.reserve(ctx, &l.entry, size)
		if err == nil {
			err = how.read(ctx, l)
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		l.err = err
		if err != nil {
			l.drop()
		} else {
			r.tableCache.markLoaded(&l.entry, size, 0)
		}
	})
	if !started {
		l.err = context.Canceled
		l.drop()
	}
	return l
}
