package commitlog

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// reportPossibleLoss marks the log as possibly incomplete. The caller may remove the evidence of
// the loss only if the result is nil.
func (r *recovery) reportPossibleLoss(format string, args ...any) error {
	r.o.Logger.Warn("log may be incomplete", "reason", fmt.Sprintf(format, args...))
	return r.dir.log.UpdateIncompleteMark(incomplete.Mark{Causes: incomplete.CauseSuspectedLoss}.Merge)
}

// mayHaveGaps reports whether compaction may have left offset gaps that no file records, as Kafka's
// compaction does.
func (r *recovery) mayHaveGaps() bool {
	return !r.o.GapsTracked && (r.o.Config.Compact || r.o.Cleaned > 0 || r.compacted)
}

// checkEmpty decides whether a directory without segments may get a new log.
func (r *recovery) checkEmpty() error {
	start := max(0, r.o.LogStart)
	if bad := r.checkEnd(start, tail{next: start}); bad != nil {
		return bad
	}
	if r.hasEpochFile || len(r.orphans) > 0 {
		return r.reportPossibleLoss("%s has no segment", r.o.Dir)
	}
	return nil
}

// checkClosedSegments checks that the log begins where it should, and that none of its first n
// segments has an unexplained gap after it.
func (r *recovery) checkClosedSegments(n int) error {
	if bad := r.checkStart(); bad != nil {
		return bad
	}
	if bad, err := r.checkArchivedProducers(); bad != nil {
		return bad
	} else if err != nil {
		return err
	}
	if e := r.o.AtShutdown; e != nil && e.Size == r.Size && r.o.GapsTracked {
		return nil
	}
	for i, s := range r.segs[:n] {
		if err := r.checkClosedSegment(s, r.segs[i+1].base); err != nil {
			return err
		}
	}
	return nil
}

func (r *recovery) checkClosedSegment(s *segment, next int64) error {
	if orphan, ok := r.orphanIndexIn(s.base, next); ok && r.o.GapsTracked {
		return r.errMissingOffsets(orphan, next)
	} else if !ok && (r.mayHaveGaps() || next <= max(r.gaps.compacted.get(), r.requiredStart())) {
		r.lastSegmentGap = next
		return nil
	}
	t, err := s.findEnd(next)
	if err != nil && (r.o.GapsTracked || !files.IsCorrupt(err)) {
		return err
	}
	if bad := r.checkBoundary(s.base, t, next, !r.o.GapsTracked); bad != nil {
		return bad
	}
	if t.next == next {
		return nil
	}
	// Accept the gap: the topic may once have been compacted by a program that does not record its
	// offset gaps, such as Kafka.
	r.lastSegmentGap = next
	if r.o.CleanShutdown || r.mayHaveGaps() {
		return nil
	}
	return r.reportPossibleLoss("%s ends at offset %d, and the next segment begins at %d", s.path, t.next, next)
}

// checkRecovered checks the log end that recovery has found. A certain loss of records is an error;
// a suspected loss is passed to reportPossibleLoss.
func (r *recovery) checkRecovered() error {
	last, end := r.segs[len(r.segs)-1], r.tail.next
	if bad := r.checkEnd(last.base, r.tail); bad != nil {
		return bad
	}
	if want, record := r.recordedEnd(); end < want {
		return r.reportPossibleLoss("%s ends at offset %d, below its %s %d", last.path, end, record, want)
	}
	if orphan, ok := r.orphanIndexIn(r.requiredStart(), noLimit); ok {
		return r.reportPossibleLoss("%s is missing, but its index exists", r.path(orphan))
	}
	// A producer snapshot at the log end and above the recovery point suggests that the log was
	// rolled there and the new segment is missing. That is not conclusive: a kill during a
	// shutdown, or just after a move or a large sync, leaves such a snapshot too.
	if n := len(r.snapshots); n > 0 && r.o.SameBoot {
		if at := r.snapshots[n-1]; at > end || at == end && at > max(last.base, r.o.RecoveryPoint) {
			return r.reportPossibleLoss("%s ends at offset %d, but a producer state snapshot at offset %d suggests "+
				"that a later segment is missing", last.path, end, at)
		}
	}
	return nil
}

// markKnownGaps removes stale files and records the log's current offset gaps as intentional. From
// then on any other gap is corruption.
func (r *recovery) markKnownGaps() error {
	fsys, dir := r.o.FS, r.o.Dir
	first, last := r.segs[0].base, r.segs[len(r.segs)-1].base
	var err error
	if r.suspectEpoch {
		err = fsys.Remove(filepath.Join(dir, suspectEpochFile))
	}
	// A later segment with the same base offset must not inherit this index.
	for _, base := range r.orphanTxnIndexes {
		err = errors.Join(err, fsys.Remove(files.SegmentPath(dir, base, files.SuffixTxnIndex)), fsys.SyncDir(dir))
	}
	for _, base := range r.orphans {
		if base != first { // recovery has just created a new segment at the first base offset
			err = errors.Join(err, removeFiles(fsys, dir, base), fsys.SyncDir(dir))
		}
	}
	if !r.o.GapsTracked {
		if r.mayHaveGaps() {
			r.lastJump = r.tail.next
		}
		err = errors.Join(err, r.gaps.compacted.raise(fsys, dir, r.lastSegmentGap), r.gaps.skipped.raise(fsys, dir, r.lastJump))
	}
	err = errors.Join(err, r.gaps.deleted.raise(fsys, dir, r.lowestStart(first)))
	return errors.Join(err, r.gaps.lowerTo(fsys, dir, first, last, r.tail.next))
}
