package commitlog

import (
	"fmt"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

// CopyEpochError refuses a copied batch whose leader epoch is not below the partition's.
type CopyEpochError struct{ Copied, Own int32 }

func (e *CopyEpochError) Error() string {
	return fmt.Sprintf("the leader epoch %d must first be raised above the copied epoch %d", e.Own, e.Copied)
}

// AppendCopied is AppendAsFollower for a leader that copies from another cluster, in its own leader
// epoch. It also returns the number of records and of bytes in p's whole batches.
//
// The copied epochs must be below the leader's own, because a batch with that epoch would look as
// if this leader had written it. A batch without an epoch is stamped, in p, with the epoch of the
// batch before it, or 0. Otherwise followers would truncate to their high watermark at each
// election, and lose committed records.
//
// Errors: *CopyEpochError, before anything is written; those of AppendAsFollower.
func (l *Log) AppendCopied(epoch int32, p []byte) (records, bytes int, err error) {
	if err := l.readyToWrite(); err != nil {
		return 0, 0, err
	}
	last, end := max(l.LastEpoch(), 0), l.End()
	for b, rest, err := batch.Next(p); err == nil; b, rest, err = batch.Next(rest) {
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
		return 0, 0, &CopyEpochError{Copied: last, Own: epoch}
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
	_, err = l.AppendAsFollower(epoch, p)
	return records, bytes, err
}

// Rewind carries out a metadata.Rewind: it truncates the log at r.To, at most once for each
// r.Epoch. It empties the log instead if the log has also missed the previous rewind, or if
// compaction has dropped records in favour of records above r.To. The caller must have passed
// current to SetEpoch.
//
// It returns where the log ended before, or -1 if it has dropped nothing.
func (l *Log) Rewind(current int32, r Rewind) (before int64, err error) {
	mark := &l.gaps.rewound
	if mark.get() >= int64(r.Epoch) || l.LastEpoch() >= r.Epoch { // already rewound, or the log has newer records
		return -1, nil
	}
	if _, err := l.fs().Stat(mark.path(l.path(), int64(r.Epoch))); err == nil {
		return -1, nil // a file name shows that the rewind is done, so the log stays unloaded
	}
	if err := l.readyToWrite(); err != nil || mark.get() >= int64(r.Epoch) {
		return -1, err
	}
	before = l.End()
	switch missed := mark.get() < int64(r.Previous); {
	case before == 0:
	case r.To == 0 || missed || l.config.Load().Compact && r.To < l.removals.Compacted():
		err = l.TruncateFully(current, 0)
	default:
		err = l.TruncateTo(current, r.To)
	}
	if err != nil {
		return -1, err
	}
	if l.End() == before {
		before = -1
	}
	defer l.health.reportOffline()
	l.writer.mu.Lock() // so that a move cannot switch directories meanwhile
	defer l.writer.mu.Unlock()
	return before, l.health.writeFailed(mark.raise(l.fs(), l.path(), int64(r.Epoch)))
}

// Rewind asks to truncate a log once. It has the fields of metadata.Rewind.
type Rewind struct {
	Epoch, Previous int32
	To              int64
}

// LastAppend returns the modification time of the last segment that has a batch; zero if there is
// none or the log cannot be read.
func (l *Log) LastAppend() time.Time {
	if l.Load() != nil {
		return time.Time{}
	}
	segs := l.segments.all()
	for i := len(segs) - 1; i >= 0; i-- {
		if segs[i].size.Load() == 0 {
			continue
		}
		if ms, err := segs[i].modified(); err == nil {
			return time.UnixMilli(ms)
		}
	}
	return time.Time{}
}
