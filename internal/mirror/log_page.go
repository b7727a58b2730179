package mirror

import (
	"errors"

	"github.com/karstlog/karst/protocol/batch"
)

// SourceLog reads a partition at the source's leader, for the checks that a gap requires.
type SourceLog interface {
	// Read reads at an offset, with the isolation level read_committed or read_uncommitted.
	Read(from int64, committed bool) (LogPage, error)
	// OpenTxns returns the open transactions, or none if the source does not report them.
	OpenTxns() []OpenTxn
}

// LogPage is the result of one read of the local log or the source's.
type LogPage struct {
	Start, HighWatermark int64
	// Records is empty if the offset is below Start. Its last batch may be incomplete.
	Records []byte
	Aborted batch.AbortFilter // knows the aborted transactions among Records, at read_committed
	// EmptyTo is set if the read has confirmed that the log has no batch from the read offset up to
	// EmptyTo.
	EmptyTo int64
}

// ErrNotReadableYet indicates that the required records cannot be read from a log yet. It is not a
// failure: they are still being copied, replicated or loaded, or their transaction is open.
var ErrNotReadableYet = errors.New("the records cannot be read yet")

// walk calls do for each batch of a page that was read at the offset from, and returns the offset
// of the next read.
func (p *LogPage) walk(from int64, do func(batch.Batch) error) (next int64, err error) {
	next = max(from, p.Start, p.EmptyTo)
	for rest := p.Records; ; {
		var b batch.Batch
		b, rest, _, err = nextBatch(rest, from)
		switch {
		case errors.Is(err, batch.ErrTruncated) && next == from:
			return from, ErrNotReadableYet
		case errors.Is(err, batch.ErrTruncated):
			return next, nil
		case err != nil:
			return from, err
		case b == nil || b.NextOffset() <= from:
			continue
		}
		if err := do(b); err != nil {
			return from, err
		}
		next = max(next, b.NextOffset())
	}
}

// walkKeys is walk for the committed records that have a key. The content of a large value is left
// out.
func (p *LogPage) walkKeys(from int64, do func(*batch.Record) error) (next int64, err error) {
	records := batch.NewReader(0)
	defer records.Close()
	return p.walk(from, func(b batch.Batch) error {
		if p.Aborted.Aborted(b) || b.Control() {
			return nil
		}
		if err := records.Reset(b); err != nil {
			return err
		}
		for records.NextWithSizeLimit(batch.MaxUnchunkedRecordBytes) {
			if r := records.Record(); r.Offset >= from && r.Key != nil {
				if err := do(r); err != nil {
					return err
				}
			}
		}
		return records.Err()
	})
}
