package commitlog

import (
	"errors"
	"io"
	"os"
	"slices"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// truncator removes the end of a log, or all of it. Its methods require state.syncing.
//
// The order of its steps makes a crash harmless. The checkpoints are lowered first; otherwise
// recovery would treat the shorter log as corrupt, and would not verify new records below the old
// recovery point. The log then leaves the journal, whose replay would restore the records. Segments
// are removed newest first, so a crash leaves a prefix of the log. The last segment is replaced by
// a new one, and its file is copied if readers hold it, because the bytes of a Slice must not
// change. If a step fails, memory and disk may differ, so the log goes offline.
type truncator struct {
	*state
	writer    *writer
	reader    *reader
	retention *retention
	// maxCheckpoint caps the offsets that Log.CheckpointOffsets returns during a truncation. At
	// other times it is noLimit.
	maxCheckpoint atomic.Int64
}

// TruncateTo removes the batches that have an offset at or above to. A follower whose log has
// diverged from its leader's calls it with the leader epoch that it follows. If SetEpoch has
// announced a newer epoch, the error is a *StaleEpochError.
//
// Epochs, producer state, indexes, snapshots and the high watermark are truncated too, even if no batch is: an epoch that
// starts at the end is removed (KAFKA-10706). An offset below LocalStart empties the log.
// The result is durable on return.
//
// A reader that holds a Slice reads the old bytes until it releases it. Bytes that sendfile has
// queued in a socket by then can still change, because the socket refers to the file's pages. The
// receiver then sees a wrong checksum and fetches again.
func (l *Log) TruncateTo(epoch int32, to int64) error {
	if to < 0 {
		return &OffsetRangeError{Offset: to, Start: l.Start(), End: l.End()}
	}
	if err := l.readyToWrite(); err != nil {
		return err
	}
	defer l.health.reportOffline()
	l.syncing.Lock()
	defer l.syncing.Unlock()
	// The producer state at that offset is unknown, so empty the log, without raising its start.
	if to < l.LocalStart() {
		return l.truncator.run(epoch, 0, func() error { return l.truncator.emptyLocked(min(to, l.Start())) })
	}
	c, err := l.truncator.findTruncationPoint(to)
	if err != nil {
		return err
	}
	return l.truncator.run(epoch, c.end, func() error {
		if err := l.truncator.truncateLocked(c); err != nil {
			return err
		}
		return l.removals.afterTruncation()
	})
}

// truncationPoint is where a log is going to end.
type truncationPoint struct {
	to    int64 // the requested offset
	end   int64 // the offset after the last batch that stays
	index int   // index of the segment that becomes the last one
	size  int64 // new size of that segment
	atEnd bool  // the offset is at or above the log's end; index and size are not set
}

// findTruncationPoint finds the first batch to remove. The caller holds state.syncing, so that
// batch's segment cannot be replaced meanwhile.
func (t *truncator) findTruncationPoint(to int64) (truncationPoint, error) {
	segs, end := t.segments.all(), t.end.Load()
	if to >= end {
		return truncationPoint{to: to, end: end, atEnd: true}, nil
	}
	c := truncationPoint{to: to, end: to, index: segmentOf(segs, to)}
	s := segs[c.index]
	c.size = s.size.Load()
	b, found, err := s.find(to, c.size)
	if err == nil && found {
		c.size = b.pos
	}
	if err == nil {
		c.end, err = s.endBefore(c.size, to)
	}
	if err != nil {
		return c, err
	}
	return t.beforeGap(c)
}

// endBefore returns the offset after the batch that ends at file position pos, or the segment's
// base offset if there is no such batch. That batch begins below the given offset. The result can
// be lower than the next batch's base offset, because compaction leaves gaps.
func (s *segment) endBefore(pos, offset int64) (int64, error) {
	f, err := s.file.acquire()
	if err != nil {
		return 0, err
	}
	defer s.file.release()
	e, _, err := s.lookup(offset - 1 - s.base)
	if err != nil {
		return 0, err
	}
	sc := newScan(f, s.path, min(int64(e.Pos), pos), pos, s.base, lookupChunk)
	defer sc.close()
	for {
		h, err := sc.header()
		if err == io.EOF {
			return sc.next, nil
		}
		if err != nil {
			return 0, err
		}
		sc.skip(h)
	}
}

// TruncateFully empties the log and restarts it at any offset. A follower calls it when its leader's log starts after
// its own end (KAFKA-9491). The epoch is checked as in TruncateTo.
func (l *Log) TruncateFully(epoch int32, newStart int64) error {
	return l.restartAt(epoch, newStart, l.truncator.emptyLocked)
}

func (t *truncator) emptyLocked(start int64) error {
	if err := t.truncateAllLocked(start); err != nil {
		return err
	}
	return t.removals.afterTruncation()
}

// restartAt runs the function empty, which removes all records and restarts the log at newStart,
// with the locks and checks that a truncation needs.
func (l *Log) restartAt(epoch int32, newStart int64, empty func(newStart int64) error) error {
	if newStart < 0 {
		return &OffsetRangeError{Offset: newStart, Start: l.Start(), End: l.End()}
	}
	if err := l.readyToWrite(); err != nil {
		return err
	}
	defer l.health.reportOffline()
	l.syncing.Lock()
	defer l.syncing.Unlock()
	// A crash may leave any prefix of the segments, or none, so the checkpoints are lowered to 0.
	return l.truncator.run(epoch, 0, func() error { return empty(newStart) })
}

// run lowers the checkpoints to offset to, and then calls f under the append lock, unless epoch is
// stale. The caller holds state.syncing.
func (t *truncator) run(epoch int32, to int64, f func() error) error {
	t.maxCheckpoint.Store(to)
	defer func() {
		if t.health.check() == nil {
			t.maxCheckpoint.Store(noLimit)
		}
	}()
	if before := t.dir().beforeTruncate; before != nil && to < t.end.Load() {
		if err := before(t.dir().log, to); err != nil {
			return err
		}
	}
	t.journaling.Lock()
	defer t.journaling.Unlock()
	if to < t.end.Load() {
		if err := t.leaveJournal(); err != nil {
			return err
		}
	}
	t.writer.mu.Lock()
	defer t.writer.mu.Unlock()
	if err := t.health.check(); err != nil {
		return err
	}
	t.writer.startEpochLocked()
	if newest := t.epochs.Load().current.Epoch; epoch < newest {
		return &StaleEpochError{Epoch: epoch, Newest: newest}
	}
	if err := t.finishRolls(t.segments.all()); err != nil {
		return err
	}
	if err := f(); err != nil { // memory and disk may now differ
		return t.health.fail(err)
	}
	agreed := min(t.gaps.agreed.get(), t.start.Load()) // new records may reuse the offsets above the log start
	if err := files.IgnoreDiskFull(t.gaps.agreed.set(t.fs(), t.path(), agreed)); err != nil {
		return t.health.syncDirFailed(err)
	}
	first, last := t.segments.all()[0].base, t.segments.active().base
	return t.health.syncDirFailed(t.gaps.lowerTo(t.fs(), t.path(), first, last, t.end.Load()))
}

func (t *truncator) truncateLocked(c truncationPoint) (err error) {
	if c.atEnd { // search again: an append may have come before the append lock was taken
		if c, err = t.findTruncationPoint(c.to); err != nil {
			return err
		}
	}
	if c.to >= c.end && c.end == t.end.Load() {
		return t.truncateEpochsLocked(c.to)
	}
	segs := t.segments.all()
	t.lowerOffsets(c.end)
	for n := len(segs) - 1; n > c.index; n-- { // the last one first, so that a crash in between leaves no gap
		segs[n].retireFully()
		if err := errors.Join(removeFiles(t.fs(), t.path(), segs[n].base), t.fs().SyncDir(t.path())); err != nil {
			return err
		}
	}
	s, err := t.dir().truncateSegment(segs[c.index], c.size, c.end)
	if err != nil {
		return err
	}
	return t.publishTruncatedLocked(append(slices.Clone(segs[:c.index]), s), c.end)
}

// lowerOffsets lowers the log's offsets to end, which hides the records that are about to be
// removed.
func (t *truncator) lowerOffsets(end int64) {
	t.setEnd(end)
	t.hw.Store(min(t.hw.Load(), end))
	t.synced.Store(min(t.synced.Load(), end))
	t.durable.Store(min(t.durable.Load(), end))
	t.start.Store(min(t.start.Load(), end))
	t.cleaned.Store(min(t.cleaned.Load(), end))
	t.retention.compactor.AllowCompactionBelow(min(t.retention.compactor.CompactionAllowedBelow(), end))
	t.reader.hints.reset()
}

// truncateSegment returns a shorter segment to replace s. It truncates an idle file. A file with readers is replaced by a
// copy, and they keep the old one.
func (d *partitionDir) truncateSegment(s *segment, size, end int64) (*segment, error) {
	n := newSegment(d, s.base)
	n.size.Store(size)
	n.created, n.firstTime = s.created, s.firstTime
	n.hasAborted.Store(s.hasAborted.Load())
	if size == 0 {
		n.firstTime = -1
	}
	idle := s.retireFully()
	f, err := d.fs.OpenFile(n.path, os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	if idle {
		err = errors.Join(f.Truncate(size), f.Sync())
	} else {
		err = d.replaceWithPrefix(f, n.path, size)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if err := f.Close(); err != nil {
		return nil, err
	}
	return n, d.truncateIndex(n, size, end)
}

// replaceWithPrefix replaces the file at path by its own first size bytes.
func (d *partitionDir) replaceWithPrefix(from vfs.File, path string, size int64) error {
	to, err := d.fs.OpenFile(path+files.SuffixTmp, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	if err != nil {
		return err
	}
	buf := make([]byte, recoverChunk)
	for pos := int64(0); pos < size && err == nil; {
		p := buf[:min(int64(len(buf)), size-pos)]
		var k int
		if k, err = from.ReadAt(p, pos); k == len(p) || err == io.EOF && k > 0 {
			_, err = to.WriteAt(p[:k], pos)
		}
		pos += int64(k)
	}
	if err = errors.Join(err, to.Sync(), to.Close()); err != nil {
		return err
	}
	if err := d.fs.Rename(path+files.SuffixTmp, path); err != nil {
		return err
	}
	return d.fs.SyncDir(d.path)
}

// truncateIndex loads the index of a truncated segment into memory and writes new index files. Readers may still have the
// old ones mapped.
func (d *partitionDir) truncateIndex(s *segment, size, end int64) error {
	f, err := s.file.acquire()
	if err != nil {
		return err
	}
	defer s.file.release()
	x, pos, err := s.readIndex(f, size, end)
	if err != nil {
		return err
	}
	if _, err := s.extendIndex(x, f, pos, s.base, size); err != nil {
		return err
	}
	if s.hasAborted.Load() {
		entries, _, err := s.readAborted()
		if err != nil {
			return err
		}
		entries = slices.DeleteFunc(entries, func(e files.TxnIndexEntry) bool { return e.Last >= end })
		if err := s.storeTxnIndex(entries); err != nil {
			return err
		}
		x.aborted.set(entries)
	}
	for _, suffix := range []string{files.SuffixIndex, files.SuffixTimeIndex} { // stale entries would be trusted after a clean shutdown
		if err := d.fs.Remove(s.stem + suffix); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	s.mem.Store(x)
	if err := s.flushIndex(); !files.IsDiskFull(err) { // without space the index stays in memory
		return err
	}
	return nil
}

// publishTruncatedLocked publishes segs after a truncation and rebuilds the producer state and
// epochs to match.
func (t *truncator) publishTruncatedLocked(segs []*segment, end int64) error {
	names, err := t.dir().names()
	if err != nil {
		return err
	}
	snapshots, err := t.dir().dropSnapshots(snapshotsIn(names), end)
	if err != nil {
		return err
	}
	ps, at, err := t.dir().replayProducers(segs, snapshots, end, end, laterState{t.writer.mu.producers, noLimit}, nil)
	if err != nil {
		return err
	}
	ps.Txns.AdvanceHighWatermark(t.hw.Load())
	t.writer.mu.producers, t.writer.mu.snapshotAt, t.writer.mu.snapshotSize = ps, at, 0
	t.txns.Store(ps.Txns)
	t.segments.bytes.Store(totalSize(segs))
	t.segments.replace(segs)
	return t.truncateEpochsLocked(end)
}

func (t *truncator) truncateEpochsLocked(end int64) error {
	e := t.epochs.Load().truncateEnd(end)
	t.epochs.Store(e)
	err := files.WriteEpochFile(t.fs(), t.dir().epochPath(), e.starts)
	// On a full disk a later sync writes the leader epoch file, and the recovery point does not move
	// until then.
	t.writer.mu.epochsDirty = files.IsDiskFull(err)
	if t.writer.mu.epochsDirty {
		return nil
	}
	return err
}

func (t *truncator) truncateAllLocked(newStart int64) error {
	if err := t.removeAllLocked(newStart); err != nil {
		return err
	}
	if err := t.gaps.deleted.raise(t.fs(), t.path(), newStart); err != nil {
		return err
	}
	s, err := t.dir().createFirstSegment(newStart)
	if err != nil {
		return err
	}
	if err := t.dir().dropAllSnapshots(); err != nil {
		return err
	}
	t.publishEmptyLogLocked(s, newStart, producer.NewState(t.config.Load().MaxProducers))
	return t.truncateEpochsLocked(0)
}

// removeAllLocked removes all segments, the newest first. next is the offset at which the log will
// restart.
func (t *truncator) removeAllLocked(next int64) error {
	old := append(slices.Clone(t.retention.pendingTrash), t.segments.all()...)
	t.retention.pendingTrash = nil
	t.lowerOffsets(min(next, t.end.Load()))
	for _, o := range slices.Backward(old) {
		o.retireFully()
		if err := errors.Join(removeFiles(t.fs(), t.path(), o.base), t.fs().SyncDir(t.path())); err != nil {
			return err
		}
	}
	return nil
}

// publishEmptyLogLocked publishes a log that consists of the empty segment s.
func (t *truncator) publishEmptyLogLocked(s *segment, start int64, ps *producer.State) {
	t.writer.mu.producers, t.writer.mu.snapshotAt, t.writer.mu.snapshotSize = ps, -1, 0
	t.txns.Store(ps.Txns)
	t.start.Store(start) // before the segments change, or the offsets below s would look archived
	t.segments.replace([]*segment{s})
	t.corruption.Store(nil)
	t.segments.bytes.Store(0)
	t.setEnd(s.base)
	t.hw.Store(s.base)
	t.setSynced(s.base)
}
