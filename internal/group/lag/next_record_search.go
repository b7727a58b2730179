package lag

import (
	"errors"

	"github.com/karstlog/karst/protocol/batch"
)

// MaxNextRecordSearchBytes is how much of a log a search for one record should read. If that holds
// only aborted records, the rest counts as unread, and its age is Unknown.
const MaxNextRecordSearchBytes = 16 << 20

// NeedsNextRecordSearch reports whether the next record is still to be found.
func (p Position) NeedsNextRecordSearch() bool {
	return !p.Next.Found && p.UnreadCount() > 0 && p.Next.Offset < p.End
}

// ScanForNextRecord looks for the next record in the batches that a read from p.Next.Offset has
// returned, and reports whether the search advanced. The last batch may be truncated. aborted is
// called for each batch in order, except for a truncated marker.
func (p *Position) ScanForNextRecord(batches []byte, aborted func(batch.Batch) bool) bool {
	before := p.Next
	for p.NeedsNextRecordSearch() && len(batches) > 0 {
		b, rest, err := batch.SplitFirst(batches)
		switch {
		case batch.IsLegacy(batches):
			b, rest, err = batch.UpConvert(batches, p.Next.Offset)
		case errors.Is(err, batch.ErrTruncated) && len(batches) >= batch.HeaderSize && !batch.Batch(batches).Control():
			b, rest, err = batches, nil, nil // its header may be enough
		}
		if err != nil || b != nil && !p.Next.visit(b, aborted(b)) {
			break
		}
		batches = rest
	}
	return p.Next != before
}

// visit finds the next record in a batch, or moves past the batch. It returns false if it can do
// neither.
func (n *NextRecord) visit(b batch.Batch, aborted bool) bool {
	if aborted || b.Control() || b.RecordCount() == 0 || b.NextOffset() <= n.Offset {
		n.Offset = max(n.Offset, b.NextOffset())
		return true
	}
	if len(b) == b.Size() && n.visitRecords(b) {
		return true
	}
	if b.RecordCount() <= b.LastOffsetDelta() { // only the records show which ones compaction has kept
		return false
	}
	offset := max(n.Offset, b.BaseOffset())
	*n = NextRecord{offset, true, estimateTimestamp(b, offset), b.ProducerID()}
	return true
}

func (n *NextRecord) visitRecords(b batch.Batch) bool {
	r := batch.NewReader(MaxNextRecordSearchBytes)
	defer r.Close()
	for _ = r.Reset(b); r.Next(); { // Err repeats the error of Reset
		if record := r.Record(); record.Offset >= n.Offset {
			*n = NextRecord{record.Offset, true, record.Timestamp, b.ProducerID()}
			return true
		}
	}
	if r.Err() == nil {
		n.Offset = b.NextOffset()
	}
	return r.Err() == nil
}

// estimateTimestamp interpolates between the first and the newest timestamp in a batch's header,
// which saves a leader from reading a large batch for each group. A delete horizon takes the place
// of the first timestamp.
func estimateTimestamp(b batch.Batch, offset int64) int64 {
	first, last := b.BaseTimestamp(), b.MaxTimestamp()
	if _, horizon := b.DeleteHorizon(); horizon || b.LogAppendTime() {
		return last
	}
	if first < 0 || last <= first || offset == b.BaseOffset() {
		return first
	}
	return first + int64(float64(last-first)*float64(offset-b.BaseOffset())/float64(b.LastOffsetDelta()))
}
