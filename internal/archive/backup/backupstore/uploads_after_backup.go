package backupstore

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// A cluster keeps uploading after its last backup, and its brokers delete the tiered segments that
// they have uploaded. So a takeover looks for those objects too. Only objects of the backup's own
// generation count, because another generation may have different records at the same offsets.
// Within that generation, every object whose stamp is at or after the commit of the backup's
// pointer continues that pointer (see archive.PlanGC). An upload that was never committed does no
// harm: it contains only records that were committed in the log.

// FindUploadsAfterBackup returns what a backup's cluster has uploaded after the backup. Its listing
// skips the older objects of each partition, so the work does not grow with the size of the
// archive.
func FindUploadsAfterBackup(ctx context.Context, store objstore.Store, p *archive.Backup) (archive.UploadsAfterBackup, error) {
	later := archive.UploadsAfterBackup{Partitions: map[metadata.PartitionID]archive.PartitionUploadsAfterBackup{}}
	found := map[metadata.PartitionID][]sizedKey{}
	for after, more := "", true; more; {
		var page []objstore.Object
		var err error
		if page, more, err = store.ListAfter(ctx, archive.TopicsPrefix, after); err != nil {
			return later, err
		}
		for _, o := range page {
			after = o.Name[:strings.LastIndexByte(o.Name, '.')+1] + pastExtensions
			switch k, ok := archive.ParseObjectKey(o.Name); {
			case !ok:
				after = o.Name + pastExtensions
			case k.Name.Generation > p.Name.Generation:
				if k.Kind == archive.KindDataObject && !slices.Contains(later.Generations, k.Name.Generation) {
					later.Generations = append(later.Generations, k.Name.Generation)
				}
			case k.Name.Compare(p.FirstStampAfterBackup(k.Partition)) >= 0:
				found[k.Partition] = append(found[k.Partition], sizedKey{k, o.Size})
			default:
				first := metadata.ObjectName{ArchiveVersion: p.FirstStampAfterBackup(k.Partition)}
				after = archive.PartitionPrefix(k.Partition) + archive.FormatObjectName(first)
			}
		}
	}
	ids := slices.Collect(maps.Keys(found))
	searches := make([]laterSearch, len(ids))
	err := ForEachParallel(len(ids), func(i int) error {
		s := &searches[i]
		s.PartitionReader, s.Pointer = storereader.PartitionReader{Store: store, ID: ids[i]}, p.ArchivePointer(ids[i])
		return s.run(ctx, found[ids[i]])
	})
	for _, s := range searches {
		later.UploadedMillis = max(later.UploadedMillis, s.uploadedMillis)
		if s.ExtendedPointer.End > p.ArchivePointer(s.ID).End || s.Unreadable {
			later.Partitions[s.ID] = s.PartitionUploadsAfterBackup
		}
	}
	return later, err
}

type sizedKey struct {
	archive.ObjectKey
	size int64
}

// laterSearch examines the later objects of one partition.
type laterSearch struct {
	storereader.PartitionReader
	archive.PartitionUploadsAfterBackup
	uploadedMillis int64
}

func (s *laterSearch) run(ctx context.Context, keys []sizedKey) error {
	slices.SortFunc(keys, func(a, b sizedKey) int { return compareNames(b.Name, a.Name) })
	backup := s.Pointer
	catalog, err := s.readNewestCatalog(ctx, keys)
	if err == nil && catalog != nil {
		for _, obj := range catalog.DataObjects {
			s.uploadedMillis = max(s.uploadedMillis, obj.UploadedMillis)
		}
		s.HasTransactions, err = s.hasNewTransactions(ctx, backup, catalog)
	}
	if err != nil {
		return err
	}
	return s.addUnlistedObjects(ctx, slices.DeleteFunc(keys, func(k sizedKey) bool {
		listed := func(p archive.DataObject) bool { return p.Name == k.Name }
		return k.Kind != archive.KindDataObject || k.Name.Compare(s.Pointer.Catalog.ArchiveVersion) < 0 ||
			catalog != nil && slices.ContainsFunc(catalog.DataObjects, listed)
	}))
}

