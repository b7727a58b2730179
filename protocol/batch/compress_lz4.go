package batch

import (
	"encoding/binary"
	"sync"

	"github.com/pierrec/lz4/v4"
)

const (
	// lz4DefaultLevel is the default of compression.lz4.level. Kafka uses the fast compressor at
	// this level, and the high-compression one at all other levels.
	lz4DefaultLevel = 9
	lz4MaxLevel     = 9 // the library's highest; Kafka's levels 10 to 17 map to it
	lz4BlockID      = 4 // the frame format's code for blocks of 64 KiB
)

// lz4Compressor writes frames as Java clients do and can read: independent blocks of 64 KiB, no
// checksums.
type lz4Compressor struct {
	to              *compressor
	level           int
	old             bool
	started         bool
	block           []byte
	compressed      []byte
	fast            lz4.Compressor
	highCompression *lz4.CompressorHC // made when first needed: it is large
}

var lz4Compressors = sync.Pool{New: func() any { return &lz4Compressor{block: make([]byte, 0, lz4SmallBlock)} }}

func (w *lz4Compressor) reset(to *compressor) { w.to, w.started, w.block = to, false, w.block[:0] }

func (w *lz4Compressor) Write(b []byte) (int, error) { return cutBlocks(&w.block, b, w.flush) }

func (w *lz4Compressor) Close() error {
	if err := w.flush(); err != nil {
		return err
	}
	_, err := w.to.append([]byte{0, 0, 0, 0})
	return err
}

func (w *lz4Compressor) flush() error {
	if !w.started {
		w.started = true
		if err := w.writeFrameHeader(); err != nil {
			return err
		}
	}
	if len(w.block) == 0 {
		return nil
	}
	w.compressed = bufferOfSize(w.compressed, 4+lz4.CompressBlockBound(lz4SmallBlock))
	n, err := w.compress(w.compressed[4:])
	if err != nil {
		return err
	}
	word := uint32(n)
	if n == 0 || n >= len(w.block) {
		n = copy(w.compressed[4:], w.block)
		word = uint32(n) | lz4Raw
	}
	binary.LittleEndian.PutUint32(w.compressed, word)
	w.block = w.block[:0]
	_, err = w.to.append(w.compressed[:4+n])
	return err
}

func (w *lz4Compressor) compress(dst []byte) (int, error) {
	if w.level <= 0 || w.level == lz4DefaultLevel {
		return w.fast.CompressBlock(w.block, dst)
	}
	if w.highCompression == nil {
		w.highCompression = new(lz4.CompressorHC)
	}
	w.highCompression.Level = lz4.CompressionLevel(1 << (8 + min(w.level, lz4MaxLevel)))
	return w.highCompression.CompressBlock(w.block, dst)
}

// writeFrameHeader writes the frame's header. Old clients expect the checksum to cover the magic
// number too (KIP-57).
func (w *lz4Compressor) writeFrameHeader() error {
	h := [7]byte{0x04, 0x22, 0x4d, 0x18, lz4Version | lz4Independent, lz4BlockID << 4}
	h[6] = byte(xxh32(h[4:6]) >> 8)
	if w.old {
		h[6] = byte(xxh32(h[:6]) >> 8)
	}
	_, err := w.to.append(h[:])
	return err
}
