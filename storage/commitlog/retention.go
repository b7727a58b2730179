package commitlog

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/grace"
	"github.com/karstlog/karst/storage/producer"
)

// retention deletes old segments: by age, by size, or because the log start offset has passed them.
//
// Segments are deleted whole, oldest first, and never at or above the high watermark. The state
// that must survive them is made durable first: the producer snapshot at the new first segment, and
// the gap mark from which recovery knows that the deletion was intentional. Then the segments are
// removed from the list, and their files are moved to the Trash. Readers that hold a file open
// finish their read.
//
// Retention must also work on a full disk, where it cannot create those two files. It then creates
// the gap mark by renaming an index file, and writes the snapshot once the space is free.
type retention struct {
	*state
	writer    *writer
	trash     *Trash
	compactor *Compactor
	// Segments that were removed from the list, but are not in the trash yet; guarded by
	// state.syncing.
	pendingTrash []*segment
	blocked      atomic.Pointer[CleanupBlocker]
	isLeader     atomic.Pointer[func() bool]
	bound        writeTimeBound
}

// AdvanceStartOffset raises the log start offset, at most to the high watermark (DeleteRecords).
// ApplyRetention deletes the segments below it. The offset counts as agreed, so other replicas
// adopt it; see LogStartState.AgreedStart.
func (l *Log) AdvanceStartOffset(to int64) error {
	if err := l.readyToWrite(); err != nil {
		return err
	}
	l.writer.mu.Lock()
	defer l.writer.mu.Unlock()
	if to < 0 || to > l.hw.Load() {
		return &OffsetRangeError{Offset: to, Start: l.start.Load(), End: l.hw.Load()}
	}
	l.writer.agreeStartLocked(to)
	first := l.segments.all()[0]
	if retentionDue := l.dir().retentionDue; retentionDue != nil && to > first.base && to >= l.segments.endOf(first, l.End()) {
		retentionDue(l)
	}
	return nil
}

func (w *writer) raiseStartLocked(to int64) {
	if to <= w.start.Load() {
		return
	}
	w.start.Store(to)
	e := w.epochs.Load()
	if c := e.truncateStart(to); c != e {
		w.epochs.Store(c)
		w.mu.epochsDirty = true
	}
}

// ApplyRetention deletes segments that exceed retention.ms or retention.bytes or lie below the log
// start offset. It also does the log's other periodic work: it rolls an old active segment, expires
// producers, syncs for flush.ms and unlinks files.
//
// A segment's age is based on its largest timestamp, or on its modification time if that timestamp
// is in the future (KAFKA-6482). retention.ms deletes no segment during its grace period; see
// package grace. Nothing at or above the high watermark is deleted, and retention.bytes never
// deletes the active segment. A tiered log has other limits and keeps its log start offset; see
// ArchiveConfig.
func (l *Log) ApplyRetention(now time.Time) error {
	if !l.segments.loaded() && l.segments.bytes.Load() == 0 {
		return l.health.check()
	}
	if err := l.Load(); err != nil {
		return err
	}
	defer l.health.reportOffline()
	l.writer.mu.Lock()
	l.writer.saveWriteTimeLocked()
	l.writer.mu.Unlock()
	mayRaiseStart := l.retention.mayRaiseStart()
	err := l.retention.deleteOldSegments(now, mayRaiseStart)
	c, aged := l.config.Load(), false
	l.writer.mu.Lock()
	if err == nil && l.health.check() == nil {
		err = l.writer.rollIfTooOldLocked(l.wallClockAtLeast(now))
		aged = l.writer.mu.producers.Expire(l.excludeDowntime(now, c.ProducerExpiry), c.ProducerExpiry, c.KeepProducersBelow)
	}
	l.writer.mu.Unlock()
	if aged {
		l.writer.snapshotProducers()
	}
	if err == nil {
		err = l.FinishSegmentRolls()
	}
	at := l.OldestUnsynced()
	if err == nil && c.FlushInterval > 0 && !at.IsZero() && l.wallClockAtLeast(now).Sub(at) >= c.FlushInterval {
		err = l.Sync()
	}
	if err == nil {
		l.retention.updateBlocker(now, mayRaiseStart)
	}
	return errors.Join(err, l.trash.UnlinkExpired(l.wallClockAtLeast(now)))
}

