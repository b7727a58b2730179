package batch

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"sync"

	"github.com/klauspost/compress/gzip"
)

const (
	// formatLimit is the largest array Java has, and Kafka's default for max.decompressed.message.bytes.
	formatLimit = 2147483639
	// maxPooledBytes is the largest buffer that goes back to a pool; larger ones are left to the garbage collector.
	maxPooledBytes = 4<<20 + zstdSlack
	// gzipChunk is how much is decompressed at a time. It stays in the L2 cache until the records
	// are read.
	gzipChunk = 64 << 10
)

// decompressor decompresses a payload in chunks, so that the whole result need not be in memory.
// release returns it to its pool.
type decompressor interface {
	// next returns the next non-empty chunk, valid until the next call, or io.EOF.
	next() ([]byte, error)
	release()
}

// newDecompressor starts decompressing src. limit bounds allocations based on sizes in headers; the
// caller must limit the total output. oldLZ4 is for message sets of magic 0, see
// newLZ4Decompressor.
func newDecompressor(c Codec, src []byte, limit int, oldLZ4 bool) (decompressor, error) {
	switch c {
	case Gzip:
		return newGzipDecompressor(src)
	case Snappy:
		return newSnappyDecompressor(src, limit), nil
	case LZ4:
		return newLZ4Decompressor(src, oldLZ4)
	case Zstd:
		return newZstdDecompressor(src, limit), nil
	}
	return nil, fmt.Errorf("unknown %s", c)
}

type gzipDecompressor struct {
	src bytes.Reader
	z   gzip.Reader // reads members one after the other as one stream
	buf [gzipChunk]byte
}

var gzipDecompressors = sync.Pool{New: func() any { return new(gzipDecompressor) }}

func newGzipDecompressor(src []byte) (decompressor, error) {
	u := gzipDecompressors.Get().(*gzipDecompressor)
	u.src.Reset(src)
	if err := u.z.Reset(&u.src); err != nil {
		u.release()
		return nil, noEOF(err)
	}
	return u, nil
}

func (u *gzipDecompressor) next() ([]byte, error) {
	for {
		n, err := u.z.Read(u.buf[:])
		if n > 0 {
			return u.buf[:n], nil
		}
		if err != nil {
			return nil, err
		}
	}
}

func (u *gzipDecompressor) release() {
	u.src.Reset(nil)
	gzipDecompressors.Put(u)
}

// noEOF keeps a premature end from being mistaken for io.EOF.
func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// bufferOfSize returns a buffer with space for n bytes. It reuses buf if that is large enough.
func bufferOfSize(buf []byte, n int) []byte {
	if cap(buf) >= n {
		return buf[:n]
	}
	return make([]byte, n)
}

// keepIfPoolable returns buf if it is small enough to be pooled.
func keepIfPoolable(buf []byte) []byte {
	if cap(buf) > maxPooledBytes {
		return nil
	}
	return buf[:0]
}

// Decompress appends the decompressed form of src to dst. More than limit bytes of it (0: the format's limit) are an
// *InvalidError, as is whatever the codec cannot read.
func Decompress(dst []byte, c Codec, src []byte, limit int) ([]byte, error) {
	var s stream
	if err := s.open(c, src, limit); err != nil {
		return dst, err
	}
	defer s.close()
	for {
		dst = append(dst, s.buf...)
		if err := s.loadNextChunk(); err != nil {
			if err == io.EOF {
				err = nil
			}
			return dst, err
		}
	}
}

func decompressLimitOrDefault(limit int) int {
	if limit <= 0 || limit > formatLimit {
		return formatLimit
	}
	return limit
}

func sizeLimitOrDefault(maxBytes int) int {
	if maxBytes <= 0 {
		return math.MaxInt32
	}
	return maxBytes
}
