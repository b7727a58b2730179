package files

import (
	"encoding/binary"
	"math"
	"sort"
)

// Index files hold one entry per index.interval.bytes of log, big-endian, as Apache Kafka writes them:
//
//	.index      relative offset int32, position int32                 8 bytes
//	.timeindex  timestamp int64, relative offset int32               12 bytes
//
// The offset is that of the last record of a batch, relative to the segment's base; the position is where that batch
// begins; the timestamp is the largest of the segment up to and including that batch. Indexes are caches: what is wrong
// in them is found by comparing with the log, and they are rebuilt from it.
const (
	OffsetIndexEntrySize = 8
	TimeIndexEntrySize   = 12
	MaxRelOffset         = math.MaxInt32
)

// MaxSegmentBytes is the largest size of a .log file: an index stores positions as int32.
const MaxSegmentBytes = 1<<31 - 1

// OffsetIndexEntry is an entry of an offset index: a relative offset and a byte position.
type OffsetIndexEntry struct{ Rel, Pos int32 }

// TimeIndexEntry is an entry of a time index.
type TimeIndexEntry struct {
	Timestamp int64 // ms
	Rel       int32
}

// EncodeOffsetIndex appends the entries to dst.
func EncodeOffsetIndex(dst []byte, es []OffsetIndexEntry) []byte {
	for _, e := range es {
		dst = binary.BigEndian.AppendUint32(dst, uint32(e.Rel))
		dst = binary.BigEndian.AppendUint32(dst, uint32(e.Pos))
	}
	return dst
}

// EncodeTimeIndex appends the entries to dst.
func EncodeTimeIndex(dst []byte, es []TimeIndexEntry) []byte {
	for _, e := range es {
		dst = binary.BigEndian.AppendUint64(dst, uint64(e.Timestamp))
		dst = binary.BigEndian.AppendUint32(dst, uint32(e.Rel))
	}
	return dst
}

func offsetAt(p []byte, i int) OffsetIndexEntry {
	p = p[i*OffsetIndexEntrySize:]
	return OffsetIndexEntry{Rel: int32(binary.BigEndian.Uint32(p)), Pos: int32(binary.BigEndian.Uint32(p[4:]))}
}

func timeAt(p []byte, i int) TimeIndexEntry {
	p = p[i*TimeIndexEntrySize:]
	return TimeIndexEntry{Timestamp: int64(binary.BigEndian.Uint64(p)), Rel: int32(binary.BigEndian.Uint32(p[8:]))}
}

// DecodeOffsetIndex reads an offset index while its entries increase and lie within logSize bytes.
// whole is false if anything but preallocated zeros follows.
func DecodeOffsetIndex(p []byte, logSize int64) (es []OffsetIndexEntry, whole bool) {
	n := len(p) / OffsetIndexEntrySize
	es = make([]OffsetIndexEntry, 0, min(n, 1+int(logSize/64)))
	last := OffsetIndexEntry{Rel: -1, Pos: -1}
	for i := range n {
		e := offsetAt(p, i)
		// Only zeros follow. No real index entry has position 0.
		if e == (OffsetIndexEntry{}) && AllZero(p[i*OffsetIndexEntrySize:]) {
			return es, true
		}
		if e.Rel <= last.Rel || e.Pos <= last.Pos || int64(e.Pos) >= logSize {
			return es, false
		}
		es = append(es, e)
		last = e
	}
	return es, len(p)%OffsetIndexEntrySize == 0
}

// DecodeTimeIndex reads a time index while its entries increase and their relative offsets do not
// exceed maxRel. whole is as in DecodeOffsetIndex.
func DecodeTimeIndex(p []byte, maxRel int64) (es []TimeIndexEntry, whole bool) {
	n := len(p) / TimeIndexEntrySize
	last := TimeIndexEntry{Timestamp: math.MinInt64, Rel: -1}
	for i := range n {
		e := timeAt(p, i)
		if e == (TimeIndexEntry{}) && AllZero(p[i*TimeIndexEntrySize:]) {
			return es, true
		}
		if e.Timestamp <= last.Timestamp || e.Rel <= last.Rel || int64(e.Rel) > maxRel {
			return es, false
		}
		es = append(es, e)
		last = e
	}
	return es, len(p)%TimeIndexEntrySize == 0
}

// AllZero reports whether p holds only zeros.
func AllZero(p []byte) bool {
	for len(p) >= 8 {
		if binary.NativeEndian.Uint64(p) != 0 {
			return false
		}
		p = p[8:]
	}
	for _, b := range p {
		if b != 0 {
			return false
		}
	}
	return true
}

// SearchOffsetIndex returns the last entry at or before rel among the first n of an offset index.
func SearchOffsetIndex(p []byte, n int, rel int64) (OffsetIndexEntry, bool) {
	i := sort.Search(n, func(i int) bool { return int64(offsetAt(p, i).Rel) > rel })
	if i == 0 {
		return OffsetIndexEntry{}, false
	}
	return offsetAt(p, i-1), true
}

// SearchTimeIndex returns the last entry below timestamp among the first n of a time index.
func SearchTimeIndex(p []byte, n int, timestamp int64) (TimeIndexEntry, bool) {
	i := sort.Search(n, func(i int) bool { return timeAt(p, i).Timestamp >= timestamp })
	if i == 0 {
		return TimeIndexEntry{}, false
	}
	return timeAt(p, i-1), true
}
