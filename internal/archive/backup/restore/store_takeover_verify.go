package restore

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// A takeover adopts the old cluster's catalogs. It ingests nothing of a tiered partition, so a lost
// object would be noticed only when a consumer gets stuck on it. The leader therefore reads the
// objects first. With --partial it then writes a catalog without the lost objects, and adopts that
// one instead.
//
// The leader reads the index of every data object, which finds those that are missing, truncated,
// in cold storage or encrypted with a missing key. A changed byte is detected only if the batches
// are read too. For years of records that would take days, during which the topics stay closed. So
// a takeover reads the newest batches up to a limit, and reports what it has not read.
const (
	// checkBytes is divided among the partitions, but each gets at least minCheckBytes.
	checkBytes, minCheckBytes = 64 << 30, 64 << 20
	checkers                  = 8 // for each partition; each has a buffer of one block
)

// checkAdopted checks the archive that the partition has adopted. failed indicates that the replica
// has already encountered a lost object in it. It returns errNotReady after it has replaced the
// archive.
func (c *ingester) checkAdopted(ctx context.Context, failed bool) error {
	im := c.o.Replicas.Image()
	id := metadata.PartitionID{Topic: c.local.TopicID(), Partition: c.local.Index()}
	archives, tiered := metadata.ArchivesOf(im), c.local.Settings().Topic.Archive.Tiered
	pointer := archives.Pointer(id.Topic, id.Partition)
	if _, done := c.checked.Load(id); !pointer.Exists() || !failed && (done || !tiered) {
		return nil
	} else if archives.Ownership().State != metadata.OwnershipHeld {
		return errNotReady
	}
	src := c.source.Load()
	l, err := src.readLayout(ctx, storereader.LostCatalog{ID: id, Pointer: pointer}, c.initial.SkipUnreadable)
	if err != nil {
		return err
	}
	limit := int64(math.MaxInt64) // a partition that is not tiered is downloaded anyway
	if tiered {
		limit = max(minCheckBytes, checkBytes/int64(plan.CountPartitions(c.initial, im)))
	}
	if err := c.checkDataObjects(ctx, l, limit); err != nil {
		return err
	}
	if l.rebuilt || len(l.gaps) > 0 {
		if !c.initial.SkipUnreadable {
			return fmt.Errorf("offsets %v: %w", l.gaps[0].OffsetRange, l.gaps[0].Cause)
		} else if err := c.adoptReadable(ctx, l, pointer); err != nil {
			return err
		}
		failed = true
	}
	c.checked.Store(id, nil)
	if failed {
		return errNotReady
	}
	return nil
}

// checkDataObjects turns the unreadable data objects of l into gaps. It reads the batches of the
// newest objects, up to limit bytes, and only the index of the others.
func (c *ingester) checkDataObjects(ctx context.Context, l *layout, limit int64) error {
	at, firstWhole := storereader.PartitionReader{Store: c.source.Load().store, ID: l.id}, len(l.DataObjects)
	for ; firstWhole > 0 && limit > 0; firstWhole-- {
		limit -= l.DataObjects[firstWhole-1].Bytes
	}
	problems := make([]error, len(l.DataObjects))
	if err := tasks.RunParallelUntilError(checkers, len(l.DataObjects), func(i int) (err error) {
		if i < firstWhole {
			_, err = at.ReadIndex(ctx, l.DataObjects[i])
		} else {
			err = at.VerifyDataObject(ctx, l.DataObjects[i])
		}
		if backupstore.IsPermanentlyUnreadable(err) {
			problems[i], err = err, nil
		}
		return err
	}); err != nil {
		return err
	}
	var gaps []plan.OffsetGap
	for i, problem := range problems {
		if problem != nil {
			gaps = append(gaps, plan.GapFromLostObject(l.DataObjects[i], l.Start, problem))
		}
	}
	l.addGaps(gaps)
	if firstWhole == 0 {
		return nil
	}
	return c.proposeChange(ctx, func(_ *metadata.Image, change *metadata.AlterRestore) error {
		plan.AddNote(&change.Restore, c.local.Topic(), fmt.Sprintf("The older records of topic %s are in the object "+
			"store but were not checked for corruption, because a takeover verifies only the newest records, about "+
			"%s across all partitions. To verify the rest, run `kctl backup verify --deep`.",
			c.local.Topic(), humanize.Size(checkBytes)))
		return nil
	})
}

// addGaps replaces data objects with gaps. It ignores a gap that l has already.
func (l *layout) addGaps(gaps []plan.OffsetGap) {
	ends := map[int64]bool{}
	for _, g := range gaps {
		ends[g.End] = true
	}
	l.DataObjects = slices.DeleteFunc(l.DataObjects, func(p archive.DataObject) bool { return ends[p.End] })
	l.gaps = append(l.gaps, gaps...)
	slices.SortStableFunc(l.gaps, func(a, b plan.OffsetGap) int { return cmp.Compare(a.End, b.End) })
	l.gaps = slices.CompactFunc(l.gaps, func(a, b plan.OffsetGap) bool { return a.End == b.End })
}

