package commitlog

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
	"github.com/karstlog/karst/storage/producer"
)

// CorruptionScan reads every batch of a log that is not in use, and lists the corrupt ranges. The
// offline tools Verify and Repair of package inspect share it, so that Repair fixes exactly what
// Verify reports.
//
// Recovery stops at the first corruption and trusts what lies below the recovery point. This scan
// does neither: after a corrupt range it searches for the next valid batch and continues, so that a
// repair discards only the records that cannot be read. Call NewCorruptionScan, then ScanSegment
// for each segment, then CheckLogEnd. Only FillOffsetGaps changes files.
type CorruptionScan struct {
	completenessCheck
	Entries  []fs.DirEntry
	absent   bool       // the directory is missing
	swapping bool       // a compaction was interrupted: segments are absent until Open completes it
	stored   *epochList // the epochs in the epoch file; may be empty

	Visit func(b batch.Batch, base, pos int64) // called with each valid batch; may be nil

	end            tail  // how far the scan has come, with the epoch of the last valid batch
	compacted      bool  // the log shows signs of compaction
	lastSegmentGap int64 // base of the last segment with a legitimate gap before it
	Found          []RepairTarget
	bounded        int // how many of Found have a valid batch after them

	lostPrefix incomplete.Range // the offsets that are lost before the first segment
	// compactionGaps holds the gaps between segments that compaction explains. If the log has
	// shrunk, any of them may be a lost segment instead.
	compactionGaps []RepairTarget
	shrunk         bool
}

// CorruptRange is a range of offsets whose records cannot be read.
type CorruptRange struct {
	File     string // name within the directory; empty for the directory itself
	Pos      int64  // position at which the corruption begins
	Bytes    int64  // number of corrupt bytes
	From, To int64  // offsets, To exclusive; equal when only a torn tail was truncated
	Reason   string
}

// RepairTarget is one corrupt range, with the details that a repair needs.
type RepairTarget struct {
	CorruptRange
	Segment   int64 // base offset of the segment that a repair must rewrite; -1 for none
	At        int64 // position in that segment
	Epoch     int32 // leader epoch of the batch before the corruption
	nextEpoch int32 // leader epoch of the batch after the corruption, or the highest possible
}

// NewCorruptionScan lists the partition's directory. absent indicates that the directory is known
// to be missing.
func NewCorruptionScan(o Options, absent bool) (s *CorruptionScan, err error) {
	fsys, dir := o.FS, o.Dir
	s = &CorruptionScan{o: &o, gaps: newGapMarks(), absent: absent, end: tail{epoch: -1}}
	if s.Entries, err = fsys.ReadDir(dir); err != nil && !s.absent {
		return nil, err
	}
	s.gaps.read(s.Entries)
	swaps, _ := swapsIn(s.Entries)
	// The leader epoch file is optional here: it only helps to determine which batch is corrupt.
	starts, _ := files.ReadEpochFile(fsys, filepath.Join(dir, files.EpochFile))
	s.swapping, s.stored = len(swaps) > 0, &epochList{starts: starts, current: files.EpochStart{Epoch: -1}}
	if s.dirListing, err = parseDirListing(s.Entries); err != nil {
		return nil, err
	}
	if bad := s.checkStart(); bad != nil && !s.swapping {
		s.addCorruption(bad, -1, tail{next: s.requiredStart(), epoch: -1}, s.Bases[0], 0)
		s.lostPrefix = incomplete.Range{From: s.requiredStart(), To: s.Bases[0]}
	}
	bad, err := s.checkArchivedProducers()
	if bad != nil {
		s.addCorruption(bad, -1, tail{next: s.Bases[0]}, s.Bases[0], 0)
	}
	return s, err
}

// addCorruption records n corrupt bytes that begin at t, in the segment with the given base offset.
// to is the offset at which the log continues.
func (s *CorruptionScan) addCorruption(bad *files.CorruptError, base int64, t tail, to, n int64) {
	r := CorruptRange{Pos: bad.Pos, Bytes: n, From: t.next, To: max(t.next, to), Reason: bad.Detail()}
	if bad.Path != s.o.Dir {
		r.File = filepath.Base(bad.Path)
	}
	highest := s.stored.at(noLimit)
	if s.suspectEpoch {
		highest = t.epoch
	} else if s.o.AtShutdown != nil {
		highest = s.o.AtShutdown.Epoch
	}
	s.Found = append(s.Found, RepairTarget{r, base, t.pos, t.epoch, highest})
}

// mayHaveGaps reports whether compaction may have left offset gaps that no file records, as Kafka's
// compaction does.
func (s *CorruptionScan) mayHaveGaps() bool {
	return !s.o.GapsTracked && (s.o.Cleaned > 0 || s.compacted)
}

// expectedEndOf is the offset up to which segment i should reach; 0 if that is unknown.
func (s *CorruptionScan) expectedEndOf(i int) int64 {
	if i+1 < len(s.Bases) {
		return s.Bases[i+1]
	}
	end, _ := s.recordedEnd()
	if s.offsetsGuaranteed() {
		return end
	}
	return 0
}

