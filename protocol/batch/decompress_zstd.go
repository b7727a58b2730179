package batch

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/zstd"
)

const (
	// zstdWindow is the largest window that is kept for a stream of any length: what RFC 8878 asks of every decoder and
	// what levels up to 19 use.
	zstdWindow = 8 << 20
	// zstdMaxWindow is what levels 20 to 22 may ask for. Such frames are read in memory and may not decompress to more than
	// zstdMaxWhole.
	zstdMaxWindow = 128 << 20
	zstdMaxWhole  = 32 << 20
	// zstdWhole is the largest payload that is decompressed in one call, which saves the copy that
	// streaming needs.
	zstdWhole = 4 << 20
	// zstdNoStream is the decompression limit up to which a payload is never streamed, because the
	// stream's window would be larger than the whole output.
	zstdNoStream = 1 << 20
	// zstdGuess is the compression ratio first assumed for frames of unknown size (Java, librdkafka).
	zstdGuess = 32
	// zstdSlack is spare room after the expected end, which lets the decoder use its fast copies up to the last block.
	zstdSlack = 129 << 10
	zstdChunk = 128 << 10
)

// zstdDecompressor decompresses small payloads whole and others as a stream through a window.
type zstdDecompressor struct {
	src    []byte
	limit  int
	state  zstdState
	whole  *zstd.Decoder
	buf    []byte
	reader bytes.Reader
	stream *zstd.Decoder // nil until one is needed
}

type zstdState int8

const (
	zstdFresh zstdState = iota
	zstdStreaming
	zstdEnded
)

var zstdDecompressors = sync.Pool{New: func() any {
	return &zstdDecompressor{whole: newZstdDecoder(zstdMaxWindow, true)}
}}

// newZstdDecoder makes a decoder that works on the goroutine of its caller.
func newZstdDecoder(window uint64, limitToCap bool) *zstd.Decoder {
	d, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
		zstd.WithDecoderMaxWindow(window), zstd.WithDecodeAllCapLimit(limitToCap), zstd.WithDecodeBuffersBelow(0))
	if err != nil {
		panic(err) // the options above are constants
	}
	return d
}

func newZstdDecompressor(src []byte, limit int) decompressor {
	u := zstdDecompressors.Get().(*zstdDecompressor)
	u.src, u.limit, u.state = src, limit, zstdFresh
	return u
}

func (u *zstdDecompressor) next() ([]byte, error) {
	switch u.state {
	case zstdStreaming:
		return u.read()
	case zstdEnded:
		return nil, io.EOF
	}
	return u.begin()
}

// begin reads the header of the first frame to choose how to decompress. The header is untrusted,
// so the initial allocation stays small whatever size it declares.
func (u *zstdDecompressor) begin() ([]byte, error) {
	var h zstd.Header
	if err := h.Decode(u.src); err != nil {
		return nil, noEOF(err)
	}
	if h.HasFCS && h.FrameContentSize > uint64(u.limit) {
		return nil, fmt.Errorf("zstd frame decompresses to %d bytes, more than the limit of %d", h.FrameContentSize, u.limit)
	}
	size := min(max(zstdChunk, zstdGuess*len(u.src)), zstdWhole)
	large := len(u.src) > zstdWhole/8
	if h.HasFCS && !h.Skippable {
		large = h.FrameContentSize > zstdWhole
		size = int(min(h.FrameContentSize, zstdWhole))
	}
	if u.limit <= zstdNoStream {
		out, err := u.decompressAll(u.limit)
		if errors.Is(err, zstd.ErrDecoderSizeExceeded) {
			err = fmt.Errorf("payload decompresses to more than %d bytes", u.limit)
		}
		return out, err
	}
	window := windowOf(&h)
	if large && window <= zstdWindow {
		return u.beginStream()
	}
	out, err := u.decompressAll(size)
	if err == nil || err == io.EOF {
		return out, err
	}
	// Either the output did not fit in the buffer, or the frame is corrupt. The decoder's error
	// does not always show which, but a second attempt with more room does.
	if window <= zstdWindow {
		return u.beginStream()
	}
	return u.decompressAll(min(zstdMaxWhole, max(u.limit, size)))
}

func windowOf(h *zstd.Header) uint64 {
	if h.SingleSegment {
		return h.FrameContentSize
	}
	return h.WindowSize
}

func (u *zstdDecompressor) decompressAll(size int) ([]byte, error) {
	u.buf = bufferOfSize(u.buf, size+zstdSlack)
	out, err := u.whole.DecodeAll(u.src, u.buf[:0:size+zstdSlack])
	if err != nil {
		return nil, noEOF(err)
	}
	u.state = zstdEnded
	if len(out) == 0 {
		return nil, io.EOF
	}
	return out, nil
}

func (u *zstdDecompressor) beginStream() ([]byte, error) {
	if u.stream == nil {
		u.stream = newZstdDecoder(zstdWindow, false)
	}
	u.reader.Reset(u.src)
	u.buf = bufferOfSize(u.buf, zstdChunk)
	if err := u.stream.Reset(&u.reader); err != nil {
		return nil, noEOF(err)
	}
	u.state = zstdStreaming
	return u.read()
}

func (u *zstdDecompressor) read() ([]byte, error) {
	for {
		n, err := u.stream.Read(u.buf[:zstdChunk])
		if n > 0 {
			return u.buf[:n], nil
		}
		if err != nil {
			return nil, err
		}
	}
}

func (u *zstdDecompressor) release() {
	u.src, u.buf = nil, keepIfPoolable(u.buf)
	if u.stream != nil {
		u.reader.Reset(nil)
		_ = u.stream.Reset(nil) // releases the source; the error is expected
	}
	zstdDecompressors.Put(u)
}
