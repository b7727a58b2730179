package restore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// With --partial, a restore skips objects that are missing, corrupt or in cold storage. A lost
// catalog is rebuilt from the data objects. A lost data object becomes a gap in the offsets, like
// those that compaction leaves, so all other records keep their offsets. A gap is recorded in the
// metadata before the log advances past it. Afterwards it cannot be distinguished from a compaction
// gap, so in the other order a crash could hide the loss.

// layout is the readable part of a partition's catalog, and the gaps in it.
type layout struct {
	*archive.Catalog
	id      metadata.PartitionID
	gaps    []plan.OffsetGap // in offset order; Catalog has no data objects in these ranges
	rebuilt bool
}

// visitor receives what a scan reads. If gap is nil, a lost object ends the scan with its error.
type visitor struct {
	batches func([]byte) error
	gap     func(*layout, plan.OffsetGap) error
}

// errPastRestoreTime ends a scan at a batch that is later than the restore's time.
var errPastRestoreTime = errors.New("the batch is later than the time to restore")

// scanBatches reads a span's batches from the object store, starting at the offset from, and passes
// them to v, many at a time. It returns errPastRestoreTime at a batch that is later than span.UntilMillis.
func (s *backupReader) scanBatches(ctx context.Context, id metadata.PartitionID, span plan.IngestSpan, from int64, v visitor,
) error {
	if from = max(from, span.Start); from >= span.End {
		return nil
	}
	if !s.partial {
		v.gap = nil
	}
	l, err := s.readLayout(ctx, storereader.LostCatalog{ID: id, Pointer: span.Pointer, DataObjectsOnly: true}, v.gap != nil)
	if err != nil {
		return err
	}
	if l.Start > span.Start || l.End != span.End {
		return &archive.CorruptionError{
			Key:    archive.CatalogKey(id, span.Pointer.Catalog),
			Reason: fmt.Sprintf("it does not hold the offsets %d to %d", span.Start, span.End-1),
		}
	}
	span.Start = from
	return s.scan(ctx, l, span, v)
}

// readLayout reads the catalog that q.Pointer names. If that is lost and rebuild is set, it
// rebuilds the catalog.
func (s *backupReader) readLayout(ctx context.Context, q storereader.LostCatalog, rebuild bool) (*layout, error) {
	catalog, cause := storereader.PartitionReader{Store: s.store, ID: q.ID}.ReadCatalog(ctx, q.Pointer.Catalog)
	if !rebuild || !backupstore.IsPermanentlyUnreadable(cause) {
		return &layout{Catalog: catalog, id: q.ID}, cause
	}
	q.Compacted = s.IsTopicCompacted(q.ID.Topic)
	result, err := storereader.RebuildCatalog(ctx, lostAsCorruptStore{s.store}, backupstore.NewHistory(s.store).GenerationOrigin, q)
	l := &layout{Catalog: result.Catalog, id: q.ID, rebuilt: true}
	for _, r := range result.Lost {
		l.gaps = append(l.gaps, plan.OffsetGap{OffsetRange: r, Cause: fmt.Errorf("the records are not in any readable backup "+
			"object, and the partition's object list cannot be read: %w", cause)})
	}
	return l, err
}

// lostAsCorruptStore is a store that reports an object as corrupt if the object is in cold storage
// or its encryption key is missing.
type lostAsCorruptStore struct{ objstore.Store }

func (s lostAsCorruptStore) Get(ctx context.Context, name string) ([]byte, error) {
	object, err := s.Store.Get(ctx, name)
	return object, asCorruption(err)
}

func (s lostAsCorruptStore) GetRange(ctx context.Context, name string, offset int64, p []byte) error {
	return asCorruption(s.Store.GetRange(ctx, name, offset, p))
}

func asCorruption(err error) error {
	if backupstore.IsPermanentlyUnreadable(err) {
		return errors.Join(err, objstore.ErrCorrupt)
	}
	return err
}

