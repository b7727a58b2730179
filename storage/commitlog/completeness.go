package commitlog

import (
	"encoding/binary"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/karstlog/karst/storage/files"
)

// layout is what the names and sizes of a partition's files say.
type layout struct {
	Bases        []int64       // of the .log files, ascending
	orphans      []int64       // bases of indexes without a .log file, ascending
	Size         int64         // of all .log files
	infos        []fs.FileInfo // of each of them
	hasEpochFile bool          // there is an epoch file: the log has held records
	disputed     bool          // see disputedFile
	repaired     bool          // Repair has replaced a file
}

func readLayout(entries []fs.DirEntry) (layout, error) {
	var y layout
	for _, e := range entries {
		y.hasEpochFile = y.hasEpochFile || e.Name() == files.EpochFile
		y.disputed = y.disputed || e.Name() == disputedFile
		switch base, suffix, ok := files.ParseSegmentName(e.Name()); {
		case !ok:
		case suffix == files.SuffixLog:
			info, err := e.Info()
			if err != nil {
				return y, err
			}
			y.Bases, y.Size = append(y.Bases, base), y.Size+info.Size()
			y.infos = append(y.infos, info)
		case suffix == files.SuffixIndex || suffix == files.SuffixTime:
			y.orphans = append(y.orphans, base)
		case suffix == files.SuffixLog+files.SuffixDamaged:
			y.repaired = true
		}
	}
	y.orphans = slices.DeleteFunc(slices.Compact(y.orphans), func(base int64) bool {
		_, found := slices.BinarySearch(y.Bases, base)
		return found
	})
	return y, nil
}

// orphanIn returns the first orphan in [from, to).
func (y *layout) orphanIn(from, to int64) (base int64, ok bool) {
	if i, _ := slices.BinarySearch(y.orphans, from); i < len(y.orphans) && y.orphans[i] < to {
		return y.orphans[i], true
	}
	return 0, false
}

// completeness compares a log's files with what is recorded about them. Its checks do no I/O and return nil or the
// damage. Open, Verify and Repair share them.
type completeness struct {
	layout
	o    *Options
	gaps *gapMarks
}

func (c *completeness) path(base int64) string {
	return files.SegmentPath(c.o.Dir, base, files.SuffixLog)
}

func (c *completeness) missing(from, to int64) *files.CorruptError {
	return &files.CorruptError{Path: c.path(from), Reason: fmt.Sprintf("segment is missing: offsets %d to %d are in no file", from, to-1)}
}

// requiredStart is the offset from which the log must have its records.
func (c *completeness) requiredStart() int64 {
	start := c.recordedStart()
	if c.o.CleanEnd == nil {
		start = max(start, c.gaps.deleted.get())
	}
	return max(start, c.gaps.archived.get())
}

// recordedStart is the log start according to the log directory.
func (c *completeness) recordedStart() int64 {
	if c.o.CleanEnd != nil {
		return c.o.CleanEnd.Start
	}
	return c.o.LogStart
}

// lowestStart is the lowest start that a log can have whose first segment begins at first.
func (c *completeness) lowestStart(first int64) int64 {
	if c.gaps.archived.get() < first {
		return first
	}
	return min(first, c.gaps.deleted.get())
}

// recordedEnd is the offset that the log had reached, and the record that says so. A power cut may take records below
// the high watermark, which need not be synced.
func (c *completeness) recordedEnd() (int64, string) {
	switch o := c.o; {
	case o.CleanEnd != nil:
		return o.CleanEnd.End, "end at the last clean stop"
	case o.SameBoot && o.HighWatermark > o.RecoveryPoint:
		return o.HighWatermark, "recorded high watermark"
	}
	return c.o.RecoveryPoint, "recovery point"
}

// offsetsGuaranteed reports whether the recorded offsets are guarantees and not only hints.
func (c *completeness) offsetsGuaranteed() bool { return c.o.Tracked || c.o.CleanEnd != nil }

