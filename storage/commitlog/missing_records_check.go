package commitlog

import (
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/karstlog/karst/storage/files"
)

// dirListing is what the listing of a partition's directory shows, without opening a file.
type dirListing struct {
	Bases        []int64       // base offsets of the .log files, ascending
	orphans      []int64       // base offsets of index files without a .log file, ascending
	Size         int64         // bytes of all .log files
	infos        []fs.FileInfo // the file info of each .log file, in the order of Bases
	hasEpochFile bool          // there is an epoch file, so the log has held records
	suspectEpoch bool          // suspectEpochFile exists
	repaired     bool          // a repair has replaced a segment and kept the original file
}

func parseDirListing(entries []fs.DirEntry) (dirListing, error) {
	var y dirListing
	for _, e := range entries {
		y.hasEpochFile = y.hasEpochFile || e.Name() == files.EpochFile
		y.suspectEpoch = y.suspectEpoch || e.Name() == suspectEpochFile
		switch base, suffix, ok := files.ParseSegmentName(e.Name()); {
		case !ok:
		case suffix == files.SuffixLog:
			info, err := e.Info()
			if err != nil {
				return y, err
			}
			y.Bases, y.Size = append(y.Bases, base), y.Size+info.Size()
			y.infos = append(y.infos, info)
		case suffix == files.SuffixIndex || suffix == files.SuffixTimeIndex:
			y.orphans = append(y.orphans, base)
		case suffix == files.SuffixLog+files.SuffixCorrupt:
			y.repaired = true
		}
	}
	y.orphans = slices.DeleteFunc(slices.Compact(y.orphans), func(base int64) bool {
		_, found := slices.BinarySearch(y.Bases, base)
		return found
	})
	return y, nil
}

// orphanIndexIn returns the first base offset in [from, to) that has an index file but no .log
// file.
func (y *dirListing) orphanIndexIn(from, to int64) (base int64, ok bool) {
	if i, _ := slices.BinarySearch(y.orphans, from); i < len(y.orphans) && y.orphans[i] < to {
		return y.orphans[i], true
	}
	return 0, false
}

// completenessCheck detects records that are missing from a log. Checksums cannot do that: a log
// that has lost a whole segment, or the end of a file, contains only valid batches. A replica that
// served such a log as complete could make the other replicas truncate theirs.
//
// So the checks compare the files with what was recorded about them: the checkpoints, the clean
// shutdown marker, the gap marks, and index files whose segment is missing. Each check returns nil
// or the corruption that it found, and changes nothing. Open and the offline CorruptionScan share
// the checks, so that they agree on what counts as corruption.
type completenessCheck struct {
	dirListing
	o    *Options
	gaps *gapMarks
}

func (c *completenessCheck) path(base int64) string {
	return files.SegmentPath(c.o.Dir, base, files.SuffixLog)
}

func (c *completenessCheck) errMissingOffsets(from, to int64) *files.CorruptError {
	return &files.CorruptError{Path: c.path(from), Reason: fmt.Sprintf("segment is missing: no file contains offsets "+
		"%d to %d", from, to-1)}
}

// requiredStart returns the offset from which the local segments must have the log's records.
func (c *completenessCheck) requiredStart() int64 {
	start := c.recordedStart()
	if c.o.AtShutdown == nil {
		start = max(start, c.gaps.deleted.get())
	}
	return max(start, c.gaps.archived.get())
}

// recordedStart returns the log start offset from the clean shutdown marker or the checkpoint.
func (c *completenessCheck) recordedStart() int64 {
	if c.o.AtShutdown != nil {
		return c.o.AtShutdown.Start
	}
	return c.o.LogStart
}

// lowestStart returns the lowest possible log start offset, if the first segment begins at offset
// first. Only a tiered log can start below its first segment.
func (c *completenessCheck) lowestStart(first int64) int64 {
	if c.gaps.archived.get() < first {
		return first
	}
	return min(first, c.gaps.deleted.get())
}

// recordedEnd returns the offset that the log is known to have reached, and a name for that offset
// to use in error messages. The high watermark counts only if there was no power loss, because the
// records below it need not be synced.
func (c *completenessCheck) recordedEnd() (int64, string) {
	switch o := c.o; {
	case o.AtShutdown != nil:
		return o.AtShutdown.End, "end offset at the last clean shutdown"
	case o.SameBoot && o.HighWatermark > o.RecoveryPoint:
		return o.HighWatermark, "recorded high watermark"
	}
	return c.o.RecoveryPoint, "recovery point"
}

