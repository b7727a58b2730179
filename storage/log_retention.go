package storage

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// AdvanceStart makes to the first offset of the log (DeleteRecords): at most the high watermark. It never goes back, and
// what lies below is deleted, segment by segment, by Tend.
func (l *Log) AdvanceStart(to int64) error {
	if err := l.readyToWrite(); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if to < 0 || to > l.hw.Load() {
		return &OffsetRangeError{Offset: to, Start: l.start.Load(), End: l.hw.Load()}
	}
	l.raiseStartLocked(to)
	first := (*l.segments.Load())[0]
	if trimmed := l.home.Load().trimmed; trimmed != nil && to > first.base && to >= l.endOfSegment(first) {
		trimmed(l)
	}
	return nil
}

func (l *Log) raiseStartLocked(to int64) {
	if to <= l.start.Load() {
		return
	}
	l.start.Store(to)
	e := l.epochs.Load()
	if c := e.cutStart(to); c != e {
		l.epochs.Store(c)
		l.mu.epochsDirty = true
	}
}

// Tend does what time brings: it rolls an old active segment, deletes segments that are too old or too many or below the
// log start, syncs after flush.ms, forgets producers, unlinks files. It is the only periodic call.
//
// A segment is as old as its largest timestamp, but a timestamp ahead of the clock counts for no more than the time of
// the last write (KAFKA-6482). Nothing at or above the high watermark is deleted; the size bound never takes the active
// segment.
func (l *Log) Tend(now time.Time) error {
	if l.segments.Load() == nil && l.size.Load() == 0 {
		return l.check()
	}
	if err := l.ready(); err != nil {
		return err
	}
	defer l.report()
	err := l.retain(now)
	c := l.config.Load()
	l.mu.Lock()
	if err == nil && l.check() == nil {
		err = l.rollAgedLocked(now)
		l.mu.producers.expire(now, c.ProducerExpiry)
	}
	l.mu.Unlock()
	if at := l.OldestUnsynced(); err == nil && c.FlushInterval > 0 && !at.IsZero() && now.Sub(at) >= c.FlushInterval {
		err = l.Sync()
	}
	if err == nil {
		l.lookWhatHolds(now)
	}
	return errors.Join(err, l.unlinkDoomed(now))
}

// retain deletes what need not be kept.
func (l *Log) retain(now time.Time) error {
	l.syncing.Lock()
	defer l.syncing.Unlock()
	if len(l.leftover) > 0 {
		if err := l.deleteLeftover(now); err != nil {
			return err
		}
	}
	x, err := l.deletable(now)
	if err != nil || x.segments == 0 {
		return err
	}
	l.mu.Lock()
	if err = l.check(); err == nil && x.end == l.end.Load() { // the active segment goes too
		err = unlessFull(l.rollLocked(x.end, now))
	}
	segs := *l.segments.Load()
	l.mu.Unlock()
	n := min(x.segments, segmentOf(segs, x.end)) // not a segment that was appended to meanwhile
	if err != nil || n == 0 {
		return err
	}
	return l.deleteOldest(segs, n, x.reasons, now)
}

// deleteOldest deletes the first n segments. On a full disk one of their time indexes becomes the mark of the deletion,
// and a missing snapshot is written when their room is free.
func (l *Log) deleteOldest(segs []*segment, n int, reasons []string, now time.Time) error {
	base := segs[n].base
	snapshot, err := l.secureSnapshot(segs, base)
	if err != nil {
		return err
	}
	record := func() error {
		err := l.gaps.deleted.raise(l.fs(), l.dir(), base)
		if err == nil && snapshot != nil {
			err = writeAtomic(l.fs(), l.snapshotPath(base), snapshot)
		}
		return err
	}
	noRoom := record()
	if err := unlessFull(noRoom); err != nil {
		return err
	}
	l.mu.Lock()
	left := slices.Clone((*l.segments.Load())[n:]) // it may have grown
	l.raiseStartLocked(base)
	l.segments.Store(&left)
	l.mu.Unlock()
	for _, s := range segs[:n] {
		s.retireFully()
		if noRoom != nil { // if this fails too, record reports it below
			_ = l.gaps.deleted.raiseWith(l.fs(), s.stem+suffixTime, base)
		}
	}
	if err := l.deleteSegments(segs[:n], reasons, now); err != nil || noRoom == nil {
		return err
	}
	return errors.Join(l.unlinkDoomed(time.Time{}), record())
}

