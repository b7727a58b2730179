package commitlog

import (
	"fmt"

	"github.com/karstlog/karst/internal/vfs"
)

const (
	reserveFrom = 4 << 20
	reserveMax  = 32 << 20
)

// reserve asks for room ahead of the write of n bytes, once in many writes: a write into room that is there costs a
// fifth less than one that has to find some. It is half of what is used, and nothing for small segments, so that ten
// thousand of them take no room. What a disk cannot give is no error here; the write itself will tell.
func (s *segment) reserve(f vfs.File, n int) {
	end := s.size.Load() + int64(n)
	if end < reserveFrom || end <= s.reserved {
		return
	}
	ahead := min(end/2, reserveMax)
	s.reserved = end + ahead
	_ = f.Reserve(end, ahead)
}

// hasUnusedSpace tells that there may be room behind the last byte which nothing will be written to.
func (s *segment) hasUnusedSpace() bool {
	return s.dir.config.Load().Preallocate || s.size.Load() >= reserveFrom
}

// trimDurably trims a segment that is about to be closed. If the last sync made what overhangs durable and nothing was
// written since, no other one will come: the recovery point stands behind the segment, where nobody looks for zeros.
func (w *writer) trimDurably(s *segment) error {
	if err := s.trim(); err != nil {
		return w.health.writeFailed(err)
	}
	if s.unsynced.Swap(true) {
		return nil
	}
	if err := s.sync(); err != nil {
		return w.health.fail(fmt.Errorf("sync after trimming: %w", err))
	}
	return nil
}

// trim releases the space that was preallocated or reserved after the last batch.
func (s *segment) trim() error {
	f, err := s.file.acquire()
	if err != nil {
		return err
	}
	defer s.file.release()
	return f.Truncate(s.size.Load())
}