// deleteOldSegments deletes the segments that findExpired selects.
func (r *retention) deleteOldSegments(now time.Time, mayRaiseStart bool) error {
	r.syncing.Lock()
	defer r.syncing.Unlock()
	if len(r.pendingTrash) > 0 {
		if err := r.trashRemovedSegments(now); err != nil {
			return err
		}
	}
	if r.config.Load().Archive.Dropped {
		r.writer.dropArchived(mayRaiseStart)
	}
	if !mayRaiseStart {
		if err := r.rollAtStart(); err != nil {
			return err
		}
	}
	limits := r.limits(mayRaiseStart)
	if limits.local { // record that the log is tiered, so that a repair keeps its start offset
		if err := files.IgnoreDiskFull(r.gaps.archived.raise(r.fs(), r.path(), 1)); err != nil {
			return err
		}
	}
	x, err := r.findExpired(limits, now)
	if err != nil || x.segments == 0 {
		return err
	}
	r.writer.mu.Lock()
	if err = r.health.check(); err == nil && x.end == r.end.Load() { // the active segment has expired too
		err = files.IgnoreDiskFull(r.writer.rollLocked(x.end, r.wallClockAtLeast(now)))
	}
	segs := r.segments.all()
	r.writer.mu.Unlock()
	n := min(x.segments, segmentOf(segs, x.end)) // keep a segment that has received new records meanwhile
	if err != nil || n == 0 {
		return err
	}
	if err := r.finishRolls(segs); err != nil {
		return err
	}
	if limits.local && r.start.Load() < segs[n].base {
		return r.deleteArchived(segs, n, x.reasons, now)
	}
	return r.deleteOldest(segs, n, x.reasons, now)
}

// rollAtStart rolls a follower's active segment if the log start offset lies inside it. The
// leader's segments have different boundaries, and the deleted records would otherwise stay on disk
// until this segment is full.
func (r *retention) rollAtStart() error {
	r.writer.mu.Lock()
	defer r.writer.mu.Unlock()
	if err := r.health.check(); err != nil || r.start.Load() <= r.segments.active().base {
		return err
	}
	return files.IgnoreDiskFull(r.writer.rollLocked(r.end.Load(), r.o.Wall()))
}

// deleteArchived deletes the first n segments and keeps the log start offset. Unlike deleteOldest,
// it needs disk space first, for the files that describe the deleted segments: the producer
// snapshot, the leader epochs and the record of the offset gap. The disk's reserve provides that
// space.
func (r *retention) deleteArchived(segs []*segment, n int, reasons []string, now time.Time) error {
	// After a crash, any of these segments may be the log's first, and would then need its producer
	// snapshot.
	for _, s := range segs[1 : n+1] {
		if err := r.writeSnapshot(segs, s.base); err != nil {
			return err
		}
	}
	base := segs[n].base
	if err := errors.Join(r.saveArchivedEpochs(base), r.dir().sync()); err != nil {
		return err
	}
	if err := r.gaps.deleted.raise(r.fs(), r.path(), min(base, r.start.Load())); err != nil {
		return err
	}
	if err := r.gaps.archived.raise(r.fs(), r.path(), base); err != nil {
		return err
	}
	r.writer.mu.Lock()
	r.segments.replace(slices.Clone(r.segments.all()[n:])) // reread the list: a roll may have added a segment
	r.writer.mu.Unlock()
	for _, s := range segs[:n] {
		s.retireFully()
	}
	return r.moveToTrash(segs[:n], reasons, now)
}

// writeSnapshot makes the producer snapshot at offset base durable. It rebuilds a snapshot that is
// missing or corrupt.
func (r *retention) writeSnapshot(segs []*segment, base int64) error {
	snapshot, err := r.syncSnapshot(segs, base)
	if snapshot != nil {
		err = vfs.WriteAtomic(r.fs(), r.dir().snapshotPath(base), snapshot)
	}
	return err
}