// secureSnapshot syncs the producer snapshot at base before the batches that it came from go: only time makes a log forget
// a producer. If that file is missing or damaged, it returns the content for the caller to write.
func (l *Log) secureSnapshot(segs []*segment, base int64) ([]byte, error) {
	path := l.snapshotPath(base)
	p, err := readWhole(l.fs(), path)
	if err != nil {
		return nil, err
	}
	if _, _, ok := decodeSnapshot(p, defaultMaxProducers); ok {
		return nil, errors.Join(syncFile(l.fs(), path), l.fs().SyncDir(l.dir()))
	}
	names, err := l.names()
	if err != nil {
		return nil, err
	}
	ps, _, err := l.replay(segs, snapshotsIn(names), base, base, nil)
	if err != nil {
		return nil, err
	}
	return encodeSnapshot(ps), nil
}

// expired describes the segments at the front of a log that may be deleted.
type expired struct {
	segments int
	end      int64 // offset behind them
	reasons  []string
}

func (l *Log) deletable(now time.Time) (x expired, err error) {
	logEnd := l.end.Load() // first: it must not include records that are not looked at
	segs, c := *l.segments.Load(), l.config.Load()
	excess := int64(-1)
	if c.Delete && c.RetentionBytes >= 0 {
		excess = l.size.Load() - c.RetentionBytes
	}
	for i, s := range segs {
		last, end := i+1 == len(segs), logEnd
		if !last {
			end = segs[i+1].base
		}
		if end > l.hw.Load() || end <= s.base {
			break
		}
		var reason string
		switch excess -= s.size.Load(); {
		case end <= l.start.Load():
			reason = "below the log start offset"
		case !last && excess >= 0:
			reason = fmt.Sprintf("retention.bytes=%d", c.RetentionBytes)
		case !c.Delete || c.RetentionAge < 0:
			return x, nil
		default:
			if old, err := s.olderThan(c.RetentionAge, now); err != nil || !old {
				return x, err
			}
			reason = fmt.Sprintf("retention.ms=%d", c.RetentionAge.Milliseconds())
		}
		x = expired{i + 1, end, slices.Compact(append(x.reasons, reason))}
	}
	return x, nil
}

func (s *segment) olderThan(age time.Duration, now time.Time) (bool, error) {
	t, _, err := s.maxTime()
	if err != nil {
		return false, err
	}
	if t < 0 || t > now.UnixMilli() {
		written, err := s.modified()
		if err != nil {
			return false, err
		}
		if t < 0 || written < t {
			t = written
		}
	}
	return now.UnixMilli()-t > age.Milliseconds(), nil
}

// deleteSegments renames the files of retired segments that have left the list; they are unlinked later, so that a
// reader that is about to open one still finds it by its descriptor. What there is no descriptor for stays for the next
// time.
func (l *Log) deleteSegments(segs []*segment, reasons []string, now time.Time) error {
	size := int64(0)
	for _, s := range segs {
		size += s.size.Load()
	}
	l.size.Add(-size)
	l.o.Logger.Info("segments deleted", "first_offset", segs[0].base, "last_offset", (*l.segments.Load())[0].base-1,
		"segments", len(segs), "bytes", size, "reason", strings.Join(reasons, ", "))
	l.leftover = append(l.leftover, segs...)
	return l.deleteLeftover(now)
}

func (l *Log) deleteLeftover(now time.Time) error {
	due := now.Add(l.config.Load().FileDeleteDelay)
	for ; len(l.leftover) > 0; l.leftover = l.leftover[1:] {
		s := l.leftover[0]
		files := []string{s.path, s.stem + suffixIndex, s.stem + suffixTime, s.stem + suffixTxn}
		if s.base < l.start.Load() {
			files = append(files, s.stem+suffixSnapshot)
		}
		for _, f := range files {
			if err := l.doom(f, due); err != nil {
				return l.fail(err)
			}
		}
		// One by one, the oldest first: whatever a power cut leaves is the end of the log, without a gap.
		if err := l.syncDir(); err != nil {
			return l.syncDirFailed(err)
		}
	}
	return l.dropOldSnapshots()
}

// dropOldSnapshots removes snapshots in front of the first segment: no replay can begin there.
func (l *Log) dropOldSnapshots() error {
	files, err := l.snapshotFiles(0, (*l.segments.Load())[0].base)
	for _, f := range files {
		err = errors.Join(err, l.fs().Remove(filepath.Join(l.dir(), f)))
	}
	return err
}
