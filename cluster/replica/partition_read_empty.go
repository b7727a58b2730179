package replica

import (
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
)

// skipEmptySegments moves a read past the segments of which compaction has left only empty batches,
// as long as something follows them. librdkafka takes a response without records for a batch that
// did not fit, and fails after about ten in a row.
func (p *Partition) skipEmptySegments(q *ReadRequest, before int64, res *ReadResult) {
	for {
		end := endOfEmptyBatches(res.Slice)
		if end <= q.From || end >= before || !p.Settings().Log.Compact {
			return
		}
		next := *q
		next.From = end
		s, available, err := p.readLogSlice(next, before)
		if err != nil || s.Len() == 0 { // the next fetch meets the error
			return
		}
		res.Slice.Release()
		q.From, res.Slice, res.Available = end, s, available
	}
}

// endOfEmptyBatches returns the offset after a slice that has only a few empty batches, or -1.
func endOfEmptyBatches(s commitlog.Slice) int64 {
	const few = 64
	if s.Available() != commitlog.Plenty || s.Len() == 0 || s.Len()%batch.HeaderSize != 0 ||
		s.Len() > few*batch.HeaderSize {
		return -1
	}
	rest, err := s.Append(nil)
	for err == nil {
		var b batch.Batch
		if b, rest, err = batch.Next(rest); err != nil || b.RecordCount() > 0 {
			break
		}
		if len(rest) == 0 {
			return b.NextOffset()
		}
	}
	return -1
}