// adoptReadable stores l as a new catalog, and replaces the pointer old with a pointer to that
// catalog. The same command records the gaps.
func (c *ingester) adoptReadable(ctx context.Context, l *layout, old metadata.ArchivePointer) error {
	closed, err := c.closeGaps(ctx, l)
	if err != nil {
		return err
	}
	im := c.o.Replicas.Image()
	for _, gap := range closed {
		if len(gap.Markers) == 0 {
			continue
		}
		if err := c.putFiller(ctx, l, gap, archive.NewObjectName(im, rand.Uint64())); err != nil {
			return err
		}
	}
	// Consumers skip a gap only when they get a batch after it.
	if n := len(l.gaps); n > 0 && l.gaps[n-1].End == l.End && l.FindByOffset(l.End-1) == len(l.DataObjects) {
		if err := c.putFiller(ctx, l, plan.GapWithTxnMarkers{OffsetGap: l.gaps[n-1]}, archive.NewObjectName(im, rand.Uint64())); err != nil {
			return err
		}
	}
	name := archive.NewObjectName(im, rand.Uint64())
	object, pointer, err := l.Encode(l.id, name)
	if err == nil {
		err = c.o.Store.Put(ctx, archive.CatalogKey(l.id, name), objstore.BytesBody(object))
	}
	if err != nil {
		return err
	}
	return c.proposeChange(ctx, func(im *metadata.Image, change *metadata.AlterRestore) error {
		if metadata.ArchivesOf(im).Pointer(l.id.Topic, l.id.Partition) != old {
			return errNotReady
		}
		for _, g := range l.gaps {
			plan.RecordLostOffsets(&change.Restore, c.local.Topic(), l.id.Partition, plan.GapWithTxnMarkers{OffsetGap: g})
		}
		for _, gap := range closed {
			plan.RecordLostOffsets(&change.Restore, c.local.Topic(), l.id.Partition, gap)
		}
		change.With = []metadata.Command{metadata.AdoptArchives{
			Generation: c.initial.Generation, Entries: []metadata.ImportedArchivePointer{{PartitionID: l.id, Pointer: pointer}},
		}}
		return nil
	})
}

// closeGaps finds the transactions that are open where the gaps begin, and decides how they end.
// Readers of a tiered partition need only the aborted transactions, so such a partition is read
// only from where those may begin.
func (c *ingester) closeGaps(ctx context.Context, l *layout) ([]plan.GapWithTxnMarkers, error) {
	span, tiered := plan.IngestSpan{Start: l.End, UntilMillis: plan.NoTimeLimit}, c.local.Settings().Topic.Archive.Tiered
	for _, g := range l.gaps {
		if !tiered {
			span.Start, span.End = l.Start, g.End
		} else if 0 <= g.AbortedFrom && g.AbortedFrom < g.Start {
			span.Start, span.End = max(l.Start, min(span.Start, g.AbortedFrom)), g.End
		}
	}
	src, r := c.source.Load(), newReplayer(func(batch.Batch) error { return nil })
	err := src.scan(ctx, l, span, r.visitor(ctx, src))
	for i, gap := range r.closed {
		if at := l.FindByOffset(gap.End - 1); at < len(l.DataObjects) && l.DataObjects[at].End == gap.End {
			r.closed[i].Start = max(l.Start, l.DataObjects[at].Start) // the object was not read before, and is dropped entirely
		}
		l.addGaps([]plan.OffsetGap{r.closed[i].OffsetGap})
	}
	return r.closed, err
}

// putFiller uploads a data object with the batches that advance a log past a gap, and adds it to l.
func (c *ingester) putFiller(ctx context.Context, l *layout, gap plan.GapWithTxnMarkers, name metadata.ObjectName) error {
	var builder archive.DataObjectBuilder
	batches := gap.FillerBatches(metadata.LeaderEpoch(max(0, files.EpochAt(l.Epochs, gap.End-1))))
	for b, rest, err := batch.SplitFirst(batches); err == nil; b, rest, err = batch.SplitFirst(rest) {
		if err := builder.Add(b); err != nil {
			return err
		}
	}
	obj, index := builder.Finish(l.id, name, gap.Aborted)
	obj.UploadedMillis = c.o.Wall().UnixMilli()
	l.DataObjects = slices.Insert(l.DataObjects, l.FindByOffset(obj.Start), obj)
	return c.o.Store.Put(ctx, archive.DataObjectKey(l.id, name), objstore.BytesBody(append(batches, index...)))
}
