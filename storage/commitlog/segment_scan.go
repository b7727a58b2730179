package commitlog

import (
	"encoding/binary"
	"io"
	"sync"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

const (
	headerChunk  = 256       // read size when a single header is wanted
	lookupChunk  = 256       // first read of a lookup; each further read is larger
	lookupMax    = 16 << 10  // largest read of a lookup
	recoverChunk = 256 << 10 // read size for a whole segment
)

// scan walks the batches of a segment file between two positions. It uses pread, because a page
// fault on an uncached mapping would block one of the Go scheduler's processors.
//
// It reports every invalid batch as a *files.CorruptError. The caller decides whether that is
// corruption or a torn tail.
type scan struct {
	f    vfs.File
	path string
	pos  int64 // file position of the current batch
	end  int64 // file position at which the scan ends
	next int64 // smallest base offset that the next batch may have

	buf   []byte
	at    int64 // file position of buf[0]
	have  int   // bytes of buf that are filled
	chunk int

	// sparse makes the scan read only the header after a large batch, and not a whole chunk.
	sparse bool
	stride int64 // size of the previous batch
}

var scanPool = sync.Pool{New: func() any { return new(scan) }}

// newScan returns a scan of the file positions [pos, end), whose first batch must have a base
// offset of at least next. chunk is the size of its first read. The caller closes the scan.
func newScan(f vfs.File, path string, pos, end, next int64, chunk int) *scan {
	s := scanPool.Get().(*scan)
	buf := s.buf
	if cap(buf) < chunk {
		buf = make([]byte, chunk)
	}
	*s = scan{f: f, path: path, pos: pos, end: end, next: next, buf: buf[:cap(buf)], chunk: chunk}
	return s
}

func (s *scan) close() {
	if cap(s.buf) > 4*recoverChunk {
		s.buf = nil
	}
	s.f = nil
	scanPool.Put(s)
}

// header returns the header of the batch at pos; io.EOF at the end. The bytes are valid until the next call.
func (s *scan) header() (batch.Batch, error) {
	if s.pos == s.end {
		return nil, io.EOF
	}
	p, err := s.bytesAtPos(batch.HeaderSize)
	if err != nil {
		return nil, err
	}
	h := batch.Batch(p)
	size := s.size(p)
	switch {
	case size < batch.MinSize || size > files.MaxSegmentBytes:
		return nil, s.errCorrupt("invalid batch length", batch.MinSize, size)
	case h.Magic() != 2:
		return nil, s.errCorrupt("batch is not in record format v2", 2, int64(h.Magic()))
	case h.BaseOffset() < s.next:
		return nil, s.errCorrupt("batch has a lower offset than expected", s.next, h.BaseOffset())
	case h.LeaderEpoch() < -1:
		return nil, s.errCorrupt("negative leader epoch", -1, int64(h.LeaderEpoch()))
	case h.LastOffsetDelta() < 0:
		return nil, s.errCorrupt("negative offset delta", 0, int64(h.LastOffsetDelta()))
	case s.pos+size > s.end:
		return nil, s.errCorrupt("batch extends past the end of the file", s.pos+size, s.end)
	}
	return h, nil
}

func (s *scan) size(p []byte) int64 { return 12 + int64(int32(binary.BigEndian.Uint32(p[8:]))) }

// wholeBatch returns the batch whose header was just read. It does not verify the checksum.
func (s *scan) wholeBatch(h batch.Batch) (batch.Batch, error) {
	return s.bytesAtPos(int(s.size(h)))
}

// skip goes to the next batch.
func (s *scan) skip(h batch.Batch) {
	s.next = h.BaseOffset() + int64(h.LastOffsetDelta()) + 1
	s.stride = s.size(h)
	s.pos += s.stride
}

// bytesAtPos returns the n bytes at pos.
func (s *scan) bytesAtPos(n int) ([]byte, error) {
	if s.pos+int64(n) > s.end {
		return nil, s.errCorrupt("file ends inside a batch", s.pos+int64(n), s.end)
	}
	if s.pos >= s.at && s.pos+int64(n) <= s.at+int64(s.have) {
		return s.buf[s.pos-s.at:][:n:n], nil
	}
	chunk := s.chunk
	if s.sparse && s.stride > 4*headerChunk && n == batch.HeaderSize {
		chunk = headerChunk
	}
	want := int(min(int64(max(n, chunk)), s.end-s.pos))
	if cap(s.buf) < want {
		s.buf = make([]byte, want)
	}
	s.at, s.have = s.pos, 0
	if s.chunk < lookupMax { // grow the reads while the scan continues
		s.chunk *= 4
	}
	got, err := s.f.ReadAt(s.buf[:want], s.pos)
	s.have = got
	if got < n {
		if err == io.EOF || err == nil {
			return nil, s.errCorrupt("file has shrunk unexpectedly", s.pos+int64(n), s.pos+int64(got))
		}
		return nil, err
	}
	return s.buf[:n:n], nil
}

func (s *scan) errCorrupt(reason string, want, got int64) error {
	return &files.CorruptError{Path: s.path, Pos: s.pos, Reason: reason, Want: want, Got: got}
}

func (s *scan) verifyChecksum(b batch.Batch) error {
	if err := b.Check(); err != nil {
		return s.errCorrupt(err.Error(), 0, 0)
	}
	return nil
}

// verifiedBatch returns the whole batch at pos, with its checksum verified; io.EOF at the end.
func (s *scan) verifiedBatch() (batch.Batch, error) {
	b, err := s.header()
	if err == nil {
		b, err = s.wholeBatch(b)
	}
	if err == nil {
		err = s.verifyChecksum(b)
	}
	return b, err
}

// verifiedBatchBelow returns the verified batch at pos, like verifiedBatch. It also rejects a batch
// that reaches offset end, where the next segment begins.
func (s *scan) verifiedBatchBelow(end int64) (batch.Batch, error) {
	b, err := s.verifiedBatch()
	if err == nil && b.NextOffset() > end {
		err = s.errCorrupt("batch offsets overlap the next segment", end, b.NextOffset())
	}
	return b, err
}

// peek describes the batch that follows b, the current batch, if a valid header follows. The scan
// does not advance, but the bytes of b become invalid.
func (s *scan) peek(b batch.Batch) (locatedBatch, bool, error) {
	defer func(pos int64) { s.pos = pos }(s.pos)
	s.pos += s.size(b)
	h, err := s.header()
	if err == nil {
		return locate(h, s.pos), true, nil
	}
	if err == io.EOF || files.IsCorrupt(err) {
		err = nil
	}
	return locatedBatch{}, false, err
}
