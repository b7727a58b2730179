package storage

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/karstlog/karst/internal/mutant"
)

// opened is a log while it is being opened: nobody else sees it yet.
type opened struct {
	completeness
	segs      []*segment
	snapshots []int64
	tail      tail // of the last segment
	producers *producers
	epochs    []EpochStart

	snapshotAt int64 // offset of the snapshot that was used
	epochsNew  bool  // the epoch file has to be written
	unsynced   bool  // the files hold bytes that may not be on disk
	renamed    bool  // the directory's names may not be on disk
	fromPoint  int64 // from here on the log was read batch by batch

	// Gaps that were accepted in a log that is not tracked yet. They become its marks.
	lastSeamGap, lastJump int64
	thinned               bool // a batch was seen that compaction has shrunk or left behind a gap
}

// doubt reports that the log may have lost records. The caller destroys the evidence only after it has returned nil.
func (o *opened) doubt(format string, args ...any) error {
	reason := fmt.Sprintf(format, args...)
	o.o.Logger.Warn("log may be incomplete", "reason", reason)
	if o.o.OnDoubt == nil || mutant.On(34) {
		return nil
	}
	return o.o.OnDoubt(reason)
}

// excused reports whether compaction may have left gaps without marks.
func (o *opened) excused() bool {
	return !o.o.Tracked && (o.o.Config.Compact || o.o.Cleaned > 0 || o.thinned)
}

// checkEmpty decides whether a directory without segments may get a new log.
func (o *opened) checkEmpty() error {
	start := max(0, o.o.LogStart)
	if bad := o.checkEnd(start, tail{next: start}); bad != nil {
		return bad
	}
	if o.used || len(o.orphans) > 0 {
		return o.doubt("%s has no segment", o.o.Dir)
	}
	return nil
}

// checkClosed checks that the log begins where it should, and that its first n segments each touch the next one.
func (o *opened) checkClosed(n int) error {
	if bad := o.checkStart(); bad != nil {
		return bad
	}
	if e := o.o.CleanEnd; e != nil && e.Size == o.size && o.o.Tracked {
		return nil
	}
	for i, s := range o.segs[:n] {
		if err := o.checkClosedSegment(s, o.segs[i+1].base); err != nil {
			return err
		}
	}
	return nil
}

func (o *opened) checkClosedSegment(s *segment, next int64) error {
	if orphan, ok := o.orphanIn(s.base, next); ok && o.o.Tracked {
		return o.missing(orphan, next)
	} else if !ok && (o.excused() || next <= max(o.gaps.compacted.get(), o.leastStart())) {
		o.lastSeamGap = next
		return nil
	}
	t, err := segmentEnd(s, next)
	if err != nil && (o.o.Tracked || !isCorrupt(err)) {
		return err
	}
	if bad := o.checkSeam(s.base, t, next, !o.o.Tracked); bad != nil {
		return bad
	}
	if t.next == next {
		return nil
	}
	// The topic may once have been compacted, and nothing records that.
	if o.lastSeamGap = next; o.o.Clean || o.excused() {
		return nil
	}
	return o.doubt("%s ends at offset %d, and the next segment begins at %d", s.path, t.next, next)
}

// checkRecovered checks the end that recovery found, and reports signs of loss that are no proof of it.
func (o *opened) checkRecovered() error {
	last, end := o.segs[len(o.segs)-1], o.tail.next
	if bad := o.checkEnd(last.base, o.tail); bad != nil {
		return bad
	}
	if want, record := o.recordedEnd(); end < want {
		return o.doubt("%s ends at offset %d, below its %s %d", last.path, end, record, want)
	}
	if orphan, ok := o.orphanIn(o.leastStart(), noLimit); ok {
		return o.doubt("%s is missing, though its index is there", o.path(orphan))
	}
	// A snapshot at the end and above the recovery point suggests a roll whose segment is gone. It is no proof: a kill
	// shortly after a stop began, a move or a large sync leaves one too.
	if n := len(o.snapshots); n > 0 && o.o.SameBoot {
		if at := o.snapshots[n-1]; at > end || at == end && at > max(last.base, o.o.RecoveryPoint) {
			return o.doubt("%s ends at offset %d, and no segment follows the snapshot at %d", last.path, end, at)
		}
	}
	return nil
}

// track removes stale files and marks the gaps that the log has now. From then on any other gap is damage.
func (o *opened) track() error {
	fsys, dir := o.o.FS, o.o.Dir
	first, last := o.segs[0].base, o.segs[len(o.segs)-1].base
	var err error
	if o.disputed {
		err = fsys.Remove(filepath.Join(dir, disputedFile))
	}
	for _, base := range o.orphans {
		if base != first { // else the segment was made just now
			err = errors.Join(err, removeFiles(fsys, dir, base), fsys.SyncDir(dir))
		}
	}
	if !o.o.Tracked {
		if o.excused() {
			o.lastJump = o.tail.next
		}
		err = errors.Join(err, o.gaps.compacted.raise(fsys, dir, o.lastSeamGap), o.gaps.skipped.raise(fsys, dir, o.lastJump))
	}
	return errors.Join(err, o.gaps.deleted.raise(fsys, dir, first), o.gaps.lowerTo(fsys, dir, first, last))
}