// readNewestCatalog sets s.Pointer to the newest readable catalog that reaches as far as the
// backup's own. It returns nil if there is none.
func (s *laterSearch) readNewestCatalog(ctx context.Context, keys []sizedKey) (*archive.Catalog, error) {
	catalogs := map[metadata.ObjectName]int64{}
	for _, k := range keys {
		if k.Kind == archive.KindCatalog && k.Name != s.Pointer.Catalog {
			catalogs[k.Name] = k.size
		}
	}
	for v := range s.CatalogsNewestFirst(ctx, catalogs) {
		switch {
		case IsPermanentlyUnreadable(v.Err):
			s.Unreadable = true
		case v.Err != nil:
			return nil, v.Err
		case v.Pointer.End >= s.Pointer.End:
			s.Pointer = v.Pointer
			return v.Catalog, nil
		}
	}
	return nil, nil
}

// hasNewTransactions reports whether a transactional producer has written between the backup's
// catalog and c. If that cannot be determined, it returns true.
func (s *laterSearch) hasNewTransactions(ctx context.Context, backup metadata.ArchivePointer, c *archive.Catalog,
) (bool, error) {
	now := transactionalProducers(c)
	if len(now) == 0 || !backup.Exists() {
		return len(now) > 0, nil
	}
	earlier, err := s.ReadCatalog(ctx, backup.Catalog)
	if err != nil {
		return true, ignoreLostObject(err)
	}
	before := transactionalProducers(earlier)
	return slices.ContainsFunc(now, func(p producer.Info) bool { return !slices.Contains(before, p) }), nil
}

func transactionalProducers(c *archive.Catalog) []producer.Info {
	return slices.DeleteFunc(c.ProducerInfos(), func(p producer.Info) bool {
		return p.TxnFirst < 0 && p.CoordinatorEpoch < 0
	})
}

// addUnlistedObjects sets s.ExtendedPointer, given the later data objects that no readable catalog
// lists, newest first.
func (s *laterSearch) addUnlistedObjects(ctx context.Context, keys []sizedKey) error {
	var dataObjects []archive.DataObject
	unreadable := false
	for _, k := range keys {
		switch obj, err := s.ReadCatalogEntry(ctx, k.Name, k.size); {
		case IsPermanentlyUnreadable(err):
			unreadable = true
		case err != nil:
			return err
		default:
			dataObjects = append(dataObjects, obj)
		}
	}
	slices.SortFunc(dataObjects, func(a, b archive.DataObject) int {
		return cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(b.End, a.End))
	})
	p, last := s.Pointer, archive.DataObject{}
	for _, obj := range dataObjects {
		if obj.Start < p.End {
			continue
		}
		if p.Bytes == 0 {
			p.OldestBytes, p.OldestMillis = obj.Bytes, obj.MaxMillis
		}
		// A gap counts as one byte per offset, from which storereader.RebuildCatalog concludes that
		// records are lost.
		p.Bytes += obj.Bytes + obj.Start - p.End
		p.End, p.NewestMillis, last = obj.End, max(p.NewestMillis, obj.MaxMillis), obj
	}
	s.ExtendedPointer, s.Unreadable = s.Pointer, unreadable || s.Unreadable && p == s.Pointer
	if p == s.Pointer {
		return nil
	}
	err := s.OpenDataObject(last, last.End-1).Each(ctx, last.End, func(b batch.Batch) error {
		p.LastEpoch = metadata.LeaderEpoch(b.LeaderEpoch())
		return nil
	})
	p.Catalog = keys[0].Name // no catalog has a data object's name
	s.ExtendedPointer = p
	return ignoreLostObject(err)
}
