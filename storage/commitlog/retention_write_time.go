package commitlog

import (
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/grace"
)

// A segment's write time is the modification time of its .log file. The grace period of time-based
// retention is measured from it, so it must be the time of the last append:
//
//   - The kernel sets it by the machine's clock, which may be wrong. The log therefore replaces it
//     with the time of Options.Wall, at a roll, at each retention check and when it is closed.
//   - Compaction, a move to another log directory and preallocation preserve it.

// saveWriteTimeLocked stores the time of the last append as the active segment's modification time.
func (w *writer) saveWriteTimeLocked() {
	if millis := w.unsavedWriteTime.Swap(0); millis != 0 {
		// After an error the file keeps the kernel's time, which is almost always the same.
		_ = w.fs().SetModTime(w.segments.active().path, time.UnixMilli(millis))
	}
}

// resize changes the length of the segment's file and preserves its modification time. No append to
// the segment may run meanwhile.
func (s *segment) resize(f vfs.File, size int64) error {
	written, statErr := s.modified()
	err := f.Truncate(size)
	if err == nil && statErr == nil {
		_ = s.dir.fs.SetModTime(s.path, time.UnixMilli(written)) // a later time only delays retention
	}
	return err
}

// writeTimeBound is a grace.WriteTimeBound that retention and the uploader can use concurrently.
type writeTimeBound struct {
	sync.Mutex
	grace.WriteTimeBound
}

// writeTime returns the time, in ms, from which the grace period of a segment is measured. end is
// the offset after the segment.
func (r *retention) writeTime(s *segment, end int64, now time.Time) (int64, error) {
	stored, err := s.modified()
	if err != nil {
		return 0, err
	}
	r.bound.Lock()
	defer r.bound.Unlock()
	return r.bound.CappedWriteTime(stored, end, r.hw.Load(), now), nil
}
