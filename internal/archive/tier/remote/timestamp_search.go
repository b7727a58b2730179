package remote

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// Queue implements replica.RemoteStorage.
func (r *Reader) Queue(search func()) bool {
	return r.searches.add(func(context.Context) { search() })
}

// OffsetForTime implements replica.RemoteStorage. If ts is later than all archived records, it
// makes no request to the object store.
func (r *Reader) OffsetForTime(ctx context.Context, q replica.RemoteRange, ts int64,
) (at commitlog.TimestampOffset, found bool, err error) {
	err = r.searchCatalog(ctx, q, ts, func(c *archive.Catalog) error {
		for from := q.Start; from < q.Before && !found; {
			i := c.FindByTimestamp(from, ts)
			if i == len(c.DataObjects) || c.DataObjects[i].Start >= q.Before {
				break
			}
			index, err := r.index(ctx, q.RemoteLog, c.DataObjects[i])
			if err != nil {
				return err
			}
			for _, block := range index.Blocks[index.FindBlock(from):] {
				if block.MaxMillis >= ts && block.Start < q.Before && !found {
					if at, found, err = r.firstRecord(ctx, q, block, ts); err != nil {
						return err
					}
				}
			}
			from = c.DataObjects[i].End
		}
		return nil
	})
	return at, found, err
}

func (r *Reader) firstRecord(ctx context.Context, q replica.RemoteRange, block archive.Block, ts int64,
) (at commitlog.TimestampOffset, found bool, err error) {
	err = r.walkBlock(ctx, q, block, func(b batch.Batch) error {
		if found || b.MaxTimestamp() < ts {
			return nil
		}
		reservation, err := r.o.Memory.Reading.ReserveWeighted(ctx, batch.MaxStoredDecodeMemory, len(b))
		if err != nil {
			return err
		}
		defer reservation.Release()
		at, found, err = commitlog.FirstRecordAtOrAfter(b, ts, q.Start, q.Before)
		return err
	})
	return at, found, err
}

// MaxTimestamp implements replica.RemoteStorage. The catalog has each data object's largest
// timestamp, so an object is read only if the log start offset lies inside it.
func (r *Reader) MaxTimestamp(ctx context.Context, q replica.RemoteRange, floor int64) (int64, error) {
	err := r.searchCatalog(ctx, q, floor+1, func(c *archive.Catalog) error {
		dataObjects := c.DataObjects[c.FindByOffset(q.Start):]
		for _, p := range dataObjects {
			if p.Start >= q.Start {
				floor = max(floor, p.MaxMillis)
			}
		}
		if len(dataObjects) == 0 || dataObjects[0].MaxMillis <= floor {
			return nil
		}
		index, err := r.index(ctx, q.RemoteLog, dataObjects[0])
		if err != nil {
			return err
		}
		blocks := index.Blocks[index.FindBlock(q.Start):]
		for _, b := range blocks[1:] {
			floor = max(floor, b.MaxMillis)
		}
		if blocks[0].MaxMillis <= floor {
			return nil
		}
		return r.walkBlock(ctx, q, blocks[0], func(b batch.Batch) error {
			floor = max(floor, b.MaxTimestamp())
			return nil
		})
	})
	return floor, err
}

// searchCatalog calls f with the partition's catalog, and again with a newer catalog if the cached
// one was stale. It does not call f if the metadata shows that all archived timestamps are below
// ts.
func (r *Reader) searchCatalog(ctx context.Context, q replica.RemoteRange, ts int64, f func(*archive.Catalog) error,
) error {
	switch p := r.o.Pointer(q.PartitionID); {
	case p.Exists() && p.End < q.LocalStart:
		return errGap(p.End, q.LocalStart)
	case p.Exists() && p.NewestMillis < ts:
		return nil
	}
	for {
		c, old, err := r.catalog(ctx, q.RemoteLog, q.LocalStart)
		if err == nil {
			err = f(c)
		}
		if !r.dropStaleCatalog(q.RemoteLog, old, err) {
			return err
		}
	}
}

// walkBlock calls f for each batch of a block, from offset q.Start on. Unlike Read, it waits for
// the batches to be loaded.
func (r *Reader) walkBlock(ctx context.Context, q replica.RemoteRange, block archive.Block, f func(batch.Batch) error,
) error {
	read := replica.RemoteReadRequest{LocalStart: q.LocalStart}
	for read.From = max(q.Start, block.Start); read.From < block.End; {
		s, pending, err := r.findOrLoadSpan(q.RemoteLog, read)
		if err != nil {
			return err
		}
		if s == nil {
			select {
			case <-pending.Done():
				continue
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		r.mu.Lock()
		r.spanCache.pin(&s.entry, time.Time{})
		r.mu.Unlock()
		rest, err := storereader.BatchesFromOffset(*s.batches, read.From)
		for read.From = s.end; err == nil && len(rest) > 0; {
			var b batch.Batch
			if b, rest, err = batch.SplitFirst(rest); err == nil {
				err = f(b)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}
