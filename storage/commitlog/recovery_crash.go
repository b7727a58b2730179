package commitlog

import (
	"cmp"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// smallLogBytes is the log size up to which recovery mostly waits for the disk and needs little CPU
// time.
const smallLogBytes = 1 << 20

// recoverFromCrash scans the log from the recovery point. Records below it were synced and are
// never truncated. Above it, bytes that never reached the disk are truncated, and bytes that
// changed on the disk are corruption; see badTail.
func (r *recovery) recoverFromCrash() error {
	if r.Size > smallLogBytes && r.o.BeforeLongRecovery != nil {
		r.o.BeforeLongRecovery()
	}
	recoveryPoint := max(r.o.RecoveryPoint, r.segs[0].base)
	r.scannedFrom = recoveryPoint
	if err := r.checkClosedSegments(segmentOf(r.segs, recoveryPoint)); err != nil {
		return err
	}
	if r.o.SyncAfterOpen && recoveryPoint < r.segs[len(r.segs)-1].base {
		return errSyncFirst
	}
	if err := r.resumeRolls(recoveryPoint); err != nil {
		return err
	}
	first := segmentOf(r.segs, recoveryPoint)
	for i := first; i < len(r.segs); i++ {
		t, err := r.recoverSegment(i, recoveryPoint)
		if err != nil {
			return err
		}
		if i > first {
			if r.endsInGap(i) {
				if err := r.dropEmptySegment(i); err != nil {
					return err
				}
				break
			}
			if err := r.segs[i-1].close(); err != nil { // after an error the segment's index stays in memory
				r.o.Logger.Warn("failed to write the index of a closed segment", "segment", r.segs[i-1].stem, "err", err)
			}
		}
		r.tail = t
		if i+1 == len(r.segs) {
			break
		}
		if err := r.recoverGapAfter(i); err != nil {
			return err
		}
	}
	r.scannedFrom = min(recoveryPoint, r.tail.next)
	return r.checkRecovered()
}

// resumeRolls completes the segment rolls that a crash interrupted, unless the scan from the
// recovery point will do so; see finishRolls. It syncs the directory before any segment gets index
// files, and removes the padding of a segment that ends exactly at the recovery point.
func (r *recovery) resumeRolls(recoveryPoint int64) error {
	i := segmentOf(r.segs, recoveryPoint)
	if i+1 < len(r.segs) && !r.o.AlreadySynced {
		if err := r.dir.sync(); err != nil {
			return r.health.syncDirFailed(err)
		}
	}
	if i == 0 || r.segs[i].base != recoveryPoint {
		return nil
	}
	s := r.segs[i-1]
	t, err := s.findEnd(recoveryPoint)
	if files.IsCorrupt(err) { // checkClosedSegments has already decided that this is not corruption
		return nil
	} else if err != nil {
		return err
	}
	f, err := s.file.acquire()
	if err != nil {
		return err
	}
	defer s.file.release()
	size := s.size.Load()
	if zeros, err := zeroFrom(f, t.pos, size); err != nil || !zeros || t.pos == size && r.o.AlreadySynced {
		return err
	}
	if t.pos < size {
		if err := f.Truncate(t.pos); err != nil {
			return err
		}
		s.size.Store(t.pos)
	}
	return r.health.syncDirFailed(f.Sync()) // sync even if the killed process has already truncated the padding
}

// recoverSegment verifies the batches of segment i from the recovery point on, truncates a torn
// tail and loads the index.
func (r *recovery) recoverSegment(i int, recoveryPoint int64) (tail, error) {
	s := r.segs[i]
	f, err := s.file.acquire()
	if err != nil {
		return tail{}, err
	}
	defer s.file.release()
	size := s.size.Load()
	x, pos, err := s.readIndex(f, size, recoveryPoint)
	if err != nil {
		return tail{}, err
	}
	if r.o.SyncAfterOpen {
		err = s.rewriteTail(f, pos, recoveryPoint)
	} else {
		err = r.health.syncDirFailed(s.bypassCache(f, pos, recoveryPoint, r.o.AlreadySynced))
	}
	if err != nil {
		return tail{}, err
	}
	t, err := r.checkBatches(s, x, f, pos, recoveryPoint)
	if files.IsCorrupt(err) && !r.o.SyncAfterOpen {
		err = r.truncateTornTail(i, f, t, err)
	} else if err == nil && size >= reserveFrom {
		// Frees reserved blocks, which the file's size does not show.
		err = files.IgnoreDiskFull(s.truncateToSize(f))
		// Retention may need the old modification time.
		_ = r.dir.fs.SetModTime(s.path, time.UnixMilli(s.created))
	}
	if err != nil {
		return tail{}, err
	}
	s.mem.Store(x)
	return t, nil
}

// bypassCache drops the segment's cached pages above the recovery point, so that recovery reads
// them from the disk. After a failed sync the page cache shows bytes that never reached the disk.
// Only clean pages can be dropped, so it syncs the file first, unless the parameter synced is true.
func (s *segment) bypassCache(f vfs.File, pos, recoveryPoint int64, synced bool) error {
	sc := newScan(f, s.path, pos, s.size.Load(), s.base, lookupChunk)
	defer sc.close()
	if sc.skipBelow(recoveryPoint) == io.EOF {
		if created := s.mem.Load() != nil; synced || created {
			return nil
		}
		return f.Sync() // the killed process may have truncated the file without a sync
	}
	drop := func(f vfs.File, from int64) (err error) {
		if !synced {
			err = f.Sync()
		}
		f.DropCache(from)
		return err
	}
	if err := drop(f, sc.pos); err != nil || !s.hasAborted.Load() {
		return err
	}
	txns, err := s.dir.fs.OpenFile(s.stem+files.SuffixTxnIndex, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(drop(txns, 0), txns.Close())
}

// skipBelow goes to the first batch that ends after offset, or to the first error.
func (s *scan) skipBelow(offset int64) error {
	h, err := s.header()
	for ; err == nil && h.NextOffset() <= offset; h, err = s.header() {
		s.skip(h)
	}
	return err
}

// errSyncFirst is returned for a log that cannot be recovered with Options.SyncAfterOpen.
var errSyncFirst = errors.New("the log must be synced before it is recovered")

// maxRewriteBytes is the most bytes above the recovery point that rewriteTail writes again.
const maxRewriteBytes = 16 << 10

// rewriteTail ensures, like bypassCache, that the bytes that recovery reads are on the disk. It
// overwrites the cached bytes above the recovery point with themselves, so that the following sync
// either writes them or fails. That is cheaper than bypassCache: most of these bytes are unsynced
// anyway, and reading the disk costs as much as that sync.
func (s *segment) rewriteTail(f vfs.File, pos, recoveryPoint int64) error {
	sc := newScan(f, s.path, pos, s.size.Load(), s.base, lookupChunk)
	defer sc.close()
	switch err := sc.skipBelow(recoveryPoint); {
	case err == io.EOF:
		return nil
	case err != nil || sc.end-sc.pos > maxRewriteBytes || s.hasAborted.Load():
		return errSyncFirst
	}
	p, err := sc.bytesAtPos(int(sc.end - sc.pos))
	if err == nil {
		_, err = f.WriteAt(p, sc.pos)
	}
	return err
}

// checkBatches walks a segment from file position pos on and adds its batches to the index x. It
// verifies the checksums of the batches above the recovery point.
func (r *recovery) checkBatches(s *segment, x *memIndex, f vfs.File, pos, recoveryPoint int64) (tail, error) {
	sc := newScan(f, s.path, pos, s.size.Load(), s.base, recoverChunk)
	defer sc.close()
	sc.sparse = true
	interval := int(r.dir.log.config.Load().IndexIntervalBytes)
	t := tail{pos: pos, next: s.base, epoch: -1}
	for {
		h, err := sc.header()
		if err == io.EOF {
			return t, nil
		}
		if err == nil && h.NextOffset() > recoveryPoint {
			sc.sparse = false
			h, err = r.checkBatch(sc, h, t)
		}
		if err != nil {
			return t, err
		}
		if h.LastOffset()-s.base > files.MaxRelOffset {
			return t, sc.errCorrupt("offset is too far from the segment's base offset", s.base, h.LastOffset())
		}
		x.add(int32(h.LastOffset()-s.base), sc.pos, h.Size(), h.MaxTimestamp(), interval)
		sc.skip(h)
		t.pos, t.next = sc.pos, sc.next
	}
}

// checkBatch verifies the current batch: its checksum, and its base offset and leader epoch, which
// the checksum does not cover.
func (r *recovery) checkBatch(sc *scan, h batch.Batch, t tail) (batch.Batch, error) {
	b, err := sc.wholeBatch(h)
	if err == nil {
		err = sc.verifyChecksum(b)
	}
	if err != nil {
		return nil, err
	}
	r.compacted = r.compacted || wasCompacted(b)
	if base := b.BaseOffset(); base > t.next && !r.gaps.allowsGapBefore(base) && !r.mayHaveGaps() {
		// The batch has an unexplained gap before it. After a real gap, the next batch follows this
		// one. If this batch's base offset is corrupt instead, the next batch has a lower offset.
		b = slices.Clone(b[:batch.HeaderSize]) // peek overwrites the buffer that b points into
		next, ok, err := sc.peek(b)
		if i := segmentOf(r.segs, t.next) + 1; !ok && i < len(r.segs) {
			next.base, ok = r.segs[i].base, true
		}
		if err != nil {
			return nil, err
		}
		if !ok || next.base < b.NextOffset() {
			return nil, sc.errCorrupt("unexpected gap in offsets", t.next, base)
		}
		r.compacted = true
	}
	if n := len(r.epochs); n > 0 && b.LeaderEpoch() >= 0 && b.LeaderEpoch() < r.epochs[n-1].Epoch {
		return nil, &files.CorruptError{
			Path: sc.path, Pos: sc.pos, Reason: "batch has a lower leader epoch than the previous batch",
			Want: int64(r.epochs[n-1].Epoch), Got: int64(b.LeaderEpoch()), Intact: true,
		}
	}
	if n := len(r.epochs); b.LeaderEpoch() >= 0 && (n == 0 || b.LeaderEpoch() > r.epochs[n-1].Epoch) {
		r.epochs = append(r.epochs, files.EpochStart{Epoch: b.LeaderEpoch(), Start: b.BaseOffset()})
	}
	return b, nil
}

// wasCompacted reports whether compaction has removed records from b.
func wasCompacted(b batch.Batch) bool { return b.RecordCount() <= b.LastOffsetDelta() }

// recoverGapAfter handles a gap after segment i. Above the recovery point, a power loss can explain
// the gap: the end of this file did not reach the disk, although the next file did. The later
// segments are then removed. Any other unexplained gap is corruption.
func (r *recovery) recoverGapAfter(i int) error {
	next, end := r.segs[i+1].base, r.tail.next
	bad := r.checkBoundary(r.segs[i].base, r.tail, next, r.mayHaveGaps() || next-end > files.MaxRelOffset)
	if bad == nil {
		if end < next {
			r.lastSegmentGap = next
		}
		return nil
	}
	if _, orphan := r.orphanIndexIn(end, next); orphan || r.o.SameBoot || end > next || end < r.scannedFrom {
		return bad
	}
	return r.dropSegments(i + 1)
}

// truncateTornTail truncates segment i after its last valid batch and drops all later segments, if
// the remaining bytes are an incomplete write. Otherwise they are corruption, and it returns its
// parameter bad, which is the error of the invalid batch at t.
func (r *recovery) truncateTornTail(i int, f vfs.File, t tail, bad error) error {
	s, later := r.segs[i], r.segs[i+1:]
	rest, err := s.readBadTail(f, t)
	if err != nil {
		return err
	}
	if complete := rest.isAllZeros() && len(later) > 0 && later[0].base == t.next; !complete {
		if err := r.mayTruncate(rest, later, bad); err != nil {
			return err
		}
		if err := r.dropSegments(i + 1); err != nil {
			return err
		}
	}
	if !rest.isAllZeros() {
		r.o.Logger.Warn("truncating an incomplete write at the end of the log",
			"file", s.path, "pos", t.pos, "bytes", s.size.Load()-t.pos)
	}
	if err := f.Truncate(t.pos); err != nil {
		return err
	}
	s.size.Store(t.pos)
	r.unsynced = true
	return nil
}

// mayTruncate returns nil if the first invalid batch, the bytes after it and the later segments may
// be removed. Otherwise it returns the error that describes the corruption, which is usually its
// parameter bad.
func (r *recovery) mayTruncate(rest *badTail, later []*segment, bad error) error {
	if c, ok := errors.AsType[*files.CorruptError](bad); rest.next < r.scannedFrom || ok && c.Intact {
		return bad
	}
	if !r.o.SameBoot {
		if lost, err := rest.explainedByPowerLoss(later); err != nil || !lost {
			return cmp.Or(err, bad)
		}
		return nil
	}
	if len(later) > 0 || !rest.isInterruptedWrite() {
		return bad
	}
	if short := r.checkEnd(rest.s.base, rest.tail); short != nil {
		return short
	}
	if rest.isAllZeros() || rest.endsAtPage() {
		return nil
	}
	return r.reportPossibleLoss("%s ends inside the batch at position %d", rest.s.path, rest.pos)
}

// dropSegments removes the segments from i on, the last one first, so that a crash in between leaves no gap.
func (r *recovery) dropSegments(i int) error {
	for n := len(r.segs) - 1; n >= i; n-- {
		s := r.segs[n]
		r.o.Logger.Warn("removing a segment that follows an incomplete write", "file", s.path, "bytes", s.size.Load())
		s.retire()
		if err := errors.Join(removeFiles(r.dir.fs, r.dir.path, s.base), r.dir.fs.SyncDir(r.dir.path)); err != nil {
			return err
		}
		r.unsynced = true
	}
	r.segs = r.segs[:i]
	return nil
}
