package rest

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/protocol/batch"
)

// failedOnBadRecords reports whether a batch is certainly not written because of some of its records.
func (ch *chunk) failedOnBadRecords() bool {
	k, _ := errors.AsType[*kerr.Error](ch.err)
	return !ch.maybeWritten &&
		(k == kerr.MessageTooLarge || k == kerr.RecordListTooLarge || k == kerr.InvalidRecord || k == kerr.InvalidTimestamp)
}

// retryWithoutRejected takes the records that the broker has refused out of a partition's first batch, and
// queues the others again. A broker names only some of the bad records, or none, so the others go
// in two halves: no record is then sent more than a logarithmic number of times.
func (w *write) retryWithoutRejected(partition int32) error {
	ch := w.chunks[partition][0]
	var halves []*chunk
	if len(ch.records) > 1 {
		halves = []*chunk{w.newChunk(), w.newChunk()}
		reader := batch.NewReader(0)
		defer reader.Close()
		err := reader.Reset(ch.batch)
		for i := 0; err == nil && reader.Next(); i++ {
			if _, named := ch.recordErrors[int32(i)]; !named {
				err = w.put(halves[2*i/len(ch.records)], ch.records[i], *reader.Record())
			}
		}
		if err := errors.Join(err, reader.Err()); err != nil {
			return fault.Wrap("cannot retry the remaining records of a rejected batch", err)
		}
	}
	ch.batch, ch.records = nil, nil
	halves = slices.DeleteFunc(halves, func(half *chunk) bool { return len(half.records) == 0 })
	return w.advance(partition, halves...)
}

// failure returns the error that stands for the write's failed records, or nil, and whether any
// record is written. It is that of the first one; but among independent records a passing error
// comes first, so that a client which looks only at the status tries again.
func (w *write) failure() (e *apiError, anyWritten bool) {
	for _, s := range w.records {
		if s.chunk.err == nil {
			anyWritten = true
		} else if own := classify(s.chunk.err); e == nil || w.independent && own.temporary() && !e.temporary() {
			e = own
		}
	}
	return e, anyWritten
}
