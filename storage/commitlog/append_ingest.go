package commitlog

import (
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

// IngestEpochError rejects an ingested batch whose leader epoch is not below the partition's own.
type IngestEpochError struct{ Ingested, Own int32 }

func (e *IngestEpochError) Error() string {
	return fmt.Sprintf("cannot mirror records yet: the mirror partition's leader epoch (%d) must be higher than the "+
		"source's (%d)", e.Own, e.Ingested)
}

// AppendIngested is AppendAsFollower for a leader that ingests batches from another cluster; epoch
// is this leader's own epoch. It returns the number of records and of bytes in p's whole batches.
//
// The epochs of the ingested batches must be below the leader's own, because a batch with that
// epoch would look as if this leader had written it. A batch without an epoch is modified in p to
// have the epoch of the batch before it, or 0. Otherwise followers would truncate to their high
// watermark at each election, and lose committed records.
//
// Errors: *IngestEpochError, before anything is written; those of AppendAsFollower.
func (l *Log) AppendIngested(epoch int32, p []byte) (records, bytes int, err error) {
	if err := l.readyToWrite(); err != nil {
		return 0, 0, err
	}
	last, end := max(l.LastEpoch(), 0), l.End()
	for b, rest, err := batch.SplitFirst(p); err == nil; b, rest, err = batch.SplitFirst(rest) {
		// AppendAsFollower might restart an empty log here, which a leader must not do.
		if b.BaseOffset() < end {
			return 0, 0, &ContinuityError{End: end, Got: b.BaseOffset()}
		}
		if b.LeaderEpoch() < 0 {
			b.SetLeaderEpoch(last)
		}
		last = max(last, b.LeaderEpoch())
		records, bytes = records+int(b.RecordCount()), bytes+len(b)
	}
	if last >= epoch {
		return 0, 0, &IngestEpochError{Ingested: last, Own: epoch}
	}
	l.writer.mu.Lock()
	// On a leader, the offset below which tombstones were removed must not exceed the log end; see
	// checkAppendLocked.
	err = l.health.writeFailed(l.removals.lowerTo(l.End()))
	l.writer.mu.Unlock()
	if err != nil {
		l.health.reportOffline()
		return 0, 0, err
	}
	_, err = l.appendBatches(forProducer, epoch, p)
	return records, bytes, err
}

// DropIngestedProducers drops the producers of an ingest that ended before the given leader epoch;
// see producer.IngestEpochGap. Without this call, the first batch of that epoch drops them.
func (l *Log) DropIngestedProducers(epoch int32) error {
	if err := l.readyToWrite(); err != nil {
		return err
	}
	l.writer.mu.Lock()
	defer l.writer.mu.Unlock()
	l.writer.dropIngestedProducersLocked(epoch)
	if l.writer.mu.producers.DropPreRecoveryProducers() {
		l.writer.mu.snapshotAt = -1
	}
	return nil
}

func (w *writer) dropIngestedProducersLocked(epoch int32) {
	if w.mu.producers.DropIngestedProducers(epoch) {
		w.mu.snapshotAt = -1 // a snapshot at the log's end still has those producers
	}
}

// LastAppendTime returns the modification time of the last segment that has a batch; zero if there is
// none or the log cannot be read.
func (l *Log) LastAppendTime() time.Time {
	if l.Load() != nil {
		return time.Time{}
	}
	segs := l.segments.all()
	for _, seg := range slices.Backward(segs) {
		if seg.size.Load() == 0 {
			continue
		}
		if ms, err := seg.modified(); err == nil {
			return time.UnixMilli(ms)
		}
	}
	return time.Time{}
}
