package storage

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/karstlog/karst/protocol/batch"
)

// survey reads every batch of a log that is not in use and lists the damage. Verify and Repair share it, so that Repair
// mends exactly what Verify reports.
type survey struct {
	completeness
	entries  []fs.DirEntry
	absent   bool       // the directory is missing
	swapping bool       // a compaction was interrupted: segments are absent until Open completes it
	stored   *epochList // from the epoch file; may be empty

	visit func(b batch.Batch, base, pos int64) // called with each sound batch; may be nil

	end         tail  // behind the last sound batch or damage; the epoch is that of the last sound batch
	thinned     bool  // compaction has left traces
	lastSeamGap int64 // base of the last segment with a legitimate gap in front of it
	found       []finding
}

// Repaired is a range of offsets whose records Repair gave up.
type Repaired struct {
	File     string // name within the directory; empty for the directory itself
	Pos      int64  // where the damage begins
	Bytes    int64  // of it
	From, To int64  // offsets, To exclusive; equal when only a torn tail was cut off
	Reason   string
}

// finding is one damaged place.
type finding struct {
	Repaired
	in    int64 // base of the segment that is rewritten for it; -1 for none
	at    int64 // position in that segment
	epoch int32 // of the batch in front of it
}

// newSurvey lists the partition's directory. absent says that it is known to be missing.
func newSurvey(o Options, absent bool) (s *survey, err error) {
	fsys, dir := o.FS, o.Dir
	s = &survey{completeness: completeness{o: &o, gaps: newGapMarks()}, absent: absent, end: tail{epoch: -1}}
	if s.entries, err = fsys.ReadDir(dir); err != nil && !s.absent {
		return nil, err
	}
	s.gaps.read(s.entries)
	swaps, _ := swapsIn(s.entries)
	starts, _ := ReadEpochFile(fsys, filepath.Join(dir, epochFileName)) // it only helps to tell which batch is damaged
	s.swapping, s.stored = len(swaps) > 0, &epochList{starts: starts, lead: EpochStart{Epoch: -1}}
	if s.layout, err = readLayout(s.entries); err != nil {
		return nil, err
	}
	if bad := s.checkStart(); bad != nil && !s.swapping {
		s.add(bad, -1, tail{next: s.leastStart()}, s.bases[0], 0)
	}
	return s, nil
}

// add records damage of n bytes at t in the segment at base. The log goes on at offset to.
func (s *survey) add(bad *CorruptError, base int64, t tail, to, n int64) {
	r := Repaired{Pos: bad.Pos, Bytes: n, From: t.next, To: max(t.next, to), Reason: bad.what()}
	if bad.Path != s.o.Dir {
		r.File = filepath.Base(bad.Path)
	}
	s.found = append(s.found, finding{r, base, t.pos, t.epoch})
}

// excused reports whether compaction may have left gaps without marks.
func (s *survey) excused() bool { return !s.o.Tracked && (s.o.Cleaned > 0 || s.thinned) }

// limit is the offset up to which segment i should reach; 0 if that is not known.
func (s *survey) limit(i int) int64 {
	if i+1 < len(s.bases) {
		return s.bases[i+1]
	}
	if end, _ := s.recordedEnd(); s.binding() {
		return end
	}
	return 0
}

// scan opens segment i for the time of use.
func (s *survey) scan(i, chunk int, use func(*scan) error) error {
	path := s.path(s.bases[i])
	f, err := s.o.FS.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	size, err := f.Size()
	if err != nil {
		return err
	}
	sc := newScan(f, path, 0, size, s.bases[i], chunk)
	defer sc.close()
	return use(sc)
}

// segment surveys segment i. The caller goes through the segments in order and then calls finish.
func (s *survey) segment(i int) error {
	if err := s.scan(i, recoverChunk, func(sc *scan) error { return s.batches(i, sc) }); err != nil {
		return err
	}
	if i+1 == len(s.bases) || s.swapping {
		return nil
	}
	next := s.bases[i+1]
	if bad := s.checkSeam(s.bases[i], s.end, next, s.excused()); bad != nil {
		s.add(bad, s.bases[i], s.end, next, 0)
	} else if s.end.next < next {
		s.lastSeamGap = next
	}
	return nil
}

