package archive

import (
	"encoding/binary"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
)

// Range is the offsets [Start, End) of a partition.
type Range struct{ Start, End int64 }

func (r Range) String() string { return fmt.Sprintf("%d to %d", r.Start, r.End-1) }

// AppendRange adds r to ranges, which are in order and end at or below r.Start. It joins ranges
// that touch, and leaves out an empty one.
func AppendRange(ranges []Range, r Range) []Range {
	switch n := len(ranges); {
	case r.Start >= r.End:
		return ranges
	case n > 0 && ranges[n-1].End == r.Start:
		ranges[n-1].End = r.End
		return ranges
	}
	return append(ranges, r)
}

// IndexBytesOf returns the size of a piece's index, given the last bytes of its object. It is for a
// reader that has no catalog. The result is not verified: DescribePiece does that.
func IndexBytesOf(tail []byte) int64 {
	if len(tail) < frameTail {
		return 0
	}
	return int64(binary.BigEndian.Uint32(tail[len(tail)-frameTail:]))
}

// DescribePiece computes a piece's catalog entry from its index and the size of its object. The
// index does not say when the piece was uploaded or how often it was merged, so those fields are 0.
// The error is a *DamageError.
func DescribePiece(id metadata.PartitionID, name metadata.ObjectName, objectBytes int64, index []byte) (Piece, error) {
	piece := Piece{Name: name, Bytes: objectBytes - int64(len(index)), IndexBytes: int64(len(index))}
	x, d := decodeIndex(id, piece, index)
	if len(x.Blocks) == 0 || x.fillPieceEntry(piece).Bytes != piece.Bytes {
		d.fail("its index differs from its size")
	}
	if err := d.finish(); err != nil {
		return Piece{}, err
	}
	return x.fillPieceEntry(piece), nil
}
