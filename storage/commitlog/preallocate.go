package commitlog

import (
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/vfs"
)

const (
	// reserveFrom is the segment size below which no blocks are reserved.
	reserveFrom = 1 << 20
	// reserveStep bounds one allocation, during which the kernel blocks writes to the file.
	reserveStep = 16 << 20
	// unpaddedEnd is the end of a segment, at most an eighth, that is not padded, so that a roll has no zeros to remove.
	unpaddedEnd = 2 << 20
)

// preallocation is the space that a busy segment has after its last batch. It has two forms. Reserved disk blocks spare
// the sync an allocation, during which the kernel blocks writes to the file. Padding is zeros up to the end of a block of
// the page cache: one large block costs half the CPU of the small ones that single batches would get.
type preallocation struct {
	used   atomic.Bool  // the segment has had such space, or the zeros of the topic setting preallocate
	block  atomic.Int64 // writes are padded to a multiple of it; 0 for no padding
	padded atomic.Int64 // end of the zeros

	mu struct { // orders reserving and trimming; an ordinary append never takes it
		sync.Mutex
		reserved int64 // end of the reserved blocks
	}
}

// Preallocate reserves one more step of disk space for the active segment, unless ahead bytes are reserved already. It
// reports whether it did. Errors are ignored; a write will report them.
func (l *Log) Preallocate(ahead int64) (added bool) {
	l.withActiveFile(func(s *segment, f vfs.File) {
		s.prealloc.mu.Lock()
		defer s.prealloc.mu.Unlock()
		size, limit := s.size.Load(), int64(l.config.Load().SegmentBytes)
		from := max(size, s.prealloc.mu.reserved)
		if size < reserveFrom || from >= min(size+ahead, limit) || !f.GainsFromReserve() {
			return
		}
		s.prealloc.used.Store(true) // first: a roll or Close that the next line misses must trim
		if s != l.segments.active() || l.health.check() != nil {
			return
		}
		if n := min(ahead, reserveStep, limit-from); f.Reserve(from, n) == nil {
			s.prealloc.mu.reserved, added = from+n, true
		}
	})
	return added
}

// SetPadding pads writes to a multiple of block, a power of two, as far as the file system gains from it; 0 ends that. A log
// that syncs every few batches is not padded, because it would write all the zeros to the disk.
func (l *Log) SetPadding(block int64) {
	if l.config.Load().acksAwaitSync() {
		block = 0
	}
	l.withActiveFile(func(s *segment, f vfs.File) {
		if block != s.prealloc.block.Load() {
			s.prealloc.block.Store(min(block, f.CacheBlock(), int64(len(padding))))
		}
	})
}

func (s *state) withActiveFile(do func(*segment, vfs.File)) {
	if !s.segments.loaded() {
		return
	}
	active := s.segments.active()
	if f, err := active.file.acquire(); err == nil {
		defer active.file.release()
		do(active, f)
	}
}

// ReleaseSpace undoes Preallocate and SetPadding. It returns false if it must be tried again, as during a sync: appends
// wait for the truncation, and that would wait for the sync.
func (l *Log) ReleaseSpace() (done bool) {
	if !l.syncing.TryLock() {
		return false
	}
	defer l.syncing.Unlock()
	l.writer.mu.Lock()
	defer l.writer.mu.Unlock()
	if l.health.check() != nil {
		return true
	}
	l.withActiveFile(func(s *segment, f vfs.File) {
		s.prealloc.block.Store(0)
		done = s.trim() == nil && s.extendToLimit(f) == nil
	})
	return done
}

var padding [128 << 10]byte

// write writes p after the last batch and returns how much of it was written. The caller holds the append lock.
func (s *segment) write(f vfs.File, p []byte) (int, error) {
	pos, block := s.size.Load(), s.prealloc.block.Load()
	end := pos + int64(len(p))
	limit := int64(s.dir.log.config.Load().SegmentBytes)
	if block == 0 || end <= s.prealloc.padded.Load() || roundUp(end, block) > limit-min(limit/8, unpaddedEnd) {
		return f.WriteAt(p, pos)
	}
	padded := roundUp(end, block)
	s.prealloc.used.Store(true)
	s.prealloc.padded.Store(padded)
	n, err := f.Writev([][]byte{p, padding[:padded-end]}, pos)
	return min(n, len(p)), err
}

// trim releases the space after the last batch, if there may be any. No append may run.
func (s *segment) trim() error {
	if !s.prealloc.used.Load() {
		return nil
	}
	f, err := s.file.acquire()
	if err != nil {
		return err
	}
	defer s.file.release()
	return s.truncateToSize(f)
}

func (s *segment) truncateToSize(f vfs.File) error {
	s.prealloc.mu.Lock()
	defer s.prealloc.mu.Unlock()
	if err := f.Truncate(s.size.Load()); err != nil {
		return err
	}
	s.prealloc.mu.reserved = 0
	s.prealloc.padded.Store(0)
	return nil
}

// extendToLimit gives the file the length segment.bytes, if the topic setting preallocate asks for that.
func (s *segment) extendToLimit(f vfs.File) error {
	c := s.dir.log.config.Load()
	if !c.Preallocate || s.size.Load() >= int64(c.SegmentBytes) {
		return nil
	}
	s.prealloc.used.Store(true)
	s.prealloc.padded.Store(int64(c.SegmentBytes))
	return f.Truncate(int64(c.SegmentBytes))
}
