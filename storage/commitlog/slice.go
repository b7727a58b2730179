package commitlog

import (
	"io"

	"github.com/karstlog/karst/internal/vfs"
)

// Slice is a range of bytes in a segment's file. It holds the file open: a segment that is deleted or truncated meanwhile
// stays readable until Release. The zero Slice is empty. A Slice may be copied, but only one copy released.
//
// A Slice of archived records refers to memory instead.
type Slice struct {
	file   *resource[vfs.File] // nil for an empty one
	memory *[]byte             // replaces file
	view   *mapping            // held since Mapped
	pos    int64
	n      int
	cold   bool // its reader loads records from the disk
}

// MemorySlice returns n bytes of a buffer that nobody changes any more, from at on.
func MemorySlice(buffer *[]byte, at, n int) Slice { return Slice{memory: buffer, pos: int64(at), n: n} }

// Held is the memory that the Slice keeps from being collected. It is 0 for a range of a file.
func (s *Slice) Held() int {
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

// SliceEnd returns an offset that no record in s reaches, for a slice that was read from offset from and below before. It
// is as exact as the sparse offset index, and never above before.
func (l *Log) SliceEnd(s Slice, from, before int64) int64 {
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

// offsetAfter returns an offset in [from, before] that no batch before pos reaches.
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
	// The index has no checksum, and an end that is too low would expose aborted records. Verify it against the log.
	if b, ok, err := s.find(end, size); err == nil && ok && b.pos >= pos {
		return min(b.base, before)
	}
	return before
}