// scan opens segment i and passes a scan of its batches to the function use.
func (s *CorruptionScan) scan(i, chunk int, use func(*scan) error) error {
	path := s.path(s.Bases[i])
	f, err := s.o.FS.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	size, err := f.Size()
	if err != nil {
		return err
	}
	sc := newScan(f, path, 0, size, s.Bases[i], chunk)
	defer sc.close()
	return use(sc)
}

// ScanSegment scans segment i. Call it for each of Bases in order, then call CheckLogEnd.
func (s *CorruptionScan) ScanSegment(i int) error {
	if err := s.scan(i, recoverChunk, func(sc *scan) error { return s.checkBatches(i, sc) }); err != nil {
		return err
	}
	if i+1 == len(s.Bases) || s.swapping {
		return nil
	}
	next := s.Bases[i+1]
	if bad := s.checkBoundary(s.Bases[i], s.end, next, s.mayHaveGaps()); bad != nil {
		s.addCorruption(bad, s.Bases[i], s.end, next, 0)
	} else if s.end.next < next {
		s.lastSegmentGap = next
		gap := CorruptRange{From: s.end.next, To: next}
		s.compactionGaps = append(s.compactionGaps, RepairTarget{CorruptRange: gap, Epoch: s.end.epoch, nextEpoch: s.end.epoch})
	}
	return nil
}

func (s *CorruptionScan) checkBatches(i int, sc *scan) error {
	for {
		s.end.pos, s.end.next = sc.pos, sc.next
		b, err := s.nextBatch(i, sc)
		var bad *files.CorruptError
		switch {
		case err == nil:
			if s.Visit != nil {
				s.Visit(b, s.Bases[i], sc.pos)
			}
			s.compacted = s.compacted || b.BaseOffset() > sc.next
			s.end.epoch = max(s.end.epoch, b.LeaderEpoch())
			for ; s.bounded < len(s.Found); s.bounded++ {
				s.Found[s.bounded].nextEpoch = b.LeaderEpoch()
			}
			sc.skip(b)
		case err == io.EOF:
			return nil
		case !errors.As(err, &bad):
			return err
		default:
			if unused, err := zeroFrom(sc.f, sc.pos, sc.end); err != nil || unused {
				return err
			}
			if err := s.skipCorruption(i, sc, bad); err != nil {
				return err
			}
		}
	}
}

// nextBatch returns the current batch if it is valid. The checksum covers neither base offset nor leader epoch, so these
// are compared with the neighbours.
func (s *CorruptionScan) nextBatch(i int, sc *scan) (batch.Batch, error) {
	end := int64(noLimit)
	if i+1 < len(s.Bases) && !s.swapping {
		end = s.Bases[i+1]
	}
	b, err := sc.verifiedBatchBelow(end)
	if err != nil {
		return nil, err
	}
	s.compacted = s.compacted || wasCompacted(b)
	this, epoch := locate(b, sc.pos), s.end.epoch
	switch {
	case this.epoch >= 0 && this.epoch < epoch:
		return nil, sc.errCorrupt("batch has a lower leader epoch than the previous batch", int64(epoch), int64(this.epoch))
	case this.base == sc.next && this.epoch <= epoch:
		return b, nil
	}
	after, ok, err := s.batchAfter(i, sc, b)
	switch {
	case err != nil:
		return nil, err
	case ok && after.base < this.next && after.base >= sc.next+this.next-this.base,
		!ok && this.base > sc.next && !s.gaps.allowsGapBefore(this.base) && !s.mayHaveGaps():
		return nil, sc.errCorrupt("unexpected gap in offsets", sc.next, this.base)
	case s.suspectEpoch && this.epoch > epoch && (!ok || after.epoch < 0) && s.stored.at(noLimit) == this.epoch:
		return nil, sc.errCorrupt("leader epoch is newer than the partition's", 0, 0)
	case ok && after.epoch >= max(0, epoch) && after.epoch < this.epoch && s.stored.at(this.base) != this.epoch:
		return nil, sc.errCorrupt("unexpected jump in leader epoch", int64(after.epoch), int64(this.epoch))
	}
	return sc.bytesAtPos(int(this.size))
}

// batchAfter describes the batch after b, which may be in the next segment.
func (s *CorruptionScan) batchAfter(i int, sc *scan, b batch.Batch) (after locatedBatch, ok bool, err error) {
	if sc.pos+int64(len(b)) < sc.end || i+1 == len(s.Bases) {
		return sc.peek(b)
	}
	after = locatedBatch{base: s.Bases[i+1], epoch: -1}
	err = s.scan(i+1, headerChunk, func(next *scan) error {
		if h, err := next.header(); err == nil { // an error is reported when that segment is scanned
			after.epoch = h.LeaderEpoch()
		}
		return nil
	})
	return after, true, err
}

