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
	gaps    []plan.Gap // in offset order; Catalog has no data objects in these ranges
	rebuilt bool
}

// visitor receives what a scan reads. If gap is nil, a lost object ends the scan with its error.
type visitor struct {
	batches func([]byte) error
	gap     func(*layout, plan.Gap) error
}

// errPastRestoreTime ends a scan at a batch that is later than the restore's time.
var errPastRestoreTime = errors.New("the batch is later than the time to restore")

// scanBatches reads a span's batches from the object store, starting at the offset from, and passes
// them to v, many at a time. It returns errPastRestoreTime at a batch that is later than span.UntilMillis.
func (s *backupReader) scanBatches(ctx context.Context, id metadata.PartitionID, span plan.Span, from int64, v visitor,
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
	catalog, cause := storereader.Partition{Store: s.store, ID: q.ID}.Catalog(ctx, q.Pointer.Catalog)
	if !rebuild || !backupstore.IsLost(cause) {
		return &layout{Catalog: catalog, id: q.ID}, cause
	}
	q.Compacted = s.Compacted(q.ID.Topic)
	result, err := storereader.RebuildCatalog(ctx, lostAsCorruptStore{s.store}, backupstore.NewHistory(s.store).OriginOf, q)
	l := &layout{Catalog: result.Catalog, id: q.ID, rebuilt: true}
	for _, r := range result.Lost {
		l.gaps = append(l.gaps, plan.Gap{Range: r, Cause: fmt.Errorf("the records are not in any readable backup "+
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
	if backupstore.IsLost(err) {
		return errors.Join(err, objstore.ErrCorrupt)
	}
	return err
}

// scan passes the batches and gaps of the offsets [span.Start, span.End) to v, in order.
func (s *backupReader) scan(ctx context.Context, l *layout, span plan.Span, v visitor) (err error) {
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
	for _, obj := range l.DataObjects[l.Find(from):] {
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

func (s *backupReader) scanDataObject(ctx context.Context, l *layout, obj archive.DataObject, span plan.Span, v visitor) error {
	from := span.Start
	for cursor := s.openDataObject(l.id, obj, from); ; {
		batches, err := cursor.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case backupstore.IsLost(err) && v.gap != nil:
			return v.gap(l, plan.GapOf(obj, from, err))
		case err != nil:
			return err
		}
		for b, rest, err := batch.Next(batches); err == nil; b, rest, err = batch.Next(rest) {
			from = b.NextOffset()
		}
		batches, stopped := span.Take(batches)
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

func (s *backupReader) openDataObject(id metadata.PartitionID, obj archive.DataObject, from int64) *storereader.Cursor {
	return storereader.Partition{Store: s.store, ID: id}.Open(&archive.Catalog{DataObjects: []archive.DataObject{obj}}, from)
}

// closeGap decides the outcome of the transactions that are open where a gap begins; see
// plan.CloseGap.
func (s *backupReader) closeGap(ctx context.Context, l *layout, g plan.Gap, producers []producer.Info,
) (plan.ClosedGap, error) {
	open := slices.DeleteFunc(producers, func(p producer.Info) bool { return p.TxnFirst < 0 })
	after := plan.AfterGap{Producers: l.ProducerInfos(), UnknownFrom: math.MaxInt64}
	if l.rebuilt {
		after = plan.AfterGap{}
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
	for obj := range l.WithAbortsIn(g.End, g.Start) {
		if len(open) == 0 {
			break
		}
		switch index, err := (storereader.Partition{Store: s.store, ID: l.id}).Index(ctx, obj); {
		case backupstore.IsLost(err):
			unknown(obj.AbortedFrom)
		case err != nil:
			return plan.ClosedGap{}, err
		default:
			after.Aborted = append(after.Aborted, index.Aborted...)
		}
	}
	return plan.CloseGap(g, open, after)
}

// replayer is a visitor that keeps the state of the producers, for a reader that has no log. It
// passes each batch to the function each, also the markers that it puts into the gaps.
type replayer struct {
	producers *producer.State
	each      func(batch.Batch) error
	closed    []plan.ClosedGap
}

func newReplayer(each func(batch.Batch) error) *replayer {
	return &replayer{producers: producer.NewState(math.MaxInt), each: each}
}

func (r *replayer) visitor(ctx context.Context, s *backupReader) visitor {
	return visitor{batches: r.replay, gap: func(l *layout, g plan.Gap) error {
		closed, err := s.closeGap(ctx, l, g, r.producers.Infos())
		if err != nil {
			return err
		}
		r.closed = append(r.closed, closed)
		return r.replay(closed.EncodeMarkers(0))
	}}
}

func (r *replayer) replay(batches []byte) error {
	for b, rest, err := batch.Next(batches); err == nil; b, rest, err = batch.Next(rest) {
		r.producers.Replay(b, 0)
		if err := r.each(b); err != nil {
			return err
		}
	}
	return nil
}
