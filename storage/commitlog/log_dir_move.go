package commitlog

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/iosched"
	"github.com/karstlog/karst/storage/producer"
)

// LogDirMove copies a log to another log directory while the log is in use, and then switches it
// over. Copy fills a temporary directory in rounds, each with the bytes that were appended during
// the previous round. Complete copies the remainder under the append lock, so appends wait only for
// that remainder and for the renames. The Log stays the same object, so its users need not reopen
// it.
//
// Files are copied byte for byte, which works because the bytes of a segment never change.
// Compaction would replace segments, so it is blocked during the move. Retention and truncation
// continue: Complete deletes the copies of removed segments, and fails if a copied segment was
// replaced.
type LogDirMove struct {
	l        *Log
	to       vfs.FS
	tmp      string // the temporary directory that receives the copy
	copied   map[*segment]int64
	throttle func(n int64) error // limits the rate of the copy; nil for no limit

	reads, writes *iosched.Queue // I/O schedulers of the two disks, during Copy
}

// moveRounds limits the attempts to catch up with a growing log before appends are blocked.
const moveRounds = 20

// finalCopyBytes is how many missing bytes Copy may leave to Complete, which copies them while
// appends wait.
const finalCopyBytes = 1 << 20

// StartLogDirMove begins to move a loaded log into the existing directory tmp. It waits for a
// running compaction. The caller calls Copy, Complete and, in any case, Close.
func (l *Log) StartLogDirMove(to vfs.FS, tmp string) *LogDirMove {
	l.compactor.mu.Lock()
	return &LogDirMove{l: l, to: to, tmp: tmp, copied: map[*segment]int64{}}
}

// Close allows compaction again.
func (m *LogDirMove) Close() { m.l.compactor.mu.Unlock() }

// LogDirMoveHooks throttle and observe LogDirMove.Copy.
type LogDirMoveHooks struct {
	Throttle  func(bytes int64) error // blocks until more bytes may be copied
	Throttled func() bool
	Progress  func(lagOffsets, copiedBytes int64)
	Queue     *iosched.Queue // I/O scheduler of the destination disk; may be nil
}

// Copy copies the log until at most finalCopyBytes are missing or moveRounds have passed. A
// throttled move ignores moveRounds and copies until it has caught up. A segment that is deleted
// meanwhile is no error.
func (m *LogDirMove) Copy(ctx context.Context, h LogDirMoveHooks) error {
	m.throttle, m.reads, m.writes = h.Throttle, m.l.dir().queue, h.Queue
	defer func() { m.throttle, m.reads, m.writes = nil, nil, nil }() // appends wait for Complete, so it is not throttled
	for i := 0; i < moveRounds || h.Throttled(); i++ {
		h.Progress(m.lag(), m.l.Size()-m.missingBytes())
		err := m.copyMissingBytes(ctx)
		if errors.Is(err, errRetired) && m.l.Err() == nil {
			continue
		}
		if err != nil || m.missingBytes() <= finalCopyBytes {
			return err
		}
	}
	return nil
}

// copyMissingBytes copies and syncs the bytes of the log that are not in the new directory yet.
func (m *LogDirMove) copyMissingBytes(ctx context.Context) error {
	for _, s := range m.l.segments.all() {
		if err := m.copySegment(ctx, s); err != nil {
			return err
		}
	}
	return m.to.SyncDir(m.tmp)
}

// missingBytes returns how many bytes of the log are not copied yet.
func (m *LogDirMove) missingBytes() (n int64) {
	for _, s := range m.l.segments.all() {
		n += s.size.Load() - m.copied[s]
	}
	return n
}

// lag estimates how many offsets are not copied yet. A segment that is copied in part counts as not
// copied.
func (m *LogDirMove) lag() int64 {
	for _, s := range m.l.segments.all() {
		if s.size.Load() > m.copied[s] {
			return m.l.End() - max(s.base, m.l.Start())
		}
	}
	return 0
}

