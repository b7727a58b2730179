package commitlog

import (
	"bytes"
	"io"
	"math"
	"sort"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/iosched"
)

// Slice is a range of bytes in a segment's file, as a read returns it. It holds the file open: a
// segment that is deleted or truncated meanwhile stays readable until Release. The zero Slice is
// empty. A Slice may be copied, but only one copy may be released.
//
// A Slice of archived records refers to memory instead.
type Slice struct {
	file   *resource[vfs.File] // nil if the Slice is empty or in memory
	memory *[]byte             // set in place of file for a Slice in memory
	view   *mapping            // the mapping that MappedBytes has acquired, or nil
	pos    int64
	n      int
	queue  *iosched.Queue // I/O scheduler of the file's disk; may be nil
	cold   bool           // the bytes are probably not in the page cache

	available int32
}

// MemorySlice returns a Slice of the n bytes of buffer that begin at index at. The buffer must not
// change any more.
func MemorySlice(buffer *[]byte, at, n int) Slice { return Slice{memory: buffer, pos: int64(at), n: n} }

// MaxAvailableBytes is the result of AvailableBytes if more segments follow. No fetch can ask for
// more.
const MaxAvailableBytes = math.MaxInt32

// AvailableBytes returns how many bytes were readable from the start of the Slice, before Log.Read
// applied its size limits. A fetch compares this number with its minimum size.
func (s *Slice) AvailableBytes() int { return int(s.available) }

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

// Subslice returns the n bytes of s that begin at index at. The result holds its own reference to
// the file, and must be released too. If s is in memory, the result is a copy, so that it does not
// keep the whole buffer alive.
func (s *Slice) Subslice(at, n int) Slice {
	if s.memory != nil {
		return MemorySlice(new(bytes.Clone(s.bytes()[at:at+n])), 0, n)
	}
	s.file.state.Add(1) // s has a reference, so the file is open and counted as used
	return Slice{file: s.file, pos: s.pos + int64(at), n: n}
}

// Extend appends to s the n bytes of o that begin at index at. s must come from Subslice. Extend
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

// TrimToBatches shortens s to end after its last whole batch, and returns the offset at which a
// reader of s continues. from and before are the offsets with which s was read. If the result is
// false, the batches could not be scanned, and s is unchanged.
//
// The offset is only a hint, because it is derived from headers and an index whose checksums are
// not verified.
func (l *Log) TrimToBatches(s *Slice, from, before int64) (next int64, ok bool) {
	if s.n == s.AvailableBytes() {
		return before, true
	}
	segs := l.segments.all()
	for _, seg := range segs[segmentOf(segs, from):] {
		if seg.file == s.file {
			return seg.trimToBatches(s, from, before)
		}
	}
	return 0, false
}

func (s *segment) trimToBatches(slice *Slice, from, before int64) (next int64, ok bool) {
	cut := slice.pos + int64(slice.n)
	start := max(slice.pos, s.indexedBelow(cut, max(from, s.base), before))
	sc := newScan(slice.file.v, s.path, start, cut, s.base, lookupChunk)
	defer sc.close()
	sc.sparse = true
	for h, err := sc.header(); err == nil; h, err = sc.header() {
		sc.skip(h)
	}
	if sc.pos == start {
		return 0, false
	}
	slice.n = int(sc.pos - slice.pos)
	return sc.next, true
}

// indexedBelow returns the position of an indexed batch that ends at or shortly before position
// cut, or 0. It searches the offsets in [from, before).
func (s *segment) indexedBelow(cut, from, before int64) int64 {
	above := from + int64(sort.Search(int(min(before-from, MaxAvailableBytes)), func(i int) bool {
		e, _, err := s.lookup(from + int64(i) - s.base)
		return err != nil || int64(e.Pos) > cut
	}))
	last, _, err := s.lookup(above - 1 - s.base) // its batch may reach beyond cut
	if err != nil {
		return 0
	}
	earlier, _, _ := s.lookup(int64(last.Rel) - 1)
	return int64(earlier.Pos)
}