// skipCorruption records the corruption at the current position and advances to the next valid
// batch.
func (s *CorruptionScan) skipCorruption(i int, sc *scan, bad *files.CorruptError) (err error) {
	if sc.pos, err = nextValidBatch(sc.f, sc.path, sc.pos+1, sc.end, sc.next+1); err != nil {
		return err
	}
	to := s.expectedEndOf(i)
	if sc.pos < sc.end {
		h, err := sc.header()
		if err != nil {
			return err
		}
		to = h.BaseOffset()
	}
	s.addCorruption(bad, s.Bases[i], s.end, to, sc.pos-s.end.pos)
	sc.next = max(sc.next, to)
	return nil
}

// CheckLogEnd compares the end of the log with the checkpoints and the clean shutdown marker.
func (s *CorruptionScan) CheckLogEnd() {
	last, named := int64(-1), s.o.LogStart
	if n := len(s.Bases); n > 0 {
		last, named = s.Bases[n-1], s.Bases[n-1]
	} else {
		s.end.next = named
	}
	bad, to := s.checkEnd(named, s.end), s.expectedEndOf(len(s.Bases))
	if s.absent {
		bad, to = files.MissingDirectoryError(s.o.Dir), max(to, s.o.HighWatermark)
	}
	if bad != nil {
		s.addCorruption(bad, last, s.end, to, 0)
		if last < 0 {
			s.lostPrefix = incomplete.Range{From: s.requiredStart(), To: to}
		}
	} else if bad := s.checkSize(); bad != nil && len(s.Found) == 0 {
		s.addCorruption(bad, -1, s.end, 0, 0)
		s.shrunk = true
	}
}

// ScannedEndOffset returns the offset up to which the scan has read the log.
func (s *CorruptionScan) ScannedEndOffset() int64 { return s.end.next }

// PlaceholderBatches returns the empty batches that occupy the offsets of a corrupt range. They get
// the leader epochs of the lost records, as far as the epoch file has them. A backup or a mirror
// compares epochs, and would treat different ones as a divergent log.
func (s *CorruptionScan) PlaceholderBatches(f RepairTarget) (batches []byte) {
	for from := f.From; from < f.To; {
		to := f.To
		for _, e := range s.stored.starts {
			if e.Start > from {
				to = min(to, e.Start)
			}
		}
		f.Epoch = max(f.Epoch, min(s.stored.at(from), f.nextEpoch))
		batches, from = append(batches, batch.NewGapFiller(from, to, f.Epoch)...), to
	}
	return batches
}

// fillSegments writes the fillers of a corrupt range as separate segments. It begins with the last,
// so that an interruption leaves a shorter gap in the same place.
func (s *CorruptionScan) fillSegments(f RepairTarget) error {
	for from := f.From; from < f.To; f.To = f.From {
		f.From = max(from, f.To-files.MaxRelOffset)
		if err := vfs.WriteAtomic(s.o.FS, s.path(f.From), s.PlaceholderBatches(f)); err != nil {
			return err
		}
	}
	return nil
}

// FillOffsetGaps puts fillers in the place of lost segments, and records the offset gaps that
// remain, so that Open accepts them. first is the base offset of the first segment that is left.
func (s *CorruptionScan) FillOffsetGaps(first int64) error {
	var lost []RepairTarget
	var err error
	if s.shrunk {
		lost = s.compactionGaps
	}
	if first > s.requiredStart() { // see dropFillersOverArchive
		err = errors.Join(s.ensureSnapshot(first), s.gaps.lost.set(s.o.FS, s.o.Dir, first))
	}
	if !s.lostPrefix.Empty() {
		f := s.Found[0]
		f.From, first = s.lostPrefix.From, s.lostPrefix.From
		lost = append(lost, f)
	}
	if s.gaps.archived.get() > 0 {
		err = errors.Join(err, s.ensureSnapshot(first))
	}
	for i := 0; err == nil && i < len(lost); i++ {
		err = s.fillSegments(lost[i])
	}
	err = errors.Join(err, s.gaps.deleted.raise(s.o.FS, s.o.Dir, min(first, s.recordedStart())))
	err = errors.Join(err, s.gaps.compacted.raise(s.o.FS, s.o.Dir, s.lastSegmentGap))
	if s.compacted {
		err = errors.Join(err, s.gaps.skipped.raise(s.o.FS, s.o.Dir, s.end.next))
	}
	return err
}

// ensureSnapshot writes an empty producer snapshot at offset first, unless an intact one exists.
// The producer state of the earlier records is then lost.
func (s *CorruptionScan) ensureSnapshot(first int64) error {
	path := files.SegmentPath(s.o.Dir, first, files.SuffixSnapshot)
	if intact, err := snapshotIntact(s.o.FS, path); intact || err != nil {
		return err
	}
	return vfs.WriteAtomic(s.o.FS, path, producer.EncodeSnapshot(producer.NewState(1)))
}
