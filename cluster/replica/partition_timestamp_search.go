package replica

import (
	"context"
	"math"

	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// A search by timestamp looks in the archive first and then in the local log. It starts over if
// local retention has deleted segments meanwhile, because their records were in neither search.

// searchWorkBytes is the amount of work that a search declares when it queues for memory, so that
// it is ranked like a small batch.
const searchWorkBytes = 64 << 10

// OffsetForTime returns the first record whose timestamp is at least ts, in milliseconds. It
// considers only offsets lower than the parameter before. The result found is false if there is no
// such record. It may wait for the object store. budget may be nil.
func (p *Partition) OffsetForTime(ctx context.Context, ts, before int64, budget *memory.Budget,
) (at commitlog.TimestampOffset, found bool, err error) {
	for {
		q := p.remoteRange(before)
		if q.Start < q.LocalStart {
			if p.env.remote == nil {
				return at, false, &RemoteError{errNoStore}
			}
			if at, found, err = p.env.remote.OffsetForTime(ctx, q, ts); err != nil {
				return at, false, &RemoteError{err}
			}
		}
		if found {
			return at, true, nil
		}
		at, found, err = p.searchLog(ctx, budget, func() (commitlog.TimestampOffset, bool, error) {
			return p.log.OffsetForTime(ts, before)
		})
		if err != nil || p.log.LocalStart() == q.LocalStart {
			return at, found, err
		}
		found = false
	}
}

// MaxTimestamp returns the first record that has the largest timestamp; false when the log is
// empty. It may wait for the store. budget may be nil.
func (p *Partition) MaxTimestamp(ctx context.Context, budget *memory.Budget) (commitlog.TimestampOffset, bool, error) {
	at, found, err := p.searchLog(ctx, budget, p.log.MaxTimestamp)
	q := p.remoteRange(math.MaxInt64) // read last, to cover segments that were deleted meanwhile
	if err != nil || q.Start >= q.LocalStart {
		return at, found, err
	}
	if p.env.remote == nil {
		return at, false, &RemoteError{errNoStore}
	}
	largest := int64(-1)
	if found {
		largest = at.Timestamp
	}
	if largest, err = p.env.remote.MaxTimestamp(ctx, q, largest); err != nil {
		return at, false, &RemoteError{err}
	}
	if largest < 0 {
		return at, false, nil
	}
	return p.OffsetForTime(ctx, largest, math.MaxInt64, budget)
}

// QueueSearch runs a search on another goroutine, for a caller that must not wait for the store.
func (p *Partition) QueueSearch(search func()) error {
	if p.env.remote == nil {
		search() // nothing to wait for
	} else if !p.env.remote.Queue(search) {
		return &RemoteError{errTooManySearches}
	}
	return nil
}

func (p *Partition) remoteRange(before int64) RemoteRange {
	localStart := p.log.LocalStart() // read before Start, so that without an archive it is never larger
	return RemoteRange{RemoteLog: p.remoteLog(), Start: p.log.Start(), LocalStart: localStart, Before: before}
}

// searchLog runs a search of the local log, after reserving the memory to decompress one batch.
func (p *Partition) searchLog(ctx context.Context, budget *memory.Budget,
	search func() (commitlog.TimestampOffset, bool, error),
) (commitlog.TimestampOffset, bool, error) {
	if budget != nil {
		need := batch.MaxStoredDecodeMemory + min(p.BatchRules().MaxBytes, budget.RecordBytes)
		claim, err := budget.Reading.ReserveWeighted(ctx, need, searchWorkBytes)
		if err != nil {
			return commitlog.TimestampOffset{}, false, err
		}
		defer claim.Release()
	}
	at, found, err := search()
	if err != nil {
		return at, false, p.handleReadError(err)
	}
	return at, found, nil
}
