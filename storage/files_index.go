package storage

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
	offsetEntrySize = 8
	timeEntrySize   = 12
	maxRel          = math.MaxInt32
)

// maxBatchSize is the largest size of a .log file: an index stores positions as int32.
const maxBatchSize = 1<<31 - 1

type offsetEntry struct{ rel, pos int32 }

type timeEntry struct {
	timestamp int64 // ms
	rel       int32
}

func encodeOffsets(dst []byte, es []offsetEntry) []byte {
	for _, e := range es {
		dst = binary.BigEndian.AppendUint32(dst, uint32(e.rel))
		dst = binary.BigEndian.AppendUint32(dst, uint32(e.pos))
	}
	return dst
}

func encodeTimes(dst []byte, es []timeEntry) []byte {
	for _, e := range es {
		dst = binary.BigEndian.AppendUint64(dst, uint64(e.timestamp))
		dst = binary.BigEndian.AppendUint32(dst, uint32(e.rel))
	}
	return dst
}

func offsetAt(p []byte, i int) offsetEntry {
	p = p[i*offsetEntrySize:]
	return offsetEntry{rel: int32(binary.BigEndian.Uint32(p)), pos: int32(binary.BigEndian.Uint32(p[4:]))}
}

func timeAt(p []byte, i int) timeEntry {
	p = p[i*timeEntrySize:]
	return timeEntry{timestamp: int64(binary.BigEndian.Uint64(p)), rel: int32(binary.BigEndian.Uint32(p[8:]))}
}

// decodeOffsets reads an offset index as far as it makes sense: entries grow and stay inside a log of logSize bytes.
// whole is false when something other than preallocated zeros follows.
func decodeOffsets(p []byte, logSize int64) (es []offsetEntry, whole bool) {
	n := len(p) / offsetEntrySize
	es = make([]offsetEntry, 0, min(n, 1+int(logSize/64)))
	last := offsetEntry{rel: -1, pos: -1}
	for i := range n {
		e := offsetAt(p, i)
		if e == (offsetEntry{}) && allZero(p[i*offsetEntrySize:]) { // an entry is never at position 0: the first comes after a batch
			return es, true
		}
		if e.rel <= last.rel || e.pos <= last.pos || int64(e.pos) >= logSize {
			return es, false
		}
		es = append(es, e)
		last = e
	}
	return es, len(p)%offsetEntrySize == 0
}

// decodeTimes is the same for a time index whose segment has offsets up to maxRel.
func decodeTimes(p []byte, maxRel int64) (es []timeEntry, whole bool) {
	n := len(p) / timeEntrySize
	last := timeEntry{timestamp: math.MinInt64, rel: -1}
	for i := range n {
		e := timeAt(p, i)
		if e == (timeEntry{}) && allZero(p[i*timeEntrySize:]) {
			return es, true
		}
		if e.timestamp <= last.timestamp || e.rel <= last.rel || int64(e.rel) > maxRel {
			return es, false
		}
		es = append(es, e)
		last = e
	}
	return es, len(p)%timeEntrySize == 0
}

func allZero(p []byte) bool {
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

// searchMappedOffsets and searchMappedTimes search an index file's bytes as searchOffsets and searchTimes do.
func searchMappedOffsets(p []byte, n int, rel int64) (offsetEntry, bool) {
	i := sort.Search(n, func(i int) bool { return int64(offsetAt(p, i).rel) > rel })
	if i == 0 {
		return offsetEntry{}, false
	}
	return offsetAt(p, i-1), true
}

func searchMappedTimes(p []byte, n int, timestamp int64) (timeEntry, bool) {
	i := sort.Search(n, func(i int) bool { return timeAt(p, i).timestamp >= timestamp })
	if i == 0 {
		return timeEntry{}, false
	}
	return timeAt(p, i-1), true
}