// deleteOldest deletes the first n segments and raises the log start offset. On a full disk it
// renames one of their time indexes into the file that records the deletion, and writes a missing
// snapshot only after their space is free.
func (r *retention) deleteOldest(segs []*segment, n int, reasons []string, now time.Time) error {
	for _, s := range segs[1:n] { // after a crash, any of these may be the first segment and need its snapshot
		if err := r.writeSnapshot(segs, s.base); files.IsDiskFull(err) {
			break
		} else if err != nil && !files.IsCorrupt(err) { // corrupt segments must still expire
			return err
		}
	}
	base := segs[n].base
	snapshot, err := r.syncSnapshot(segs, base)
	if err == nil {
		err = r.dir().sync() // makes the names of the snapshots durable
	}
	if err != nil {
		return err
	}
	record := func() error {
		err := r.gaps.deleted.raise(r.fs(), r.path(), base)
		if err == nil && snapshot != nil {
			err = vfs.WriteAtomic(r.fs(), r.dir().snapshotPath(base), snapshot)
		}
		return err
	}
	noSpace := record()
	if err := files.IgnoreDiskFull(noSpace); err != nil {
		return err
	}
	r.writer.mu.Lock()
	left := slices.Clone(r.segments.all()[n:]) // reread the list: a roll may have added a segment
	if base > r.start.Load() {
		r.writer.agreeStartLocked(base)
	}
	r.segments.replace(left)
	r.writer.mu.Unlock()
	for _, s := range segs[:n] {
		s.retireFully()
		if noSpace != nil { // if this fails too, recording the deletion fails below and reports the error
			_ = r.gaps.deleted.raiseByRenaming(r.fs(), s.stem+files.SuffixTimeIndex, base)
		}
	}
	if err := r.moveToTrash(segs[:n], reasons, now); err != nil || noSpace == nil {
		return err
	}
	return errors.Join(r.trash.UnlinkExpired(time.Time{}), record())
}

// syncSnapshot syncs the producer snapshot at base before the batches below it are deleted. The
// state of their producers must survive the deletion, because producers expire only by time. If the
// file is missing or corrupt, it returns the content for the caller to write.
func (r *retention) syncSnapshot(segs []*segment, base int64) ([]byte, error) {
	path := r.dir().snapshotPath(base)
	if intact, err := snapshotIntact(r.fs(), path); err != nil {
		return nil, err
	} else if intact {
		return nil, files.Sync(r.fs(), path)
	}
	names, err := r.dir().names()
	if err != nil {
		return nil, err
	}
	ps, _, err := r.dir().replayProducers(segs, snapshotsIn(names), base, base, laterState{}, nil)
	if err != nil {
		return nil, err
	}
	return producer.EncodeSnapshot(ps), nil
}

// expiredSegments describes the oldest segments of a log that may be deleted.
type expiredSegments struct {
	segments int
	end      int64 // the offset after the last of these segments
	reasons  []string
}

// retentionLimits are the size and the age that one run of retention enforces.
type retentionLimits struct {
	bytes int64         // negative for no bound
	age   time.Duration // negative for no bound
	below int64         // the limits delete only segments that end at or below this offset
	local bool          // the limits are local.retention.*, which keep the log start offset
}

func (r *retention) limits(mayRaiseStart bool) retentionLimits {
	switch c := r.config.Load(); {
	case c.Archive.Restoring:
		return retentionLimits{below: r.archivedEnd(&c.Archive), local: true}
	case c.SuspendCleanup:
		return retentionLimits{local: c.Archive.Tiered}
	case c.Archive.Tiered:
		a := &c.Archive
		return retentionLimits{bytes: a.LocalBytes, age: a.LocalAge, below: r.archivedEnd(a), local: true}
	case !c.Delete || !mayRaiseStart:
		return retentionLimits{}
	case r.start.Load() < r.localStart():
		// The log has archived offsets although it is not configured as tiered. The settings may
		// come from outdated metadata, so delete nothing. Only AdvanceStartOffset and
		// ArchiveConfig.Dropped discard archived records.
		return retentionLimits{}
	default:
		return retentionLimits{bytes: c.RetentionBytes, age: c.RetentionAge, below: noLimit}
	}
}

