package batch

import (
	"errors"
	"fmt"
	"io"
	"runtime"
)

// yieldBytes is how much is decompressed before other goroutines may run. The runtime would interrupt only after 10 ms,
// and a small request would wait that long for each decoder ahead of it.
const yieldBytes = 512 << 10

// noYieldBytes is the decompression limit up to which a stream never yields the CPU. Such a stream
// ends soon anyway. Yielding would only delay the small batches that wait for its memory.
const noYieldBytes = 1 << 20

// errTruncated reports records that are shorter than their declared lengths.
var errTruncated = errors.New("the batch's records are truncated")

// stream reads the decompressed payload of a batch sequentially. Its errors are *InvalidError,
// except for io.EOF from loadNextChunk. The zero value is an empty stream.
type stream struct {
	buf     []byte // unread part of the current chunk
	src     decompressor
	codec   Codec
	total   int // bytes decompressed so far
	limit   int
	maxTake int         // bytes that take may gather; 0: no limit
	scratch []byte      // where take joins bytes from several chunks
	tee     *compressor // receives every chunk, to recompress during validation

	maxRecord int // see ValidationRules.MaxDecompressedRecordBytes
}

// open begins with the payload of a batch.
func (s *stream) open(c Codec, payload []byte, limit int) error {
	return s.openAs(c, payload, limit, false)
}

// openAs is like open. If oldLZ4 is set, it also accepts the LZ4 frames that clients wrote in magic
// 0 message sets.
func (s *stream) openAs(c Codec, payload []byte, limit int, oldLZ4 bool) error {
	*s = stream{codec: c, limit: decompressLimitOrDefault(limit), scratch: s.scratch, tee: s.tee}
	if c == None {
		s.buf = payload
		return s.teeChunk()
	}
	src, err := newDecompressor(c, payload, s.limit, oldLZ4)
	if err != nil {
		return s.decompressError(err)
	}
	s.src = src
	return nil
}

// close releases the decompressor, which invalidates the bytes from take and loadNextChunk.
func (s *stream) close() {
	if s.src != nil {
		s.src.release()
	}
	*s = stream{scratch: keepIfPoolable(s.scratch)}
}

func (s *stream) teeChunk() error {
	if s.tee == nil || len(s.buf) == 0 {
		return nil
	}
	return s.tee.write(s.buf)
}

func (s *stream) decompressError(err error) error {
	return &InvalidError{Reason: fmt.Sprintf("payload cannot be decompressed with %s: %v", s.codec, err)}
}

// loadNextChunk replaces the exhausted chunk with the next one. It returns io.EOF at the end.
func (s *stream) loadNextChunk() error {
	s.buf = nil
	if s.src == nil {
		return io.EOF
	}
	p, err := s.src.next()
	if err == io.EOF {
		return err
	}
	if err != nil {
		return s.decompressError(err)
	}
	if s.total += len(p); s.total > s.limit {
		return &InvalidError{Reason: fmt.Sprintf("payload decompresses to more than %d bytes", s.limit)}
	}
	if before := s.total - len(p); s.limit > noYieldBytes && before > 0 && before/yieldBytes != s.total/yieldBytes {
		runtime.Gosched()
	}
	s.buf = p
	return s.teeChunk()
}

// ensureUnreadByte ensures that the current chunk has at least one byte.
func (s *stream) ensureUnreadByte() error {
	if len(s.buf) > 0 {
		return nil
	}
	if err := s.loadNextChunk(); err != nil {
		if err == io.EOF {
			return &InvalidError{Reason: errTruncated.Error()}
		}
		return err
	}
	return nil
}

// ended reports whether the stream is exhausted.
func (s *stream) ended() (bool, error) {
	if len(s.buf) > 0 {
		return false, nil
	}
	err := s.loadNextChunk()
	if err == io.EOF {
		return true, nil
	}
	return false, err
}

func (s *stream) skip(n int) error {
	for n > len(s.buf) {
		n -= len(s.buf)
		s.buf = nil
		if err := s.ensureUnreadByte(); err != nil {
			return err
		}
	}
	s.buf = s.buf[n:]
	return nil
}

// take returns the next n bytes contiguously, valid until the next call on the stream. Memory grows with the actual data,
// not with n.
func (s *stream) take(n int) ([]byte, error) {
	if n <= len(s.buf) {
		p := s.buf[:n:n]
		s.buf = s.buf[n:]
		return p, nil
	}
	s.scratch = s.scratch[:0]
	return s.gather(n)
}

// gather adds to scratch until it holds n bytes.
func (s *stream) gather(n int) ([]byte, error) {
	if s.src == nil || n > s.limit {
		return nil, &InvalidError{Reason: errTruncated.Error()}
	}
	for len(s.scratch) < n {
		if s.maxTake > 0 && len(s.scratch) >= s.maxTake {
			return nil, &TooLargeError{Size: n, Max: s.maxTake}
		}
		if err := s.ensureUnreadByte(); err != nil {
			return nil, err
		}
		part := min(n-len(s.scratch), len(s.buf))
		s.scratch = append(s.scratch, s.buf[:part]...)
		s.buf = s.buf[part:]
	}
	return s.scratch, nil
}

// recordSize reads the length of the next record, so that an oversized record is rejected before it
// is decompressed.
func (s *stream) recordSize() (int32, error) {
	size, err := s.varint32()
	if err != nil {
		return 0, err
	}
	return size, s.checkRecordSize(int(size))
}

func (s *stream) checkRecordSize(size int) error {
	if s.maxRecord > 0 && size > s.maxRecord {
		return invalidf("a record of %d bytes exceeds max.decompressed.message.bytes, which is %d", size, s.maxRecord)
	}
	return nil
}

// varint32 reads a varint that may span two chunks.
func (s *stream) varint32() (int32, error) {
	if v, n := varint32(s.buf); n > 0 {
		s.buf = s.buf[n:]
		return v, nil
	}
	var b [5]byte
	for i := range b {
		if err := s.ensureUnreadByte(); err != nil {
			return 0, err
		}
		b[i], s.buf = s.buf[0], s.buf[1:]
		if v, n := varint32(b[:i+1]); n > 0 {
			return v, nil
		}
	}
	return 0, &InvalidError{Reason: "varint is longer than five bytes"}
}
