package replica

import (
	"context"
	"errors"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// WaitCommitted blocks until the high watermark has reached end in the given leader epoch.
func (p *Partition) WaitCommitted(ctx context.Context, epoch metadata.LeaderEpoch, end int64) error {
	done := make(commitSignal, 1)
	w := &CommitWait{End: end, Epoch: epoch, Done: done}
	p.AwaitCommit(w)
	select {
	case err := <-done:
		if errors.As(err, new(*NotEnoughReplicasAfterAppendError)) { // the high watermark has passed nevertheless
			return nil
		}
		return err
	case <-ctx.Done():
		p.CancelCommitWait(w)
		return ctx.Err()
	}
}

type commitSignal chan error

// Committed implements CommitListener.
func (c commitSignal) Committed(_ *CommitWait, err error) { c <- err }

// ScanCommitted verifies the committed batches that hold offsets in [from, end) and passes them to f, which must not keep them. It
// reads bufferBytes at a time and skips what retention has deleted. It waits for archived batches.
func (p *Partition) ScanCommitted(ctx context.Context, epoch metadata.LeaderEpoch, from, end int64, bufferBytes int,
	f func(batch.Batch) error,
) error {
	var buf []byte
	for from < end && ctx.Err() == nil {
		res, err := p.Read(ReadRequest{From: from, MaxBytes: bufferBytes, WholeFirst: true, CurrentEpoch: epoch, FetchedEpoch: -1})
		if outside, ok := errors.AsType[*commitlog.OffsetRangeError](err); ok && outside.Start > from {
			from = outside.Start
			continue
		}
		if err != nil {
			return err
		}
		if res.Pending != nil {
			select {
			case <-res.Pending.Done():
			case <-ctx.Done():
			}
			continue
		}
		buf, err = res.Slice.Append(buf[:0])
		res.Slice.Release()
		if err != nil {
			return err
		}
		next, err := scanBuffer(buf, from, end, f)
		if err != nil {
			return fmt.Errorf("batch at offset %d: %w", next, err)
		}
		if next <= from {
			break // compaction left nothing up to the end
		}
		from = next
	}
	return ctx.Err()
}

// scanBuffer passes the complete batches of buf to f, and returns the offset at which to continue.
func scanBuffer(buf []byte, next, end int64, f func(batch.Batch) error) (int64, error) {
	for {
		b, rest, err := batch.SplitFirst(buf)
		if errors.Is(err, batch.ErrTruncated) {
			return next, nil
		}
		if err == nil {
			err = b.Check()
		}
		if err != nil {
			return next, err
		}
		if b.BaseOffset() >= end {
			return end, nil
		}
		if err := f(b); err != nil {
			return next, err
		}
		next, buf = b.NextOffset(), rest
	}
}

// PeekBatches reads committed batches from a leader's local disk. Unlike a fetch, it is not counted
// as traffic and loads nothing from the object store.
func (p *Partition) PeekBatches(from int64, maxBytes int, wholeFirst bool) ([]byte, error) {
	if err := p.role.Load().checkLeader(); err != nil {
		return nil, err
	}
	s, err := p.log.Read(commitlog.ReadOptions{
		From: from, Before: p.log.HighWatermark(), MaxBytes: maxBytes, WholeFirst: wholeFirst,
	})
	if err != nil {
		return nil, err
	}
	defer s.Release()
	return s.Append(nil)
}

// PeekAbortedTxns lists the aborted transactions on this broker's disk that overlap [from, before).
func (p *Partition) PeekAbortedTxns(from, before int64) ([]files.AbortedTxn, error) {
	return p.log.AbortedTxns(from, before)
}

// PeekOffsetForTime returns the first offset below before on this broker's disk whose timestamp is at least
// ts. It finds none if the log cannot be read.
func (p *Partition) PeekOffsetForTime(ts, before int64) (offset int64, found bool) {
	at, found, err := p.log.OffsetForTime(ts, before)
	return at.Offset, found && err == nil
}
