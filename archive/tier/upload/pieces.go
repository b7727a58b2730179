package upload

import (
	"bytes"
	"context"
	"errors"
	"hash/crc32"
	"io"
	"math"
	"slices"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// A piece is never held in memory. One pass over the file verifies its batches and builds the
// index, and the store then reads the file again.

// pendingPiece is a piece that is verified and not yet uploaded. It holds its segment's file open.
type pendingPiece struct {
	archive.Piece
	batches commitlog.Slice
	sum     uint32 // of the batches
	index   []byte
}

// writePieces uploads what the plan asks for, and returns the offset that it has reached. It
// applies the batches to producers, unless that is nil.
func (j *job) writePieces(ctx context.Context, producers *producer.State) (int64, error) {
	at := j.plan.From
	for at < j.plan.End && (j.plan.Whole || len(j.pieces) < maxPieces) {
		if at >= j.plan.Due { // only full pieces
			spans, err := spansOf(j.log, at, j.plan.End)
			if err != nil || len(spans) == 0 || spans[0].Bytes < j.PieceBytes { // none: all are deleted
				return at, err
			}
		}
		d, err := j.preparePiece(ctx, at, j.plan.End, producers)
		if err != nil {
			return at, err
		}
		if d == nil { // compaction has left nothing
			return j.plan.End, nil
		}
		if err := j.put(ctx, d); err != nil {
			return at, err
		}
		j.pieces, at = append(j.pieces, d.Piece), d.End
	}
	return at, nil
}

// pendingPiece verifies the next piece below before. It returns nil if there is no batch.
func (j *job) preparePiece(ctx context.Context, from, before int64, producers *producer.State) (*pendingPiece, error) {
	if err := j.u.verifying.acquire(ctx); err != nil {
		return nil, err
	}
	defer j.u.verifying.release()
	reservation, err := j.u.o.Memory.Reading.Wait(ctx, j.part.Rules().MaxBytes)
	if err != nil {
		return nil, err
	}
	defer reservation.Release()

	d, w := &pendingPiece{}, archive.PieceBuilder{BlockBytes: j.u.o.Config.BlockBytes}
	now, table, end := j.u.o.Now().UnixMilli(), crc32.MakeTable(crc32.Castagnoli), from
	o := commitlog.ReadOptions{From: from, Before: before, MaxBytes: int(j.PieceBytes)}
	d.batches, err = j.log.Verify(o, func(b batch.Batch) error {
		d.sum, end = crc32.Update(d.sum, table, b), b.NextOffset()
		if producers != nil {
			producers.Replay(b, now)
		}
		return errors.Join(w.Add(b), ctx.Err())
	})
	if err != nil || d.batches.Len() == 0 {
		return nil, err
	}
	aborted, err := j.log.AbortedTxns(from, end)
	if err == nil && j.log.LocalStart() > from { // the segment may have left before they were read
		err = errSuperseded
	}
	if err != nil {
		d.batches.Release()
		return nil, err
	}
	aborted = slices.DeleteFunc(aborted, func(a files.AbortedTxn) bool { return a.Last >= end })
	d.Piece, d.index = w.Finish(j.id, j.newName(), aborted)
	d.UploadedMillis = now
	return d, nil
}

// put uploads and releases a draft.
func (j *job) put(ctx context.Context, d *pendingPiece) error {
	defer d.batches.Release()
	if err := j.u.rate.Wait(ctx, d.ObjectBytes()); err != nil {
		return err
	}
	body := objects.Body{Size: d.ObjectBytes(), Open: func() io.Reader {
		batches := &checkedReader{r: io.NewSectionReader(&d.batches, 0, d.Bytes), want: d.sum}
		return io.MultiReader(batches, bytes.NewReader(d.index))
	}}
	err := j.u.o.Store.Put(ctx, archive.PieceKey(j.id, d.Name), body)
	if err == nil {
		j.wrote = true
		j.u.metrics.pieces.Inc()
	}
	return err
}

// checkedReader fails at its end unless it has read what was verified. The local copy is deleted on the
// strength of these bytes.
type checkedReader struct {
	r         io.Reader
	sum, want uint32
}

func (s *checkedReader) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	s.sum = crc32.Update(s.sum, crc32.MakeTable(crc32.Castagnoli), p[:n])
	if err == io.EOF && s.sum != s.want {
		err = errors.New("the disk returned other bytes than a moment before")
	}
	return n, err
}

// merge uploads runs of small pieces again as one, and puts those into c.
func (j *job) merge(ctx context.Context, c *archive.Catalog) error {
	from := max(j.log.LocalStart(), j.log.Compactor().Reach())
	if len(c.Pieces) < archive.MergeCount || from >= c.End {
		return nil
	}
	segments, err := spansOf(j.log, from, c.End)
	if err != nil {
		return err
	}
	for range maxPieces {
		first, ok := c.Mergeable(segments, j.PieceBytes)
		if !ok {
			break
		}
		d, err := j.preparePiece(ctx, c.Pieces[first].Start, c.Pieces[first+archive.MergeCount-1].End, nil)
		if err != nil || d == nil { // retention or compaction came first; a merge is never needed
			break
		}
		if !c.Merge(first, d.Piece) {
			d.batches.Release()
			break
		}
		if err := j.put(ctx, d); err != nil {
			return err
		}
		j.u.metrics.merges.Inc()
	}
	return nil
}

// continueProducers returns the state to which the new batches are applied. It is nil if they do
// not continue one: the marker of a transaction that is open in it may be compacted away, or lost.
func (j *job) continueProducers(previous *archive.Catalog) *producer.State {
	if j.plan.Anew || j.GaveUp || j.log.Compactor().Reach() > j.plan.From {
		return nil
	}
	ps, _, _ := producer.DecodeSnapshot(previous.Producers, math.MaxInt)
	return ps
}

// setProducers gives c the producers at its end. If ps is nil, the log replays them.
func (j *job) setProducers(c *archive.Catalog, ps *producer.State) (err error) {
	if ps == nil {
		if ps, err = j.log.ProducersAt(c.End); err != nil {
			return err
		}
	}
	known := j.log.Producers()
	if err := j.log.Err(); err != nil {
		return err
	}
	ps.KeepOnly(known)
	ps.Txns.Replicated(c.End)
	c.Producers, c.Stable = producer.EncodeSnapshot(ps), ps.Txns.FirstUndecided()
	if c.Stable < 0 {
		c.Stable = c.End
	}
	return nil
}
