package replica

import (
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// extendToRecords handles a read that has found only the empty batches which compaction leaves of a
// segment. It adds the batches of the next segments up to the first with records, and returns the
// offset after them, or -1 if it has changed nothing. librdkafka interprets a response without
// records as a batch that did not fit, and fails after about ten of them.
func (p *Partition) extendToRecords(q *ReadRequest, before int64, res *ReadResult) (end int64) {
	end = endOfEmptyBatches(res.Slice)
	if end < 0 {
		return -1
	}
	joined, err := res.Slice.Append(nil)
	if err != nil {
		return -1
	}
	for found := false; !found && end < before && len(joined) < q.MaxBytes; {
		b := p.batchFrom(end, before)
		if b == nil || !q.WholeFirst && len(joined)+len(b) > q.MaxBytes {
			break
		}
		joined, end, found = append(joined, b...), b.NextOffset(), b.RecordCount() > 0
	}
	res.Slice.Release()
	res.Slice = commitlog.MemorySlice(&joined, 0, len(joined))
	return end
}

// batchFrom returns the first batch from an offset on, or nil. It ignores errors, which the next
// fetch reports.
func (p *Partition) batchFrom(offset, before int64) batch.Batch {
	s, err := p.log.Read(commitlog.ReadOptions{From: offset, Before: before, MaxBytes: 1, WholeFirst: true})
	if err != nil {
		return nil
	}
	defer s.Release()
	bytes, err := s.Append(nil)
	if b, _, cut := batch.SplitFirst(bytes); err == nil && cut == nil {
		return b
	}
	return nil
}

// endOfEmptyBatches returns the offset after a slice that has only a few empty batches, or -1.
func endOfEmptyBatches(s commitlog.Slice) int64 {
	const few = 64
	if s.AvailableBytes() != commitlog.MaxAvailableBytes || s.Len() == 0 || s.Len()%batch.HeaderSize != 0 ||
		s.Len() > few*batch.HeaderSize {
		return -1
	}
	rest, err := s.Append(nil)
	for err == nil {
		var b batch.Batch
		if b, rest, err = batch.SplitFirst(rest); err != nil || b.RecordCount() > 0 {
			break
		}
		if len(rest) == 0 {
			return b.NextOffset()
		}
	}
	return -1
}
