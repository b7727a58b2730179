package commitlog

import (
	"hash/crc32"
	"time"

	"github.com/karstlog/karst/storage/files"
)

// A time index gets no entry while the largest timestamp stays the same. So one that ends long
// before the offset index is either complete or truncated: index files are not always synced, and
// Kafka's format has no checksum. Only a scan of the rest of the segment can distinguish the two
// cases, and a wrong guess would let retention delete records early.
//
// A seal avoids that scan. It is a checksum of the entries of both files, taken when they are known
// to be complete: at a roll, a clean shutdown, a compaction, or after such a scan. It is stored as
// the nanoseconds of the time index's modification time. That needs no space and no sync, is
// renamed and deleted with the file, and leaves the content as Kafka writes it. If either file
// changes in any way, or is copied without its modification time, or if the file system rounds that
// time, the segment is scanned again.
//
// The offset index's modification time holds a second seal, of only the last entry of each file. It
// confirms the largest timestamp for a reader that does not load the files.

// minSealBytes is how many bytes a load would have to scan after the time index's last entry before
// the index gets a checksum (a seal) that saves that scan.
const minSealBytes = 256 << 10

// indexChecksum returns the checksum that confirms that a segment's index files are complete.
// needed is false if scanning the segment is so cheap that the index needs no checksum.
func indexChecksum(offsets []files.OffsetIndexEntry, times []files.TimeIndexEntry) (nanos int, needed bool) {
	if len(offsets) == 0 {
		return 0, false
	}
	var from files.OffsetIndexEntry
	last := offsets[len(offsets)-1]
	if below := timesUpTo(times, last.Rel); len(below) > 0 {
		from, _ = searchOffsets(offsets, int64(below[len(below)-1].Rel))
	}
	if last.Pos-from.Pos < minSealBytes {
		return 0, false
	}
	return entriesChecksum(offsets, times), true
}

func endsChecksum(last files.OffsetIndexEntry, largest files.TimeIndexEntry) int {
	return entriesChecksum([]files.OffsetIndexEntry{last}, []files.TimeIndexEntry{largest})
}

func entriesChecksum(offsets []files.OffsetIndexEntry, times []files.TimeIndexEntry) (nanos int) {
	return 1 + int(crc32.ChecksumIEEE(files.EncodeTimeIndex(files.EncodeOffsetIndex(nil, offsets), times))%(1e9-1))
}

// storeIndexChecksum records that index files with exactly the entries of x are complete. It stores
// both seals.
func (s *segment) storeIndexChecksum(x *memIndex) {
	seal := func(suffix string, nanos int) {
		// Ignore the error: without the stored checksum, the next load just scans the segment.
		_ = s.dir.fs.SetModTime(s.stem+suffix, time.Unix(s.dir.log.o.Wall().Unix()-1, int64(nanos)))
	}
	offsets := x.offsets.view()
	if nanos, needed := indexChecksum(offsets, x.times.view()); needed {
		seal(files.SuffixTimeIndex, nanos)
		seal(files.SuffixIndex, endsChecksum(offsets[len(offsets)-1], x.maxTime()))
	}
}

// matchesIndexChecksum reports whether the entries from the index files match the checksum that
// storeIndexChecksum has stored, and are therefore complete.
func (s *segment) matchesIndexChecksum(offsets []files.OffsetIndexEntry, times []files.TimeIndexEntry) bool {
	nanos, needed := indexChecksum(offsets, times)
	return needed && s.hasSeal(files.SuffixTimeIndex, nanos)
}

func (s *segment) hasSeal(suffix string, nanos int) bool {
	info, err := s.dir.fs.Stat(s.stem + suffix)
	return err == nil && info.ModTime().Nanosecond() == nanos
}