func (l retentionLimits) name() string {
	if l.local {
		return "local.retention"
	}
	return "retention"
}

// findExpired selects the oldest segments that lie below the log start or exceed the limits.
func (r *retention) findExpired(l retentionLimits, now time.Time) (x expiredSegments, err error) {
	logEnd := r.end.Load() // read before the segments, so that it covers no record that the loop does not see
	segs := r.segments.all()
	excess := int64(-1)
	if l.bytes >= 0 {
		excess = r.segments.bytes.Load() - l.bytes
	}
	for i, s := range segs {
		last, end := i+1 == len(segs), logEnd
		if !last {
			end = segs[i+1].base
		}
		if end > r.hw.Load() || end <= s.base {
			break
		}
		var reason string
		switch excess -= s.size.Load(); {
		case end <= r.start.Load():
			reason = "below the log start offset"
		case end > l.below:
			return x, nil
		case !last && excess >= 0:
			reason = fmt.Sprintf("%s.bytes=%d", l.name(), l.bytes)
		case l.age < 0:
			return x, nil
		default:
			if old, err := r.exceedsAge(segs[i:], end, l, now); err != nil || !old {
				return x, err
			}
			reason = fmt.Sprintf("%s.ms=%d", l.name(), l.age.Milliseconds())
		}
		x = expiredSegments{i + 1, end, slices.Compact(append(x.reasons, reason))}
	}
	return x, nil
}

// exceedsAge reports whether the age limit deletes the first of segs, which ends at the offset end.
// Local retention has no grace period, because the records remain in the object store.
func (r *retention) exceedsAge(segs []*segment, end int64, l retentionLimits, now time.Time) (bool, error) {
	if old, err := r.hasExpired(segs, end, l.age, now); err != nil || !old || l.local {
		return old, err
	}
	written, err := r.writeTime(segs[0], end, now)
	return err == nil && grace.PeriodHasEnded(written, l.age, now), err
}

func (s *segment) olderThan(age time.Duration, now time.Time) (bool, error) {
	t, err := s.ageMillis(now.UnixMilli())
	if err != nil {
		return false, err
	}
	return now.UnixMilli()-t > age.Milliseconds(), nil
}

// moveToTrash moves the files of segments that have left the list to the trash. If file descriptors
// run out, the next run of retention does the rest.
func (r *retention) moveToTrash(segs []*segment, reasons []string, now time.Time) error {
	size := totalSize(segs)
	r.segments.bytes.Add(-size)
	r.o.Logger.Info("segments deleted", "first_offset", segs[0].base, "last_offset", r.segments.all()[0].base-1,
		"segments", len(segs), "bytes", size, "reason", strings.Join(reasons, ", "))
	r.pendingTrash = append(r.pendingTrash, segs...)
	return r.trashRemovedSegments(now)
}

func (r *retention) trashRemovedSegments(now time.Time) error {
	due := r.wallClockAtLeast(now).Add(r.config.Load().FileDeleteDelay)
	for ; len(r.pendingTrash) > 0; r.pendingTrash = r.pendingTrash[1:] {
		s := r.pendingTrash[0]
		names := []string{s.path, s.stem + files.SuffixIndex, s.stem + files.SuffixTimeIndex, s.stem + files.SuffixTxnIndex}
		for _, f := range names {
			if err := r.trash.put(f, due); err != nil {
				return r.health.fail(err)
			}
		}
		// Segments are removed oldest first, with a sync after each, so that a power loss leaves no
		// gap.
		if err := r.dir().sync(); err != nil {
			return r.health.syncDirFailed(err)
		}
	}
	return r.dropOldSnapshots()
}

// dropOldSnapshots removes the producer snapshots below the first segment, which are of no use
// without the batches after them. They are removed last, because a segment that reappears after a
// power loss needs its snapshot.
func (r *retention) dropOldSnapshots() error {
	names, err := r.dir().snapshotFiles(0, r.segments.all()[0].base)
	for _, f := range names {
		err = errors.Join(err, r.fs().Remove(filepath.Join(r.path(), f)))
	}
	return err
}