func (c *completeness) checkStart() *files.CorruptError {
	archived := c.gaps.archived.get() > max(c.recordedStart(), c.gaps.deleted.get()) // no other program did that
	if start := c.requiredStart(); (c.offsetsGuaranteed() || archived) && len(c.Bases) > 0 && c.Bases[0] > start {
		return c.missing(start, c.Bases[0])
	}
	return nil
}

// checkBoundary compares the end of the segment at base with the base of the next one. mayHaveGaps says that a program
// that leaves no marks may have compacted the log.
func (c *completeness) checkBoundary(base int64, t tail, next int64, mayHaveGaps bool) *files.CorruptError {
	if t.next > next {
		return &files.CorruptError{Path: c.path(next), Reason: "segment overlaps the previous one", Want: t.next, Got: next}
	}
	if orphan, ok := c.orphanIn(t.next, next); ok {
		return c.missing(orphan, next)
	}
	if t.next == next || mayHaveGaps || next <= c.gaps.compacted.get() {
		return nil
	}
	return &files.CorruptError{
		Path: c.path(base), Pos: t.pos,
		Reason: fmt.Sprintf("the rest of the file or the next segment is missing: offsets %d to %d are in no file", t.next, next-1),
	}
}

// checkEnd checks the end of the log, which lies in the segment at base.
func (c *completeness) checkEnd(base int64, t tail) *files.CorruptError {
	if want, record := c.recordedEnd(); t.next < want && c.offsetsGuaranteed() {
		return &files.CorruptError{Path: c.path(base), Pos: t.pos, Reason: "log ends below its " + record, Want: want, Got: t.next}
	}
	// A truncation removes the indexes first. Only a power cut can reorder that.
	if orphan, ok := c.orphanIn(t.next, noLimit); ok && c.o.Tracked && c.o.SameBoot && !c.o.Clean {
		return &files.CorruptError{Path: c.path(orphan), Reason: "segment is missing, though its index is there"}
	}
	return nil
}

// checkSize finds what no offset shows after a clean shutdown: a loss in the compacted part of a log. The repair of earlier
// versions shrank files without removing the marker of the stop.
func (c *completeness) checkSize() *files.CorruptError {
	if e := c.o.CleanEnd; e != nil && c.Size < e.Size && (c.o.Tracked || !c.repaired) {
		return &files.CorruptError{
			Path: c.o.Dir, Pos: -1, Reason: "segments have fewer bytes than at the last clean stop", Want: e.Size,
			Got: c.Size,
		}
	}
	return nil
}

// findEnd finds the end of a closed segment, from its last index entry if that leads to offset want. It loads nothing.
func (s *segment) findEnd(want int64) (tail, error) {
	f, err := s.dir.fs.OpenFile(s.path, os.O_RDONLY, 0)
	if err != nil {
		return tail{}, err
	}
	defer func() { _ = f.Close() }()
	size := s.size.Load()
	if pos := s.lastIndexedPos(); pos > 0 && pos < size {
		if t, err := s.extend(newMemIndex(), f, pos, s.base, size); err == nil && t.next == want {
			return t, nil
		}
	}
	t, err := s.extend(newMemIndex(), f, 0, s.base, size)
	if files.IsCorrupt(err) && t.next == want { // all records are there; unused space follows
		err = nil
	}
	return t, err
}

// lastIndexedPos is the position in the last entry of a segment's index file, or 0 if that cannot be read.
func (s *segment) lastIndexedPos() int64 {
	f, err := s.dir.fs.OpenFile(s.stem+files.SuffixIndex, os.O_RDONLY, 0)
	if err != nil {
		return 0
	}
	defer func() { _ = f.Close() }()
	var pos [4]byte
	size, err := f.Size()
	if err != nil || size < files.OffsetEntrySize {
		return 0
	}
	if n, _ := f.ReadAt(pos[:], size-4); n < len(pos) {
		return 0
	}
	return int64(binary.BigEndian.Uint32(pos[:]))
}