func (s *survey) batches(i int, sc *scan) error {
	for {
		s.end.pos, s.end.next = sc.pos, sc.next
		b, err := s.nextBatch(i, sc)
		var bad *CorruptError
		switch {
		case err == nil:
			if s.visit != nil {
				s.visit(b, s.bases[i], sc.pos)
			}
			s.thinned = s.thinned || b.BaseOffset() > sc.next
			s.end.epoch = max(s.end.epoch, b.LeaderEpoch())
			sc.skip(b)
		case err == io.EOF:
			return nil
		case !errors.As(err, &bad):
			return err
		default:
			if unused, err := zeroFrom(sc.f, sc.pos, sc.end); err != nil || unused {
				return err
			}
			if err := s.skipDamage(i, sc, bad); err != nil {
				return err
			}
		}
	}
}

// nextBatch returns the batch at hand if it is sound. The checksum covers neither base offset nor leader epoch, so these
// are compared with the neighbours.
func (s *survey) nextBatch(i int, sc *scan) (batch.Batch, error) {
	end := int64(noLimit)
	if i+1 < len(s.bases) && !s.swapping {
		end = s.bases[i+1]
	}
	b, err := sc.checkedBelow(end)
	if err != nil {
		return nil, err
	}
	s.thinned = s.thinned || thinned(b)
	this, epoch := locate(b, sc.pos), s.end.epoch
	switch {
	case this.epoch >= 0 && this.epoch < epoch:
		return nil, sc.bad("leader epoch goes back", int64(epoch), int64(this.epoch))
	case this.base == sc.next && this.epoch <= epoch:
		return b, nil
	}
	after, ok, err := s.following(i, sc, b)
	switch {
	case err != nil:
		return nil, err
	case ok && after.base < this.next && after.base >= sc.next+this.next-this.base,
		!ok && this.base > sc.next && !s.gaps.allowsJump(this.base) && !s.excused():
		return nil, sc.bad("offset jumps", sc.next, this.base)
	case s.disputed && this.epoch > epoch && (!ok || after.epoch < 0) && s.stored.at(noLimit) == this.epoch:
		return nil, sc.bad("leader epoch is newer than the partition's", 0, 0)
	case ok && after.epoch >= max(0, epoch) && after.epoch < this.epoch && s.stored.at(this.base) != this.epoch:
		return nil, sc.bad("leader epoch jumps", int64(after.epoch), int64(this.epoch))
	}
	return sc.fill(int(this.size))
}

// following describes the batch behind b, which may be in the next segment.
func (s *survey) following(i int, sc *scan, b batch.Batch) (after located, ok bool, err error) {
	if sc.pos+int64(len(b)) < sc.end || i+1 == len(s.bases) {
		return sc.peek(b)
	}
	after = located{base: s.bases[i+1], epoch: -1}
	err = s.scan(i+1, headerChunk, func(next *scan) error {
		if h, err := next.header(); err == nil { // its own turn reports errors
			after.epoch = h.LeaderEpoch()
		}
		return nil
	})
	return after, true, err
}

// skipDamage records the damage at hand and moves on to the next sound batch.
func (s *survey) skipDamage(i int, sc *scan, bad *CorruptError) (err error) {
	if sc.pos, err = nextSound(sc.f, sc.path, sc.pos+1, sc.end, sc.next+1); err != nil {
		return err
	}
	to := s.limit(i)
	if sc.pos < sc.end {
		h, err := sc.header()
		if err != nil {
			return err
		}
		to = h.BaseOffset()
	}
	s.add(bad, s.bases[i], s.end, to, sc.pos-s.end.pos)
	sc.next = max(sc.next, to)
	return nil
}

// finish compares the end of the log with what is recorded.
func (s *survey) finish() {
	last, named := int64(-1), s.o.LogStart
	if n := len(s.bases); n > 0 {
		last, named = s.bases[n-1], s.bases[n-1]
	} else {
		s.end.next = named
	}
	bad, to := s.checkEnd(named, s.end), s.limit(len(s.bases))
	if s.absent {
		bad, to = missingDirectory(s.o.Dir), max(to, s.o.HighWatermark)
	}
	if bad != nil {
		s.add(bad, last, s.end, to, 0)
	} else if bad := s.checkSize(); bad != nil && len(s.found) == 0 {
		s.add(bad, -1, s.end, 0, 0)
	}
}

// markGaps makes Open accept the gaps that remain.
func (s *survey) markGaps(first int64) error {
	err := errors.Join(s.gaps.deleted.raise(s.o.FS, s.o.Dir, first), s.gaps.compacted.raise(s.o.FS, s.o.Dir, s.lastSeamGap))
	if s.thinned {
		err = errors.Join(err, s.gaps.skipped.raise(s.o.FS, s.o.Dir, s.end.next))
	}
	return err
}
