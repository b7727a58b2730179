package batch

import (
	"encoding/binary"

	"github.com/klauspost/compress/s2"
	"github.com/klauspost/compress/zstd"
)

// The functions in this file estimate how much memory an operation may allocate, so that a broker
// can reserve it first. They read only headers, and trust them no further than the decoders do.

const (
	// stateBytes covers a decoder's tables and one chunk.
	stateBytes = 512 << 10
	// gzipRatio is the largest compression ratio of DEFLATE.
	gzipRatio = 1032
	// zstdStreamBytes bounds the memory of a zstd decoder that first tries to decompress a payload
	// in one call, and then falls back to streaming with a window.
	zstdStreamBytes = zstdWhole + zstdWindow + 2<<20
	// MaxStoredDecodeMemory bounds the decoder's memory for a stored batch, for callers that must
	// reserve it before they read the batch. A Snappy block, or a zstd window above 8 MiB, may need
	// more.
	MaxStoredDecodeMemory = zstdStreamBytes
)

// ValidationMemory bounds what ValidateProduced or ValidateProducedLegacy allocates for a set. It
// is 0 if they allocate nothing.
func ValidationMemory(set []byte, r *ValidationRules) int {
	if len(set) <= posMagic {
		return 0
	}
	if set[posMagic] != magicV2 {
		return admitLegacyMemory(set, r)
	}
	b := Batch(set)
	if len(b) < HeaderSize {
		return 0
	}
	codec, target := b.Codec(), r.storedCodec(b.Codec())
	if codec == target && (codec == None || r.skipsRecords()) {
		return r.recordCheckMemory(codec)
	}
	n := decoderMemory(codec, set[HeaderSize:], decompressLimitOrDefault(r.MaxDecompressedBytes)) +
		r.recordCheckMemory(codec)
	if codec != target {
		n += r.recompressionMemory(codec, len(set))
	}
	return n
}

func admitLegacyMemory(set []byte, r *ValidationRules) int {
	const posAttributes = posMagic + 1
	if len(set) <= posAttributes {
		return 0
	}
	codec := Codec(set[posAttributes] & maskCodec)
	n := r.recompressionMemory(codec, len(set)) + r.recordCheckMemory(codec)
	if codec == None {
		return n
	}
	ratio, block := gzipRatio, stateBytes
	switch codec {
	case Snappy:
		ratio, block = snappyRatio, formatLimit
	case LZ4:
		ratio, block = lz4LargestRatio, lz4LargestBlock
	}
	all := min(ratio*min(len(set), formatLimit/4/ratio), decompressLimitOrDefault(r.MaxDecompressedBytes))
	// An inner message is needed whole.
	return n + stateBytes + min(all, block) + min(all, decompressLimitOrDefault(r.MaxRecordBytes))
}

// recompressionMemory bounds the memory for the encoder and for the new batch, whose buffer grows
// by doubling.
func (r *ValidationRules) recompressionMemory(source Codec, size int) int {
	if source != None {
		size = decompressLimitOrDefault(r.MaxDecompressedBytes)
	}
	return encoderMemory(r.storedCodec(source), r.Level) + 2*min(size, sizeLimitOrDefault(r.MaxBytes), formatLimit/8)
}

// encoderMemory bounds what an encoder allocates, once its window is full.
func encoderMemory(c Codec, level int) int {
	switch {
	case c == None:
		return 0
	case c != Zstd:
		return 2 << 20
	case zstdEncoderLevel(level) == zstd.SpeedBestCompression:
		return 40 << 20
	case zstdEncoderLevel(level) == zstd.SpeedBetterCompression:
		return 8 << 20
	}
	return 5 << 20
}

// decoderMemory bounds what a stream allocates for a payload that may decompress to limit bytes.
func decoderMemory(c Codec, payload []byte, limit int) int {
	switch c {
	case None:
		return 0
	case Snappy:
		return stateBytes + min(limit, largestSnappyBlock(payload), formatLimit/2)
	case LZ4:
		if len(payload) > 5 && payload[5]>>4 >= 4 {
			return stateBytes + min(lz4SmallBlock<<(2*(payload[5]>>4&3)), lz4LargestBlock)
		}
	case Zstd:
		if limit <= zstdNoStream {
			return stateBytes + 3*limit
		}
		var h zstd.Header
		if h.Decode(payload) == nil && windowOf(&h) > zstdWindow {
			return zstdWhole + 2*min(limit, zstdMaxWhole) // the decoder grows its output before it fails
		}
		return zstdStreamBytes
	}
	return stateBytes
}

// largestSnappyBlock is the largest decompressed size that a block of the payload declares.
func largestSnappyBlock(p []byte) int {
	declared := func(block []byte) int {
		n, _ := s2.DecodedLen(block) // the decoder rejects an invalid block before it allocates
		return min(n, snappyRatio*min(len(block), formatLimit/snappyRatio))
	}
	if !isXerial(p) {
		return declared(p)
	}
	largest := 0
	for len(p) >= 4 {
		if isXerial(p) {
			p = p[xerialHeader:]
			continue
		}
		size := int64(binary.BigEndian.Uint32(p))
		if size > int64(len(p)-4) {
			break
		}
		largest, p = max(largest, declared(p[4:4+size])), p[4+size:]
	}
	return largest
}
