package commitlog

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"slices"

	"github.com/karstlog/karst/protocol/batch"
)

// RangeChecksum is a checksum of a range of batches, for comparing replicas. It covers the batch
// headers, which contain the checksums of the records.
type RangeChecksum struct {
	From, To int64 // the range of offsets; To is exclusive
	CRC      uint32
	// Comparable indicates that the range has no gap and no rewritten batch. Otherwise replicas may
	// differ, because each compacts independently.
	Comparable bool
}

// checksumRangeBytes is about how many bytes of batches the scrubber puts into one checksum for comparing
// replicas.
const checksumRangeBytes = 8 << 20

func newRangeChecksum(from int64) RangeChecksum {
	return RangeChecksum{From: from, To: from, Comparable: true}
}

// add extends the checksum by the next batch. h need only hold its header.
func (s *RangeChecksum) add(h batch.Batch) {
	s.CRC = crc32.Update(s.CRC, castagnoli, h[:batch.HeaderSize])
	s.Comparable = s.Comparable && h.BaseOffset() == s.To && !RewrittenByCompaction(h)
	s.To = h.NextOffset()
}

// RewrittenByCompaction reports whether compaction has changed a batch. h need only hold its header.
func RewrittenByCompaction(h batch.Batch) bool {
	_, horizon := h.DeleteHorizon()
	return horizon || h.RecordCount() != h.LastOffsetDelta()+1
}

// FirstBatchHeader returns the header of the first local batch that has offsets in [from, to), or
// nil.
func (l *Log) FirstBatchHeader(from, to int64) (h batch.Batch, err error) {
	for err = l.Load(); err == nil; err = l.health.check() {
		segs := l.segments.all()
		err = walk(segs, max(from, segs[0].base), to, func(b *visitedBatch) error {
			h = slices.Clone(b.header[:batch.HeaderSize])
			return io.EOF // ends the walk
		})
		if h != nil {
			return h, nil
		}
		if !errors.Is(err, errRetired) {
			break
		}
	}
	return nil, err
}

// Checksum returns the checksum of the batches in [from, to). It reads only headers.
//
// Errors: *OffsetRangeError if part of the range is outside the log, those of Read, and the error
// of ctx.
func (l *Log) Checksum(ctx context.Context, from, to int64) (RangeChecksum, error) {
	if err := l.Load(); err != nil {
		return RangeChecksum{}, err
	}
	for {
		sum, err := l.reader.checksumOnce(ctx, from, to)
		if errors.Is(err, errRetired) && l.health.check() == nil {
			continue // a segment was replaced: retry
		}
		return sum, err
	}
}

func (r *reader) checksumOnce(ctx context.Context, from, to int64) (RangeChecksum, error) {
	segs, end := r.segments.all(), r.end.Load()
	if start := r.start.Load(); from < start || from >= to || to > end {
		return RangeChecksum{}, &OffsetRangeError{Offset: from, Start: start, End: end}
	}
	if err := r.checkLocal(segs, from); err != nil {
		return RangeChecksum{}, err
	}
	sum := newRangeChecksum(from)
	for i := segmentOf(segs, from); i < len(segs) && sum.To < to; i++ {
		limit, err := r.readLimitPos(segs, i, to, end)
		if err != nil {
			return sum, err
		}
		if err := segs[i].addToChecksum(ctx, &sum, limit); err != nil {
			return sum, err
		}
	}
	return sum, nil
}

// addToChecksum adds a segment's batches to the checksum, from the batch that holds offset sum.To up to file
// position limit.
func (s *segment) addToChecksum(ctx context.Context, sum *RangeChecksum, limit int64) error {
	b, ok, err := s.find(sum.To, limit)
	if err != nil || !ok {
		return err
	}
	f, err := s.file.acquire()
	if err != nil {
		return err
	}
	defer s.file.release()
	sc := newScan(s.dir.queue.BackgroundFile(f), s.path, b.pos, limit, s.base, recoverChunk)
	defer sc.close()
	sc.sparse = true
	for {
		h, err := sc.header()
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return err
		}
		sum.add(h)
		sc.skip(h)
	}
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)