func (m *LogDirMove) copySegment(ctx context.Context, s *segment) error {
	size, have := s.size.Load(), m.copied[s]
	if _, known := m.copied[s]; known && size == have {
		return nil
	}
	from, err := s.file.acquire()
	if err != nil {
		return err
	}
	defer s.file.release()
	to, err := m.to.OpenFile(m.path(s, files.SuffixLog), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	to = m.writes.BackgroundFile(to)
	err = m.copyRange(ctx, m.reads.BackgroundFile(from), to, have, size)
	if err == nil {
		err = to.Truncate(size)
	}
	if err = errors.Join(err, to.Sync(), to.Close()); err != nil {
		return err
	}
	if t, err := m.l.fs().Stat(s.path); err == nil { // retention may use the modification time
		_ = m.to.SetModTime(m.path(s, files.SuffixLog), t.ModTime())
	}
	m.copied[s] = size
	return m.copyTxnIndex(s)
}

// copyTxnIndex copies the transaction index; the other indexes are rebuilt.
func (m *LogDirMove) copyTxnIndex(s *segment) error {
	if !s.hasAborted.Load() {
		return nil
	}
	p, err := files.ReadIfExists(m.l.fs(), s.stem+files.SuffixTxnIndex)
	if err != nil {
		return err
	}
	if s.file.retired() {
		return errRetired
	}
	return vfs.WriteSynced(m.to, m.path(s, files.SuffixTxnIndex), p)
}

func (m *LogDirMove) path(s *segment, suffix string) string {
	return files.SegmentPath(m.tmp, s.base, suffix)
}

func (m *LogDirMove) copyRange(ctx context.Context, from, to vfs.File, pos, end int64) error {
	buf := make([]byte, recoverChunk)
	for pos < end {
		if err := ctx.Err(); err != nil {
			return err
		}
		p := buf[:min(int64(len(buf)), end-pos)]
		if n, err := from.ReadAt(p, pos); n < len(p) {
			return errors.Join(err, io.ErrUnexpectedEOF)
		}
		if _, err := to.WriteAt(p, pos); err != nil {
			return err
		}
		pos += int64(len(p))
		if m.throttle == nil {
			continue
		}
		if err := m.throttle(int64(len(p))); err != nil {
			return err
		}
	}
	return nil
}

// copyMetadata writes the epoch file and partition.metadata.
func (m *LogDirMove) copyMetadata(id uuid.UUID) error {
	l := m.l
	if err := files.WriteEpochFile(m.to, filepath.Join(m.tmp, files.EpochFile), l.epochs.Load().starts); err != nil {
		return err
	}
	if id.IsZero() {
		return nil
	}
	return files.WritePartitionMetadata(m.to, m.tmp, files.PartitionMetadata{TopicID: id})
}

// Complete copies the remaining bytes, calls the function change to rename the directories, and
// switches the log to the directory that o describes. Appends wait until both renames are durable,
// so that recovery never looks for a later record in the old directory. If change fails, the log
// stays where it is.
func (m *LogDirMove) Complete(ctx context.Context, o Options, change func() error) error {
	l := m.l
	l.syncing.Lock()
	defer l.syncing.Unlock()
	if err := errors.Join(l.health.check(), m.copyMissingBytes(ctx), m.copyMetadata(o.TopicID)); err != nil {
		return err
	}
	l.journaling.Lock()
	defer l.journaling.Unlock()
	l.writer.mu.Lock()
	defer l.writer.mu.Unlock()
	if err := errors.Join(l.health.check(), m.copyMissingBytes(ctx), m.removeStaleCopies()); err != nil {
		return err
	}
	err := errors.Join(m.writeProducerSnapshot(), m.copyDeletedSegmentState(), l.gaps.copyTo(m.to, m.tmp),
		l.removals.copyTo(m.to, m.tmp), UpdateIncompleteMarkOffline(m.to, m.tmp, l.IncompleteMark().Merge))
	if err != nil {
		return err
	}
	if err := change(); err != nil {
		return err
	}
	m.switchTo(newPartitionDir(l, &o))
	return nil
}

// removeStaleCopies removes the copies of segments that the log does not have any more.
func (m *LogDirMove) removeStaleCopies() error {
	segs := m.l.segments.all()
	bases := map[int64]bool{}
	for _, s := range segs {
		bases[s.base] = true
	}
	for s := range m.copied {
		if slices.Contains(segs, s) {
			continue
		}
		if bases[s.base] { // the segment was replaced since it was copied, so the copy may be too long
			return ErrSegmentReplaced
		}
		for _, suffix := range segmentSuffixes() {
			if err := m.to.Remove(m.path(s, suffix)); err != nil && !errors.Is(err, os.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}

func (m *LogDirMove) writeProducerSnapshot() error {
	end := m.l.end.Load()
	return files.WriteUnsynced(m.to, files.SegmentPath(m.tmp, end, files.SuffixSnapshot),
		producer.EncodeSnapshotWithTimes(m.l.writer.mu.producers))
}

// copyDeletedSegmentState copies the two files that describe deleted segments: the producer
// snapshot at the first segment, and the archived leader epochs.
func (m *LogDirMove) copyDeletedSegmentState() error {
	from := m.l.dir()
	for _, path := range []string{from.snapshotPath(m.l.segments.all()[0].base), from.archivedEpochsPath()} {
		p, err := files.ReadIfExists(from.fs, path)
		if err == nil && p != nil {
			err = vfs.WriteSynced(m.to, filepath.Join(m.tmp, filepath.Base(path)), p)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// switchTo makes the log use the new directory. Reads in flight complete from the old files.
func (m *LogDirMove) switchTo(d *partitionDir) {
	l := m.l
	old := l.segments.all()
	segs := make([]*segment, len(old))
	for i, s := range old {
		n := newSegment(d, s.base)
		n.size.Store(s.size.Load())
		n.hasAborted.Store(s.hasAborted.Load())
		n.created, n.firstTime = s.created, s.firstTime
		if i == len(old)-1 {
			x := s.mem.Load()
			s.mu.Lock()
			x.written = writtenEntries{}
			s.mu.Unlock()
			n.mem.Store(x)
			n.unsynced.Store(s.unsynced.Load())
		}
		segs[i] = n
	}
	l.currentDir.Store(d)
	l.segments.replace(segs)
	l.writer.mu.epochsDirty = true
	l.retention.pendingTrash = nil
	_ = l.trash.take(time.Time{})
	l.reader.hints.reset()
	for _, s := range old {
		s.retireFully()
	}
}
