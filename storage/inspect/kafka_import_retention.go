package inspect

import (
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// SegmentFile is a segment of a log that is not open.
type SegmentFile struct {
	Base, Bytes int64

	fs       vfs.FS
	dir      string
	next     int64 // the base of the next segment; 0 for the last
	modified time.Time
}

// ListSegments lists a log's segments that are not empty, oldest first.
func ListSegments(fsys vfs.FS, dir string) (all []SegmentFile, _ error) {
	bases, err := ListBaseOffsets(fsys, dir, files.SuffixLog)
	for i, base := range bases {
		info, err := fsys.Stat(files.SegmentPath(dir, base, files.SuffixLog))
		if err != nil {
			return nil, err
		}
		s := SegmentFile{Base: base, Bytes: info.Size(), fs: fsys, dir: dir, modified: info.ModTime()}
		if i+1 < len(bases) {
			s.next = bases[i+1]
		}
		if s.Bytes > 0 {
			all = append(all, s)
		}
	}
	return all, err
}

// Closed reports whether a later segment follows, and returns its base.
func (s SegmentFile) Closed() (end int64, ok bool) { return s.next, s.next > 0 }

// OlderThan reports whether retention at the time now would consider the segment older than limit.
// If so, end is the offset after the segment. The records are read only if the time index is
// inconclusive: after a crash, the last segment's index does not include the newest records.
func (s SegmentFile) OlderThan(limit, now time.Time) (older bool, end int64, err error) {
	isOlder := func(newest int64) bool {
		if newest < 0 || newest > now.UnixMilli() {
			return s.modified.Before(limit)
		}
		return newest < limit.UnixMilli()
	}
	index, err := files.ReadIfExists(s.fs, files.SegmentPath(s.dir, s.Base, files.SuffixTimeIndex))
	if err != nil {
		return false, 0, err
	}
	if entries, whole := files.DecodeTimeIndex(index, files.MaxRelOffset); whole && len(entries) > 0 {
		if older = isOlder(entries[len(entries)-1].Timestamp); !older || s.next > 0 {
			return older, s.next, nil
		}
	}
	newest, path := int64(-1), files.SegmentPath(s.dir, s.Base, files.SuffixLog)
	err = commitlog.WalkSegmentFile(s.fs, path, s.Base, func(_ int64, b batch.Batch, bad error) error {
		if bad == nil { // recovery reports the corruption
			newest, end = max(newest, b.MaxTimestamp()), b.NextOffset()
		}
		return nil
	})
	return isOlder(newest), max(end, s.Base, s.next), err
}
