package batch

import (
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
)

// compressor compresses what is written to it and appends the result to out. It fails with a
// *TooLargeError as soon as out is longer than max bytes, so that recompressing a decompression
// bomb needs no more memory than a batch. The caller must end it with finish or drop.
type compressor struct {
	out     []byte
	max     int
	codec   Codec
	level   int
	encoder io.WriteCloser // nil for None
	release func()         // returns the encoder to its pool
}

// newCompressor returns a compressor that appends to dst. The bytes already in dst count toward the
// limit max. A level of 0 is the codec's default. oldLZ4 selects the LZ4 frames of magic 0 message
// sets.
func newCompressor(c Codec, level int, dst []byte, max int, oldLZ4 bool) *compressor {
	p := &compressor{out: dst, max: max, codec: c, level: level}
	switch c {
	case Gzip:
		p.startGzip()
	case Snappy:
		p.startBlockEncoder(snappyCompressors.Get().(*snappyCompressor), &snappyCompressors)
	case LZ4:
		w := lz4Compressors.Get().(*lz4Compressor)
		w.level, w.old = level, oldLZ4
		p.startBlockEncoder(w, &lz4Compressors)
	case Zstd:
		p.startZstd()
	}
	return p
}

// write compresses b.
func (p *compressor) write(b []byte) error {
	if p.encoder == nil {
		_, err := p.append(b)
		return err
	}
	_, err := p.encoder.Write(b)
	return err
}

// finish flushes the encoder and returns dst with the compressed bytes.
func (p *compressor) finish() ([]byte, error) {
	var err error
	if p.encoder != nil {
		err = p.encoder.Close()
	}
	p.drop()
	return p.out, err
}

// drop discards the output and releases the compressor.
func (p *compressor) drop() {
	if p.release != nil {
		p.release()
		p.release, p.encoder = nil, nil
	}
}

func (p *compressor) append(b []byte) (int, error) {
	if size := len(p.out) + len(b); size > p.max {
		return 0, &TooLargeError{Size: size, Max: p.max}
	}
	p.out = append(p.out, b...)
	return len(b), nil
}

// encoderOutput is what encoders write to.
type encoderOutput struct{ p *compressor }

func (s encoderOutput) Write(b []byte) (int, error) { return s.p.append(b) }

var gzipCompressors [gzip.BestCompression + 1]sync.Pool // by level, 0 for the default

func (p *compressor) startGzip() {
	slot, level := p.level, p.level
	if level < gzip.BestSpeed || level > gzip.BestCompression {
		slot, level = 0, gzip.DefaultCompression
	}
	z, _ := gzipCompressors[slot].Get().(*gzip.Writer)
	if z == nil {
		z, _ = gzip.NewWriterLevel(nil, level) // cannot fail: the level is valid
	}
	z.Reset(encoderOutput{p})
	p.encoder = z
	p.release = func() {
		z.Reset(nil)
		gzipCompressors[slot].Put(z)
	}
}

var zstdCompressors [zstd.SpeedBestCompression + 1]sync.Pool // by the encoder's own levels

// zstdEncoderLevel maps compression.zstd.level to a level of the encoder. It leaves out the
// encoder's highest level, which is many times slower than the one below, while a producer waits.
func zstdEncoderLevel(level int) zstd.EncoderLevel {
	if level == 0 {
		return zstd.SpeedDefault
	}
	return min(zstd.EncoderLevelFromZstd(level), zstd.SpeedBestCompression)
}

func (p *compressor) startZstd() {
	level := zstdEncoderLevel(p.level)
	z, _ := zstdCompressors[level].Get().(*zstd.Encoder)
	if z == nil {
		var err error
		z, err = zstd.NewWriter(nil, zstd.WithEncoderLevel(level), zstd.WithEncoderConcurrency(1),
			zstd.WithLowerEncoderMem(true), zstd.WithWindowSize(zstdEncoderWindow), zstd.WithZeroFrames(true))
		if err != nil {
			panic(err) // the options are constants
		}
	}
	z.Reset(encoderOutput{p})
	p.encoder = z
	p.release = func() {
		z.Reset(nil)
		zstdCompressors[level].Put(z)
	}
}

// zstdEncoderWindow is enough for a batch of the usual largest size and keeps encoders small.
const zstdEncoderWindow = 1 << 20

// blockEncoder is an encoder of ours that cuts its input into blocks.
type blockEncoder interface {
	io.WriteCloser
	reset(to *compressor)
}

func (p *compressor) startBlockEncoder(w blockEncoder, pool *sync.Pool) {
	w.reset(p)
	p.encoder = w
	p.release = func() {
		w.reset(nil)
		pool.Put(w)
	}
}

// snappyCompressor writes the framing of snappy-java, which old Java clients need.
type snappyCompressor struct {
	to         *compressor
	started    bool
	block      []byte
	compressed []byte
}

var snappyCompressors = sync.Pool{New: func() any { return &snappyCompressor{block: make([]byte, 0, xerialBlock)} }}

func (w *snappyCompressor) reset(to *compressor) { w.to, w.started, w.block = to, false, w.block[:0] }

func (w *snappyCompressor) Write(b []byte) (int, error) { return cutBlocks(&w.block, b, w.flush) }

func (w *snappyCompressor) flush() error {
	if !w.started {
		w.started = true
		if _, err := w.to.append(xerialHead[:]); err != nil {
			return err
		}
	}
	if len(w.block) == 0 {
		return nil
	}
	w.compressed = bufferOfSize(w.compressed, s2.MaxEncodedLen(xerialBlock)+4)
	n := len(s2.EncodeSnappy(w.compressed[4:], w.block))
	putInt32(w.compressed, int32(n))
	w.block = w.block[:0]
	_, err := w.to.append(w.compressed[:4+n])
	return err
}

func (w *snappyCompressor) Close() error { return w.flush() }

var xerialHead = [xerialHeader]byte{0x82, 'S', 'N', 'A', 'P', 'P', 'Y', 0, 0, 0, 0, 1, 0, 0, 0, 1}

// cutBlocks appends b to block incrementally. Whenever block is full, it calls flush, which must
// empty block.
func cutBlocks(block *[]byte, b []byte, flush func() error) (int, error) {
	size := len(b)
	for len(b) > 0 {
		part := min(len(b), cap(*block)-len(*block))
		*block = append(*block, b[:part]...)
		b = b[part:]
		if len(*block) == cap(*block) {
			if err := flush(); err != nil {
				return 0, err
			}
		}
	}
	return size, nil
}

// Compress appends the compressed form of src to dst. level is in the codec's own scale, 0 its default.
func Compress(dst []byte, c Codec, level int, src []byte) ([]byte, error) {
	if !c.known() {
		return dst, invalidf("unknown %s", c)
	}
	p := newCompressor(c, level, dst, formatLimit, false)
	if err := p.write(src); err != nil {
		p.drop()
		return dst, err
	}
	return p.finish()
}
