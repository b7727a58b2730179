package points

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/stored"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// A cluster goes on uploading after its last backup, and its brokers delete the tiered segments
// that they have uploaded. So a take-over looks for those objects too. Only objects of the backup's
// own generation count, since another generation may have other records at the same offsets. Within
// it, whatever is stamped at or after the commit of the backup's pointer continues that pointer
// (see archive.PlanSweep). An upload that was never committed does no harm: it has only records
// that were committed in the log.

// FindLater returns what the cluster of a backup has uploaded after it. Its listing skips the older
// objects of each partition, so the work does not grow with the size of the archive.
func FindLater(ctx context.Context, store objects.Store, p *archive.Point) (archive.LaterUploads, error) {
	later := archive.LaterUploads{Partitions: map[metadata.PartitionID]archive.Later{}}
	found := map[metadata.PartitionID][]sizedKey{}
	for after, more := "", true; more; {
		var page []objects.Object
		var err error
		if page, more, err = store.ListAfter(ctx, archive.TopicsPrefix, after); err != nil {
			return later, err
		}
		for _, o := range page {
			after = o.Name[:strings.LastIndexByte(o.Name, '.')+1] + pastExtensions
			switch k, ok := archive.ParseKey(o.Name); {
			case !ok:
				after = o.Name + pastExtensions
			case k.Name.Generation > p.Name.Generation:
				if k.Kind == archive.KindPiece && !slices.Contains(later.Generations, k.Name.Generation) {
					later.Generations = append(later.Generations, k.Name.Generation)
				}
			case k.Name.Compare(p.LaterFrom(k.Partition)) >= 0:
				found[k.Partition] = append(found[k.Partition], sizedKey{k, o.Size})
			default:
				first := metadata.ObjectName{Stamp: p.LaterFrom(k.Partition)}
				after = archive.PartitionPrefix(k.Partition) + archive.FormatName(first)
			}
		}
	}
	ids := slices.Collect(maps.Keys(found))
	searches := make([]laterSearch, len(ids))
	err := Each(len(ids), func(i int) error {
		s := &searches[i]
		s.Partition, s.Pointer = stored.Partition{Store: store, ID: ids[i]}, p.Pointer(ids[i])
		return s.run(ctx, found[ids[i]])
	})
	for _, s := range searches {
		later.UploadedMillis = max(later.UploadedMillis, s.uploadedMillis)
		if s.WithPieces.End > p.Pointer(s.ID).End || s.Unreadable {
			later.Partitions[s.ID] = s.Later
		}
	}
	return later, err
}

type sizedKey struct {
	archive.Key
	size int64
}

// laterSearch examines the later objects of one partition.
type laterSearch struct {
	stored.Partition
	archive.Later
	uploadedMillis int64
}

func (s *laterSearch) run(ctx context.Context, keys []sizedKey) error {
	slices.SortFunc(keys, func(a, b sizedKey) int { return compareNames(b.Name, a.Name) })
	backup := s.Pointer
	catalog, err := s.readNewestCatalog(ctx, keys)
	if err == nil && catalog != nil {
		for _, piece := range catalog.Pieces {
			s.uploadedMillis = max(s.uploadedMillis, piece.UploadedMillis)
		}
		s.Transactions, err = s.hasNewTransactions(ctx, backup, catalog)
	}
	if err != nil {
		return err
	}
	return s.addPieces(ctx, slices.DeleteFunc(keys, func(k sizedKey) bool {
		listed := func(p archive.Piece) bool { return p.Name == k.Name }
		return k.Kind != archive.KindPiece || k.Name.Compare(s.Pointer.Catalog.Stamp) < 0 ||
			catalog != nil && slices.ContainsFunc(catalog.Pieces, listed)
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
	for v := range s.NewestFirst(ctx, catalogs) {
		switch {
		case Lost(v.Err):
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

// hasNewTransactions reports whether a transactional producer has written between the catalog of
// the backup and c. If that cannot be told, the answer is yes.
func (s *laterSearch) hasNewTransactions(ctx context.Context, backup metadata.Pointer, c *archive.Catalog,
) (bool, error) {
	now := transactionalProducers(c)
	if len(now) == 0 || !backup.Exists() {
		return len(now) > 0, nil
	}
	earlier, err := s.Catalog(ctx, backup.Catalog)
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

// addPieces sets s.WithPieces, given the later pieces that no readable catalog lists, newest first.
func (s *laterSearch) addPieces(ctx context.Context, keys []sizedKey) error {
	var pieces []archive.Piece
	unreadable := false
	for _, k := range keys {
		switch piece, err := s.Describe(ctx, k.Name, k.size); {
		case Lost(err):
			unreadable = true
		case err != nil:
			return err
		default:
			pieces = append(pieces, piece)
		}
	}
	slices.SortFunc(pieces, func(a, b archive.Piece) int {
		return cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(b.End, a.End))
	})
	p, last := s.Pointer, archive.Piece{}
	for _, piece := range pieces {
		if piece.Start < p.End {
			continue
		}
		if p.Bytes == 0 {
			p.OldestBytes, p.OldestMillis = piece.Bytes, piece.MaxMillis
		}
		// A gap gets a byte for each offset, which tells stored.Salvage that it is a loss.
		p.Bytes += piece.Bytes + piece.Start - p.End
		p.End, p.NewestMillis, last = piece.End, max(p.NewestMillis, piece.MaxMillis), piece
	}
	s.WithPieces, s.Unreadable = s.Pointer, unreadable || s.Unreadable && p == s.Pointer
	if p == s.Pointer {
		return nil
	}
	err := s.OpenPiece(last, last.End-1).Each(ctx, last.End, func(b batch.Batch) error {
		p.LastEpoch = metadata.LeaderEpoch(b.LeaderEpoch())
		return nil
	})
	p.Catalog = keys[0].Name // no catalog has a piece's name
	s.WithPieces = p
	return ignoreLostObject(err)
}