// offsetsGuaranteed reports whether the log must match the offsets in the checkpoints and the
// shutdown marker. Otherwise those offsets are only hints.
func (c *completenessCheck) offsetsGuaranteed() bool { return c.o.GapsTracked || c.o.AtShutdown != nil }

func (c *completenessCheck) checkStart() *files.CorruptError {
	// Only Karst, and not Kafka, writes the file that records segments deleted by local retention.
	archived := c.gaps.archived.get() > max(c.recordedStart(), c.gaps.deleted.get())
	if start := c.requiredStart(); (c.offsetsGuaranteed() || archived) && len(c.Bases) > 0 && c.Bases[0] > start {
		return c.errMissingOffsets(start, c.Bases[0])
	}
	return nil
}

// checkBoundary compares t, the end of the segment at base, with next, the base offset of the
// following segment. mayHaveGaps indicates that a program that writes no gap marks, such as Kafka,
// may have compacted the log.
func (c *completenessCheck) checkBoundary(base int64, t tail, next int64, mayHaveGaps bool) *files.CorruptError {
	if t.next > next {
		return &files.CorruptError{Path: c.path(next), Reason: "segment overlaps the previous one", Want: t.next, Got: next}
	}
	if orphan, ok := c.orphanIndexIn(t.next, next); ok {
		return c.errMissingOffsets(orphan, next)
	}
	if t.next == next || mayHaveGaps || next <= c.gaps.compacted.get() {
		return nil
	}
	return &files.CorruptError{
		Path: c.path(base), Pos: t.pos,
		Reason: fmt.Sprintf("the file is truncated or the next segment is missing: no file contains offsets %d to %d",
			t.next, next-1),
	}
}

// checkEnd checks the end of the log, which lies in the segment at base.
func (c *completenessCheck) checkEnd(base int64, t tail) *files.CorruptError {
	if want, record := c.recordedEnd(); t.next < want && c.offsetsGuaranteed() {
		return &files.CorruptError{Path: c.path(base), Pos: t.pos, Reason: "log ends below its " + record, Want: want, Got: t.next}
	}
	// A truncation removes a segment's index files before its .log file. So unless a power loss has
	// reordered the removals, an index file beyond the log end shows that a segment was lost.
	if orphan, ok := c.orphanIndexIn(t.next, noLimit); ok && c.o.GapsTracked && c.o.SameBoot && !c.o.CleanShutdown {
		return &files.CorruptError{Path: c.path(orphan), Reason: "segment is missing, but its index exists"}
	}
	return nil
}

// checkSize compares the log's size with its size at the last clean shutdown. That detects a loss
// in the compacted part of a log, where gaps in the offsets are normal. A log that an earlier
// version has repaired is exempt, because that repair shrank files and left the shutdown marker in
// place.
func (c *completenessCheck) checkSize() *files.CorruptError {
	if e := c.o.AtShutdown; e != nil && c.Size < e.Size && (c.o.GapsTracked || !c.repaired) {
		return &files.CorruptError{
			Path: c.o.Dir, Pos: -1, Reason: "segments are smaller than at the last clean shutdown", Want: e.Size,
			Got: c.Size,
		}
	}
	return nil
}

// findEnd finds the end of a closed segment without loading its index. It scans from the last index
// entry, and scans the whole file only if that does not end at offset want.
func (s *segment) findEnd(want int64) (tail, error) {
	f, err := s.dir.fs.OpenFile(s.path, os.O_RDONLY, 0)
	if err != nil {
		return tail{}, err
	}
	defer func() { _ = f.Close() }()
	size := s.size.Load()
	if _, last, ok := s.peekOffsets(noLimit); ok {
		if t, err := s.extendIndex(newMemIndex(), f, int64(last.Pos), s.base, size); err == nil && t.next == want {
			return t, nil
		}
	}
	t, err := s.extendIndex(newMemIndex(), f, 0, s.base, size)
	// The segment has all its records, and the rest of the file is unused space.
	if files.IsCorrupt(err) && t.next == want {
		err = nil
	}
	return t, err
}
