package commitlog

import (
	"bytes"
	"io"
)

// Subslice returns the n bytes of s that begin at index at. The result holds the file open by itself,
// and must be released too. A part of a Slice in memory is a copy, so that it does not keep the
// whole buffer alive.
func (s *Slice) Subslice(at, n int) Slice {
	if s.memory != nil {
		return MemorySlice(new(bytes.Clone(s.bytes()[at:at+n])), 0, n)
	}
	s.file.state.Add(1) // s has a reference, so the file is open and counted as used
	return Slice{file: s.file, pos: s.pos + int64(at), n: n}
}

// Extend appends to s the n bytes of o that begin at index at. s must come from Part. Extend
// returns false and does nothing unless these bytes directly follow s in the same file, or both
// slices are in memory.
func (s *Slice) Extend(o *Slice, at, n int) bool {
	if s.memory != nil && o.memory != nil {
		*s.memory = append(*s.memory, o.bytes()[at:at+n]...)
	} else if s.file != o.file || s.pos+int64(s.n) != o.pos+int64(at) {
		return false
	}
	s.n += n
	return true
}

// ReadAt implements io.ReaderAt, for a caller that sends the bytes through a buffer of its own.
func (s *Slice) ReadAt(p []byte, at int64) (int, error) {
	if s.memory != nil {
		return bytes.NewReader(s.bytes()).ReadAt(p, at)
	}
	want := int(min(int64(len(p)), int64(s.n)-at))
	if want <= 0 {
		return 0, io.EOF
	}
	s.load(at, want)
	n, err := s.file.v.ReadAt(p[:want], s.pos+at)
	switch {
	case n == len(p):
		return n, nil
	case n == want:
		return n, io.EOF
	case err == nil || err == io.EOF:
		err = io.ErrUnexpectedEOF
	}
	return n, err
}
