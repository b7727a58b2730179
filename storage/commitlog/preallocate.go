package commitlog

import (
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/vfs"
)

const (
	// reserveFrom is the segment size below which no blocks are reserved.
	reserveFrom = 1 << 20
	// reserveStep bounds one allocation of disk blocks, during which the kernel blocks writes to the
	// file.
	reserveStep = 16 << 20
	// unpaddedEnd is how many bytes before segment.bytes the padding stops, so that a roll has no
	// zeros to remove. For small segments it is an eighth of segment.bytes.
	unpaddedEnd = 2 << 20
)

// preallocation is the space that a busy segment has after its last batch. It has two forms:
//
//   - Reserved disk blocks. Without them a sync must allocate blocks, and the kernel blocks writes
//     to the file meanwhile.
//   - Padding: zeros up to the end of a block of the page cache. One large block costs half the CPU
//     time of the small blocks that single batches would get.
//
// Readers see neither, because they stop at the segment's size. A roll and Close remove both, and
// recovery truncates the zeros that a crash has left.
type preallocation struct {
	used   atomic.Bool  // the file may have reserved blocks or zeros after the last batch, and needs a trim
	block  atomic.Int64 // writes are padded to a multiple of this size; 0 for no padding
	padded atomic.Int64 // the file position at which the padding zeros end

	mu struct { // serializes reserving and trimming; an ordinary append never takes it
		sync.Mutex
		reserved int64 // the file position at which the reserved disk blocks end
	}
}

// Preallocate reserves up to reserveStep more bytes of disk space for the active segment, unless
// the given number of bytes is reserved ahead of its end already. It reports whether it reserved
// any. Errors are ignored; a write will report them.
func (l *Log) Preallocate(ahead int64) (added bool) {
	l.withActiveFile(func(s *segment, f vfs.File) {
		s.prealloc.mu.Lock()
		defer s.prealloc.mu.Unlock()
		size, limit := s.size.Load(), l.segmentBytes()
		from := max(size, s.prealloc.mu.reserved)
		if size < reserveFrom || from >= min(size+ahead, limit) || !f.PreallocationHelps() {
			return
		}
		// Set before the check below, so that a concurrent roll or Close trims the file.
		s.prealloc.used.Store(true)
		if s != l.segments.active() || l.health.check() != nil {
			return
		}
		if n := min(ahead, reserveStep, limit-from); f.Preallocate(from, n) == nil {
			s.prealloc.mu.reserved, added = from+n, true
		}
	})
	return added
}

// SetWritePadding makes appends pad their writes to a multiple of block, a power of two, as far as
// the file system benefits from it. A block of 0 disables padding. A log that syncs every few
// batches is not padded, because it would write all the zeros to the disk.
func (l *Log) SetWritePadding(block int64) {
	if l.config.Load().appendsSync() {
		block = 0
	}
	l.withActiveFile(func(s *segment, f vfs.File) {
		if block != s.prealloc.block.Load() {
			s.prealloc.block.Store(min(block, f.CacheBlockSize(), int64(len(padding))))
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

// ReleasePreallocatedSpace undoes Preallocate and SetWritePadding. It returns false if the caller
// must try again later. That happens during a sync: shortening the file would wait for the sync,
// and appends would wait meanwhile.
func (l *Log) ReleasePreallocatedSpace() (done bool) {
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
	limit := s.dir.log.segmentBytes()
	if block == 0 || end <= s.prealloc.padded.Load() || roundUp(end, block) > limit-min(limit/8, unpaddedEnd) {
		return f.WriteAt(p, pos)
	}
	padded := roundUp(end, block)
	s.prealloc.used.Store(true)
	s.prealloc.padded.Store(padded)
	n, err := f.Writev([][]byte{p, padding[:padded-end]}, pos)
	return min(n, len(p)), err
}

// trim releases the preallocated space after the last batch, if there may be any. No append to the
// segment may run meanwhile.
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
	if err := s.resize(f, s.size.Load()); err != nil {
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
	return s.resize(f, int64(c.SegmentBytes))
}