// scan passes the batches and gaps of the offsets [span.Start, span.End) to v, in order.
func (s *backupReader) scan(ctx context.Context, l *layout, span plan.IngestSpan, v visitor) (err error) {
	from, gaps := span.Start, l.gaps
	passGapsBelow := func(offset int64) error {
		for ; len(gaps) > 0 && gaps[0].Start < offset; gaps = gaps[1:] {
			if g := gaps[0]; g.End > from {
				g.Start, from = max(g.Start, from), g.End
				if err := v.gap(l, g); err != nil {
					return err
				}
			}
		}
		return nil
	}
	for _, obj := range l.DataObjects[l.FindByOffset(from):] {
		if obj.Start >= span.End {
			break
		}
		if err := passGapsBelow(obj.Start); err != nil {
			return err
		}
		span.Start = max(from, obj.Start)
		if err := s.scanDataObject(ctx, l, obj, span, v); err != nil {
			return err
		}
		from = obj.End
	}
	return passGapsBelow(span.End)
}

func (s *backupReader) scanDataObject(ctx context.Context, l *layout, obj archive.DataObject, span plan.IngestSpan, v visitor) error {
	from := span.Start
	for cursor := s.openDataObject(l.id, obj, from); ; {
		batches, err := cursor.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case backupstore.IsPermanentlyUnreadable(err) && v.gap != nil:
			return v.gap(l, plan.GapFromLostObject(obj, from, err))
		case err != nil:
			return err
		}
		for b, rest, err := batch.SplitFirst(batches); err == nil; b, rest, err = batch.SplitFirst(rest) {
			from = b.NextOffset()
		}
		batches, stopped := span.BatchesWithinTimeLimit(batches)
		if len(batches) > 0 {
			err = v.batches(batches)
		}
		if err != nil {
			return err
		} else if stopped {
			return errPastRestoreTime
		}
	}
}

func (s *backupReader) openDataObject(id metadata.PartitionID, obj archive.DataObject, from int64) *storereader.BatchCursor {
	return storereader.PartitionReader{Store: s.store, ID: id}.OpenCursor(&archive.Catalog{DataObjects: []archive.DataObject{obj}}, from)
}

// closeGap decides the outcome of the transactions that are open where a gap begins; see
// plan.EndTxnsInGap.
func (s *backupReader) closeGap(ctx context.Context, l *layout, g plan.OffsetGap, producers []producer.Info,
) (plan.GapWithTxnMarkers, error) {
	open := slices.DeleteFunc(producers, func(p producer.Info) bool { return p.TxnFirst < 0 })
	after := plan.TxnStateAfterGap{Producers: l.ProducerInfos(), UnknownFrom: math.MaxInt64}
	if l.rebuilt {
		after = plan.TxnStateAfterGap{}
	}
	unknown := func(abortedFrom int64) {
		if abortedFrom >= 0 {
			after.UnknownFrom = min(after.UnknownFrom, abortedFrom)
		}
	}
	for _, later := range l.gaps {
		if later.Start >= g.End {
			unknown(later.AbortedFrom)
		}
	}
	for obj := range l.ObjectsWithAbortedTxns(g.End, g.Start) {
		if len(open) == 0 {
			break
		}
		switch index, err := (storereader.PartitionReader{Store: s.store, ID: l.id}).ReadIndex(ctx, obj); {
		case backupstore.IsPermanentlyUnreadable(err):
			unknown(obj.AbortedFrom)
		case err != nil:
			return plan.GapWithTxnMarkers{}, err
		default:
			after.Aborted = append(after.Aborted, index.Aborted...)
		}
	}
	return plan.EndTxnsInGap(g, open, after)
}

// replayer is a visitor that keeps the state of the producers, for a reader that has no log. It
// passes each batch to the function each, also the markers that it puts into the gaps.
type replayer struct {
	producers *producer.State
	each      func(batch.Batch) error
	closed    []plan.GapWithTxnMarkers
}

func newReplayer(each func(batch.Batch) error) *replayer {
	return &replayer{producers: producer.NewState(math.MaxInt), each: each}
}

func (r *replayer) visitor(ctx context.Context, s *backupReader) visitor {
	return visitor{batches: r.replay, gap: func(l *layout, g plan.OffsetGap) error {
		closed, err := s.closeGap(ctx, l, g, r.producers.DescribeProducers())
		if err != nil {
			return err
		}
		r.closed = append(r.closed, closed)
		return r.replay(closed.EncodeMarkers(0))
	}}
}

func (r *replayer) replay(batches []byte) error {
	for b, rest, err := batch.SplitFirst(batches); err == nil; b, rest, err = batch.SplitFirst(rest) {
		r.producers.Replay(b, 0)
		if err := r.each(b); err != nil {
			return err
		}
	}
	return nil
}
