package commitlog

import "io"

// Part returns n bytes of s from offset at on. The result holds the file open by itself, and must be
// released too.
func (s *Slice) Part(at, n int) Slice {
	s.file.state.Add(1) // s has a reference, so the file is open and counted as used
	return Slice{file: s.file, pos: s.pos + int64(at), n: n}
}

// Extend adds the n bytes at offset at of o to s, if they follow s in the same file.
func (s *Slice) Extend(o *Slice, at, n int) bool {
	if s.file != o.file || s.pos+int64(s.n) != o.pos+int64(at) {
		return false
	}
	s.n += n
	return true
}

// ReadAt implements io.ReaderAt, for a caller that sends the bytes through a buffer of its own.
func (s *Slice) ReadAt(p []byte, at int64) (int, error) {
	want := int(min(int64(len(p)), int64(s.n)-at))
	if want <= 0 {
		return 0, io.EOF
	}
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
