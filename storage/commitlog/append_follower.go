package commitlog

import (
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// AppendAsFollower appends batches that the leader of the given epoch has sent, and keeps their
// offsets and epochs. They must continue the log; gaps from compaction are accepted. An incomplete
// last batch is ignored. Batches appended before an error remain in the log, and end is always the
// log end offset.
//
// Errors: *batch.CorruptError for a corrupt batch; *ContinuityError for a late or repeated
// response; *StaleEpochError if a batch's epoch is below the log's last or above epoch, or SetEpoch
// has announced a newer one; disk errors as in Append.
func (l *Log) AppendAsFollower(epoch int32, p []byte) (end int64, err error) {
	return l.appendBatches(forFollower, epoch, p)
}

// AppendAsInSyncFollower is AppendAsFollower for a follower that the high watermark waits for. A
// transaction marker can be replicated only after the records before it, so while a transaction has
// yet to complete, these records may use more of the disk reserve.
func (l *Log) AppendAsInSyncFollower(epoch int32, p []byte) (end int64, err error) {
	if l.dir().space.Full() && (l.txns.Load().FirstUnstableOffset() >= 0 || hasControlBatch(p)) {
		return l.appendBatches(forOpenTxn, epoch, p)
	}
	return l.AppendAsFollower(epoch, p)
}

func hasControlBatch(p []byte) bool {
	for b, rest, err := batch.SplitFirst(p); err == nil; b, rest, err = batch.SplitFirst(rest) {
		if b.Control() {
			return true
		}
	}
	return false
}

func (l *Log) appendBatches(why writePurpose, epoch int32, p []byte) (end int64, err error) {
	if err := l.readyToWrite(); err != nil {
		return l.end.Load(), err
	}
	if base, inside := l.writer.startsInside(p); inside {
		if err := l.restartAt(epoch, base, l.truncator.truncateAllLocked); err != nil {
			return l.end.Load(), err
		}
	}
	now := l.o.Wall()
	l.writer.mu.Lock()
	l.writer.startEpochLocked()
	batches, err := l.writer.splitBatchesLocked(epoch, p)
	if newest := l.epochs.Load().current.Epoch; err == nil && epoch < newest {
		err = &StaleEpochError{Epoch: epoch, Newest: newest}
	}
	if jump := lastGapEnd(l.end.Load(), batches); err == nil && jump > 0 {
		if err = l.removals.raise(0); err == nil {
			err = l.gaps.skipped.raise(l.fs(), l.path(), jump)
		}
		err = l.health.writeFailed(err)
	}
	for err == nil && len(batches) > 0 {
		var n int
		n, err = l.writer.writeBatchesLocked(why, p, batches, now)
		for _, b := range batches[:n] {
			p = p[len(b):]
		}
		batches = batches[n:]
	}
	l.writer.mu.Unlock()
	a, err := l.afterAppend(AppendResult{}, err)
	if err == nil {
		a.End = l.end.Load()
	}
	return a.End, err
}

// lastGapEnd returns the base offset of the last of the batches that follows a gap in the offsets,
// or 0 if there is no gap. end is the end offset of the log to which the batches are appended.
func lastGapEnd(end int64, batches []batch.Batch) (base int64) {
	for _, b := range batches {
		if b.BaseOffset() > end {
			base = b.BaseOffset()
		}
		end = b.NextOffset()
	}
	return base
}

// startsInside reports whether an empty log starts inside the first batch of p, and returns that
// batch's base offset. After DeleteRecords the leader's log may start inside a batch, but the
// leader sends the whole batch. The follower restarts its log at that batch, and its caller must
// raise the log start offset again; see LogStartState.FollowLeader.
func (w *writer) startsInside(p []byte) (base int64, inside bool) {
	start := w.start.Load()
	if start != w.end.Load() {
		return 0, false
	}
	b, _, err := batch.SplitFirst(p)
	if err != nil || b.Check() != nil {
		return 0, false
	}
	return b.BaseOffset(), b.BaseOffset() >= 0 && b.BaseOffset() < start && b.LastOffset() >= start
}

// splitBatchesLocked splits p into batches and validates all of them before the first is written.
// The parameter follows is the leader epoch that this follower knows. Batches of a newer epoch are
// rejected, because the leader's log may have changed since the follower checked it for divergence.
func (w *writer) splitBatchesLocked(follows int32, p []byte) ([]batch.Batch, error) {
	if err := w.health.check(); err != nil {
		return nil, err
	}
	var all []batch.Batch
	next, epoch := w.end.Load(), w.epochs.Load().last
	for {
		b, rest, err := batch.SplitFirst(p)
		if err == batch.ErrTruncated {
			return all, nil
		}
		if err == nil {
			err = b.Check()
		}
		if err != nil {
			return nil, err
		}
		if b.BaseOffset() < next || b.LastOffsetDelta() < 0 || b.NextOffset() < 0 {
			return nil, &ContinuityError{End: next, Got: b.BaseOffset()}
		}
		if e := b.LeaderEpoch(); e >= 0 && e < epoch {
			return nil, &StaleEpochError{Epoch: e, Newest: epoch}
		} else if e > follows {
			return nil, &StaleEpochError{Epoch: follows, Newest: e}
		}
		next, epoch, p = b.NextOffset(), max(epoch, b.LeaderEpoch()), rest
		all = append(all, b)
	}
}

// writeBatchesLocked writes the first batches with one system call, as many as fit into the active
// segment, and returns their number. A control batch is written alone. p holds the same batches as
// bytes.
func (w *writer) writeBatchesLocked(why writePurpose, p []byte, batches []batch.Batch, now time.Time) (n int, err error) {
	if err := w.makeRoomLocked(why, batches[0], batches[0].BaseOffset(), now); err != nil {
		return 0, err
	}
	s, size := w.segments.active(), 0
	for n < len(batches) {
		b := batches[n]
		if n > 0 && (b.Control() || batches[n-1].Control() || !w.fits(s, size, b, b.LastOffset(), now)) {
			break
		}
		size += len(b)
		n++
	}
	if m, ok := producer.ParseMarker(batches[0]); ok {
		err = w.writeMarkerLocked(p[:size], m, now)
	} else {
		err = w.writeLocked(p[:size], now)
	}
	if err != nil {
		return 0, err
	}
	// If the current leader epoch has no records yet, move its start offset past these batches of
	// older epochs. That must happen before they become readable, because followers then ask an
	// ingesting leader where the older epochs end.
	if e, last := w.epochs.Load(), batches[n-1]; e.current.Epoch > max(e.last, last.LeaderEpoch()) {
		lead := files.EpochStart{Epoch: e.current.Epoch, Start: last.NextOffset()}
		w.epochs.Store(&epochList{starts: e.starts, current: lead, last: e.last})
	}
	for _, b := range batches[:n] {
		if !b.Control() {
			w.mu.producers.ApplyBatch(b, now.UnixMilli())
		}
		w.publishLocked(b)
	}
	return n, nil
}
