package commitlog

import (
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// recovery is the state of a log while recoverLog builds it from the files. Only one goroutine uses
// it.
//
// After a clean shutdown, recovery reads only the tail of the last segment. After a crash it
// verifies every batch above the recovery point. In both cases it then restores the producers, the
// transaction indexes and the leader epochs. What it has read is synced before the log is used, so
// a second crash cannot lose records that were served in between.
//
// Recovery does not simply truncate at the first invalid batch, because one corrupt byte would then
// drop all acknowledged records after it. It removes only what an interrupted write or a power loss
// can have left above the recovery point (see badTail). Any other fault is corruption: Open fails
// and leaves the records as they are.
type recovery struct {
	completenessCheck
	dir    *partitionDir
	health *health

	segs      []*segment
	snapshots []int64
	tail      tail // the end of the last segment
	producers *producer.State
	epochs    []files.EpochStart

	indexFiles       []int64 // the base of each offset index and each time index, ascending
	orphanTxnIndexes []int64 // base offsets of transaction indexes whose segment was lost in a power loss

	removedBelow int64 // the offset below which tombstones were removed; -1 if its file is missing

	snapshotAt  int64 // offset of the snapshot that was used
	epochsNew   bool  // the epoch file has to be written
	unsynced    bool  // the files hold bytes that may not be on disk
	renamed     bool  // the directory has changed and must be synced
	scannedFrom int64 // the offset from which recovery has verified every batch

	// lastSegmentGap and lastJump are the base offsets of the last segment and of the last batch that
	// follow an accepted gap in the offsets. If the log has not recorded its gaps yet, markKnownGaps
	// records these two offsets.
	lastSegmentGap, lastJump int64
	compacted                bool // a batch was shrunk by compaction or follows a gap
}

// recoverLog reads from a partition's directory what is needed to append and read. After an error,
// the result is good only for closing the segments that it may have opened.
func recoverLog(o *Options, dir *partitionDir, gaps *gapMarks, h *health) (*recovery, error) {
	r := &recovery{
		o: o, gaps: gaps, dir: dir, health: h, renamed: !o.AlreadySynced,
		removedBelow: -1,
	}
	if err := r.listSegments(); err != nil {
		return r, err
	}
	if err := r.dropFillersOverArchive(); err != nil {
		return r, err
	}
	if err := r.restoreArchivedMark(); err != nil {
		return r, err
	}
	locateEnd := r.recoverFromCrash
	if o.CleanShutdown {
		locateEnd = r.loadTail
	}
	if err := locateEnd(); err != nil {
		return r, err
	}
	r.noteExistingIndexFiles()
	err := r.markKnownGaps()
	if files.IgnoreDiskFull(err) != nil {
		return r, err
	}
	gaps.tracked.Store(err == nil)
	if err := r.loadProducers(); err != nil {
		return r, err
	}
	if err := r.loadEpochs(); err != nil {
		return r, err
	}
	if !o.CleanShutdown {
		if err := r.sync(); err != nil {
			return r, h.fail(err)
		}
	}
	return r, nil
}

// listSegments finds the segments, creates the first one in a new directory, and removes the
// temporary files of interrupted operations.
func (r *recovery) listSegments() error {
	if r.o.NewDir {
		s, err := r.dir.createSegment(0)
		if err == nil {
			s.created, r.segs = r.dir.log.o.Wall().UnixMilli(), []*segment{s}
		}
		return err
	}
	entries, err := r.dir.fs.ReadDir(r.dir.path)
	if errors.Is(err, fs.ErrNotExist) {
		err = r.dir.fs.MkdirAll(r.dir.path, 0o755)
	}
	if err != nil {
		return err
	}
	if entries, err = r.dir.finishSwap(entries); err != nil {
		return err
	}
	r.gaps.read(entries)
	r.dir.log.loadMark(entries)
	if r.dirListing, err = parseDirListing(entries); err != nil {
		return err
	}
	aborted := map[int64]bool{}
	for _, e := range entries {
		base, suffix, ok := files.ParseSegmentName(e.Name())
		switch {
		case !ok:
		case suffix == suffixRemoved:
			r.removedBelow = max(r.removedBelow, base)
		case isTemporary(suffix):
			err = errors.Join(err, r.dir.fs.Remove(filepath.Join(r.dir.path, e.Name())))
			r.renamed = true
		case suffix == files.SuffixSnapshot:
			r.snapshots = append(r.snapshots, base)
		case suffix == files.SuffixTxnIndex:
			aborted[base] = true
		case suffix == files.SuffixIndex || suffix == files.SuffixTimeIndex:
			r.indexFiles = append(r.indexFiles, base)
		}
	}
	for i, base := range r.Bases {
		s, serr := r.dir.existingSegment(base, r.infos[i])
		r.segs, err = append(r.segs, s), errors.Join(err, serr)
	}
	if err != nil {
		return err
	}
	slices.Sort(r.snapshots)
	for _, s := range r.segs {
		s.hasAborted.Store(aborted[s.base])
		delete(aborted, s.base)
	}
	r.orphanTxnIndexes = slices.Sorted(maps.Keys(aborted))
	if len(r.segs) == 0 {
		if err := r.checkEmpty(); err != nil {
			return err
		}
		if !r.o.DirEntryDurable { // make the new directory's name durable before it gets a segment
			if err := r.dir.fs.SyncDir(filepath.Dir(r.dir.path)); err != nil {
				return err
			}
		}
		s, err := r.dir.createFirstSegment(max(0, r.o.LogStart))
		if err != nil {
			return err
		}
		r.segs = []*segment{s}
	}
	return nil
}

// isTemporary reports whether a suffix belongs to a file from an interrupted change.
func isTemporary(suffix string) bool {
	return strings.HasSuffix(suffix, files.SuffixDeleted) || strings.HasSuffix(suffix, files.SuffixTmp) ||
		strings.HasSuffix(suffix, files.SuffixCleaned)
}

func (d *partitionDir) existingSegment(base int64, i fs.FileInfo) (*segment, error) {
	s := newSegment(d, base)
	s.size.Store(i.Size())
	s.created = i.ModTime().UnixMilli()
	if i.Size() > files.MaxSegmentBytes {
		return s, &files.CorruptError{
			Path: s.path, Pos: -1, Reason: "file exceeds the maximum segment size", Want: files.MaxSegmentBytes, Got: i.Size(),
		}
	}
	return s, nil
}

// noteExistingIndexFiles notes whether both index files of the active segment exist. While that
// segment is too small for an index entry, syncs then need not open them.
func (r *recovery) noteExistingIndexFiles() {
	s, n := r.segs[len(r.segs)-1], len(r.indexFiles)
	s.mem.Load().written.found = n >= 2 && r.indexFiles[n-2] == s.base && r.indexFiles[n-1] == s.base
}

// tail describes the end of a segment.
type tail struct {
	pos   int64 // file position after the last valid batch
	next  int64 // offset after that batch
	epoch int32 // leader epoch of the last batch that was walked, -1 for none
}

// loadTail opens the last segment after a clean shutdown.
func (r *recovery) loadTail() error {
	if err := r.checkClosedSegments(len(r.segs) - 1); err != nil {
		return err
	}
	s := r.segs[len(r.segs)-1]
	t, err := r.readTail(s)
	if err != nil {
		return err
	}
	if want := r.o.AtShutdown; want != nil && want.End != t.next {
		return &files.CorruptError{
			Path: s.path, Pos: t.pos, Reason: "log end differs from the end recorded at shutdown", Want: want.End, Got: t.next,
		}
	}
	if bad := cmp.Or(r.checkEnd(s.base, t), r.checkSize()); bad != nil {
		return bad
	}
	r.tail, r.scannedFrom = t, t.next
	return nil
}

// readTail loads the index of a segment that will be written to, and finds the segment's end. Zeros that were allocated
// in advance and never written are truncated.
func (r *recovery) readTail(s *segment) (tail, error) {
	f, err := s.file.acquire()
	if err != nil {
		return tail{}, err
	}
	defer s.file.release()
	size := s.size.Load()
	x, pos, err := s.readIndex(f, size, noLimit)
	if err != nil {
		return tail{}, err
	}
	t, err := s.extendIndex(x, f, pos, s.base, size)
	if files.IsCorrupt(err) {
		zero, zerr := zeroFrom(f, t.pos, size)
		if zerr != nil || !zero {
			return tail{}, errors.Join(err, zerr)
		}
		if err = f.Truncate(t.pos); err == nil {
			s.unsynced.Store(true)
			s.size.Store(t.pos)
		}
	}
	if err != nil {
		return tail{}, err
	}
	s.mem.Store(x)
	return t, nil
}

// zeroFrom reports whether a file holds nothing but zeros in [pos, end).
func zeroFrom(f vfs.File, pos, end int64) (bool, error) {
	zeros, err := trailingZeros(f, pos, end)
	return err == nil && zeros == pos, err
}

// loadProducers rebuilds the producer state as of the log end.
func (r *recovery) loadProducers() error {
	end := r.tail.next
	snapshots, err := r.dir.dropSnapshots(r.snapshots, end)
	if err != nil {
		return err
	}
	r.renamed = r.renamed || len(snapshots) < len(r.snapshots)
	r.snapshots = snapshots
	atMost := min(r.scannedFrom, end)
	derived := map[int][]files.TxnIndexEntry{}
	from, err := r.txnRebuildStart()
	if err != nil {
		return err
	}
	atMost = min(atMost, from)
	later := r.dir.laterSnapshot(r.segs, r.snapshots, atMost)
	ps, at, err := r.dir.replayProducers(r.segs, r.snapshots, atMost, end, later, func(i int, e files.TxnIndexEntry) {
		if e.Last >= from {
			derived[i] = append(derived[i], e)
		}
	})
	if err != nil {
		return err
	}
	r.producers, r.snapshotAt = ps, at
	return r.rebuildTxnIndexes(from, derived)
}

// loadEpochs reads the epoch file and the epochs of the archived records, and corrects them where
// they disagree with the batches.
func (r *recovery) loadEpochs() error {
	last, err := r.lastEpoch()
	if err != nil {
		return err
	}
	stored, readErr := []files.EpochStart(nil), fs.ErrNotExist
	if r.hasEpochFile {
		stored, readErr = files.ReadEpochFile(r.dir.fs, r.dir.epochPath())
	}
	if readErr != nil && !files.IsCorrupt(readErr) && !errors.Is(readErr, fs.ErrNotExist) {
		return readErr
	}
	start, first := r.logStart(), r.segs[0].base
	var starts []files.EpochStart
	if start >= first || last >= 0 {
		if starts, err = r.localEpochs(stored, readErr, max(start, first), last); err != nil {
			return err
		}
	}
	if start < first {
		list, err := r.archivedEpochs(stored)
		if err != nil {
			return err
		}
		for _, e := range starts {
			list = list.withEpochAt(e.Epoch, e.Start)
		}
		starts, last = list.truncateStart(start).starts, max(last, list.last)
	}
	r.epochsNew = !slices.Equal(starts, stored)
	r.epochs, r.tail.epoch = starts, last
	return nil
}

// localEpochs returns the leader epochs from offset start on. It combines the stored epochs with
// those that recovery has found, and verifies them against the batches. If they disagree, or if the
// epoch file could not be read (readErr), it rebuilds them from the batch headers.
func (r *recovery) localEpochs(stored []files.EpochStart, readErr error, start int64, last int32,
) ([]files.EpochStart, error) {
	if readErr == nil {
		list := (&epochList{starts: stored}).truncateEnd(min(r.scannedFrom, r.tail.next))
		for _, e := range r.epochs {
			list = list.withEpochAt(e.Epoch, e.Start)
		}
		starts := list.truncateStart(start).starts
		if whole, err := epochsMatch(starts, r.segs, start, last); whole || err != nil {
			return starts, err
		}
	}
	if stored != nil || files.IsCorrupt(readErr) {
		r.o.Logger.Warn("rebuilding the leader epoch checkpoint from the log", "file", r.dir.epochPath())
	}
	starts, err := epochsFromHeaders(r.segs, start)
	if len(starts) == 0 && last >= 0 { // all batches lie below the log start
		starts = []files.EpochStart{{Epoch: last, Start: start}}
	}
	return starts, err
}

// lastEpoch is the leader epoch of the log's last batch, -1 for none.
func (r *recovery) lastEpoch() (int32, error) {
	for _, s := range slices.Backward(r.segs) {

		if s.size.Load() == 0 {
			continue
		}
		epoch := int32(-1)
		err := s.visitFromLastIndexEntry(func(b locatedBatch) { epoch = b.epoch })
		return epoch, err
	}
	return -1, nil
}

// visitFromLastIndexEntry visits the batches from the index's last entry on.
func (s *segment) visitFromLastIndexEntry(visit func(locatedBatch)) error {
	size := s.size.Load()
	e, ok, err := s.lookup(files.MaxRelOffset)
	if err != nil {
		return err
	}
	from := s.base
	if ok {
		from += int64(e.Rel)
	}
	return s.walkBatches(0, from, 1<<62, func(w *visitedBatch) error {
		if w.pos < size {
			visit(locate(w.header, w.pos))
		}
		return nil
	})
}

// logStart returns the recorded log start offset, limited to the offsets that the log has.
func (r *recovery) logStart() int64 {
	first := r.lowestStart(r.segs[0].base)
	if r.o.AtShutdown != nil {
		return max(first, min(r.o.AtShutdown.Start, r.tail.next))
	}
	if r.o.LogStart > r.tail.next {
		r.o.Logger.Warn("ignoring a log start offset beyond the log end", "offset", r.o.LogStart, "end", r.tail.next)
		return first
	}
	return max(first, r.o.LogStart)
}

// sync makes the recovered log durable before it is read. A second crash must not lose records that were served in
// between.
func (r *recovery) sync() error {
	for _, s := range r.segs[segmentOf(r.segs, r.scannedFrom):] {
		s.unsynced.Store(r.unsynced)
		if r.o.AlreadySynced { // the caller's sync of the file system covers an unchanged transaction index
			s.abortedDirty.Store(false)
		}
		if err := errors.Join(s.sync(), s.syncIndex()); err != nil {
			return err
		}
	}
	if !r.renamed {
		return nil
	}
	return r.dir.fs.SyncDir(r.dir.path)
}

// readFirstTime reads the timestamp from which the segment's age is measured.
func (s *segment) readFirstTime() error {
	if s.size.Load() == 0 {
		return nil
	}
	b, ok, err := s.batchAt(0, s.size.Load())
	if err == nil && ok {
		s.firstTime = b.maxTime
	}
	return err
}
