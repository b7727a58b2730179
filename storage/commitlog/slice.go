package commitlog

import (
	"io"
	"math"

	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/diskqueue"
)

// Slice is a range of bytes in a segment's file, as a read returns it. It holds the file open: a
// segment that is deleted or truncated meanwhile stays readable until Release. The zero Slice is
// empty. A Slice may be copied, but only one copy may be released.
//
// A Slice of archived records refers to memory instead.
type Slice struct {
	file   *resource[vfs.File] // nil if the Slice is empty or in memory
	memory *[]byte             // set in place of file for a Slice in memory
	view   *mapping            // the mapping that Mapped has acquired, or nil
	pos    int64
	n      int
	queue  *diskqueue.Queue // of the file's disk; may be nil
	cold   bool             // the bytes are probably not in the page cache

	available int32
}

// MemorySlice returns a Slice of the n bytes of buffer that begin at index at. The buffer must not
// change any more.
func MemorySlice(buffer *[]byte, at, n int) Slice { return Slice{memory: buffer, pos: int64(at), n: n} }

// MaxAvailable is the result of Available if more segments follow. No fetch can ask for more.
const MaxAvailable = math.MaxInt32

// Available returns how many bytes Log.Read found from the Slice's start on, before its limits cut
// the Slice short. A fetch that waits for a minimum counts these.
func (s *Slice) Available() int { return int(s.available) }

// HeapBytes returns how many bytes of memory the Slice keeps from being garbage-collected. It is 0 for a
// range of a file.
func (s *Slice) HeapBytes() int {
	if s.memory == nil {
		return 0
	}
	return cap(*s.memory)
}

func (s *Slice) bytes() []byte { return (*s.memory)[s.pos:][:s.n] }

// Len is the number of bytes.
func (s *Slice) Len() int { return s.n }

// Release releases the file. The Slice is empty afterwards; a second call does nothing.
func (s *Slice) Release() {
	if s.view != nil {
		s.view.release()
	}
	if s.file != nil {
		s.file.release()
	}
	*s = Slice{}
}

// Append appends the bytes to dst, read from the file by pread. The error is io.ErrUnexpectedEOF when the file ends
// before the range does; dst is as before then.
func (s *Slice) Append(dst []byte) ([]byte, error) {
	if s.n == 0 {
		return dst, nil
	}
	if s.memory != nil {
		return append(dst, s.bytes()...), nil
	}
	have := len(dst)
	dst = append(dst, make([]byte, s.n)...)
	n, err := s.file.v.ReadAt(dst[have:], s.pos)
	if n < s.n {
		if err == nil || err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return dst[:have], err
	}
	return dst, nil
}

// SliceEndOffset returns an upper bound, exclusive, for the offsets of the records in s. from and before
// are the offsets with which s was read. The bound is as exact as the sparse offset index, and
// never exceeds before.
func (l *Log) SliceEndOffset(s Slice, from, before int64) int64 {
	segs := l.segments.all()
	for i := segmentOf(segs, from); i < len(segs); i++ {
		if segs[i].file != s.file {
			continue
		}
		if i+1 < len(segs) {
			before = min(before, segs[i+1].base)
		}
		return segs[i].offsetAfter(s.pos+int64(s.n), from, before)
	}
	return before
}

// offsetAfter returns an offset in the range [from, before] that lies above all batches that begin
// before file position pos.
func (s *segment) offsetAfter(pos, from, before int64) int64 {
	size := s.size.Load()
	if pos >= size {
		return before
	}
	end := before
	for from < end {
		mid := from + (end-from)/2
		e, indexed, err := s.lookup(mid - s.base)
		switch {
		case err != nil:
			return before
		case indexed && int64(e.Pos) >= pos:
			end = mid
		default:
			from = mid + 1
		}
	}
	if end == before {
		return before
	}
	// The offset index has no checksum, and an end offset that is too low would expose aborted
	// records. Verify the offset against the log.
	if b, ok, err := s.find(end, size); err == nil && ok && b.pos >= pos {
		return min(b.base, before)
	}
	return before
}
