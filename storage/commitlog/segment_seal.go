package commitlog

import (
	"hash/crc32"
	"time"

	"github.com/karstlog/karst/storage/files"
)

// A time index gets no entry while the largest timestamp stays the same. So one that ends long
// before the offset index is either complete, or has lost its end: index files are not always
// synced, and Kafka's format has no checksum. Only a walk through the rest of the segment tells
// which, and a wrong guess would let retention delete records early.
//
// A seal spares that walk. It is a checksum of the entries of both files, taken when they are known
// to be complete: at a roll, a clean stop, a compaction, or after such a walk. It is stored as the
// nanoseconds of the time index's modification time. That needs no space and no sync, goes with the
// file, and leaves the files as Kafka writes them. If either file changes in any way, or is copied
// without its times, or if the file system rounds them, the segment is walked again.

// minSealBytes is how many bytes a load would have to scan after the time index's last entry before
// the index gets a checksum (a seal) that saves that scan.
const minSealBytes = 256 << 10

// indexChecksum returns the checksum that proves a segment's index files complete. needed is false
// if scanning the segment is so cheap that the index needs no checksum.
func indexChecksum(offsets []files.OffsetEntry, times []files.TimeEntry) (nanos int, needed bool) {
	if len(offsets) == 0 {
		return 0, false
	}
	var from files.OffsetEntry
	last := offsets[len(offsets)-1]
	if below := timesUpTo(times, last.Rel); len(below) > 0 {
		from, _ = searchOffsets(offsets, int64(below[len(below)-1].Rel))
	}
	if last.Pos-from.Pos < minSealBytes {
		return 0, false
	}
	sum := crc32.ChecksumIEEE(files.EncodeTimes(files.EncodeOffsets(nil, offsets), times))
	return 1 + int(sum%(1e9-1)), true
}

// storeIndexChecksum records that index files with exactly the entries of x are complete. It stores
// their checksum in the time index's modification time.
func (s *segment) storeIndexChecksum(x *memIndex) {
	if nanos, needed := indexChecksum(x.offsets.view(), x.times.view()); needed {
		at := time.Unix(s.dir.log.o.Wall().Unix()-1, int64(nanos))
		// Ignore the error: without the stored checksum, the next load just scans the segment.
		_ = s.dir.fs.SetModTime(s.stem+files.SuffixTime, at)
	}
}

// matchesIndexChecksum reports whether the entries from the index files match the checksum that
// storeIndexChecksum has stored, and are therefore complete.
func (s *segment) matchesIndexChecksum(offsets []files.OffsetEntry, times []files.TimeEntry) bool {
	nanos, needed := indexChecksum(offsets, times)
	if !needed {
		return false
	}
	info, err := s.dir.fs.Stat(s.stem + files.SuffixTime)
	return err == nil && info.ModTime().Nanosecond() == nanos
}
