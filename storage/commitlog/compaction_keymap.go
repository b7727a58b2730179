package commitlog

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/karstlog/karst/protocol/batch"
)

// keyMap maps keys to their last offset in a fixed amount of memory, like Kafka's offset map. It stores 128 bits of a
// key's SHA-256. A collision would lose records, but is infeasible even for a client that searches for one.
type keyMap struct {
	slots      []keySlot
	capacity   int // maximum number of keys
	n          int
	prefetched int64 // keeps the compiler from removing the reads of prefetch
}

// keySlot is one entry of a keyMap, in 24 bytes. next is the key's last offset plus one, so that 0
// marks a free slot.
type keySlot struct {
	hash [2]uint64
	next int64
}

const (
	keySlotBytes = 24
	minKeySlots  = 64
)

// newKeyMap returns a map that is sized for the given number of keys, but uses at most maxBytes.
// factor is the share of its slots that may be filled. At the default of 0.9, a key takes 27 bytes.
// So one pass over a log needs a log.cleaner.dedupe.buffer.size of 27 bytes, times the log's new
// keys, times log.cleaner.threads. With less, compaction takes several passes.
func newKeyMap(keys int64, maxBytes int64, factor float64) *keyMap {
	if factor <= 0 || factor > 1 {
		factor = 0.9
	}
	slots := int(max(minKeySlots, min(maxBytes/keySlotBytes, int64(float64(keys)/factor)+1)))
	return &keyMap{slots: make([]keySlot, slots), capacity: max(1, min(slots-1, int(float64(slots)*factor)))}
}

func hashKey(key []byte) [2]uint64 {
	h := sha256.Sum256(key)
	return [2]uint64{binary.LittleEndian.Uint64(h[:]), binary.LittleEndian.Uint64(h[8:])}
}

// putHash records that a key was written at offset; false when there is no space for another key.
func (m *keyMap) putHash(h [2]uint64, offset int64) bool {
	s := m.find(h)
	if s.next == 0 {
		if m.n == m.capacity {
			return false
		}
		m.n++
		s.hash = h
	}
	s.next = offset + 1
	return true
}

// last is the largest offset at which the key was written, -1 when it is not in the map.
func (m *keyMap) last(h [2]uint64) int64 { return m.find(h).next - 1 }

// prefetch loads the slots of the records' keys into the CPU cache. Nearly every lookup is a cache
// miss, and in a loop this short the CPU overlaps many misses.
func (m *keyMap) prefetch(records []recordKey) {
	for i := range records {
		m.prefetched += m.slots[m.home(records[i].hash)].next
	}
}

// home is the slot at which the search for a hash begins.
func (m *keyMap) home(h [2]uint64) int {
	i, _ := bits.Mul64(h[0], uint64(len(m.slots)))
	return int(i)
}

// find returns the slot of a hash, or the free slot where it would go. The map always has a free
// slot.
func (m *keyMap) find(h [2]uint64) *keySlot {
	i := m.home(h)
	for {
		s := &m.slots[i]
		if s.next == 0 || s.hash == h {
			return s
		}
		if i++; i == len(m.slots) {
			i = 0
		}
	}
}

// lastOffsets lists the last offset of each key in ascending order.
type lastOffsets []keySlot

// intoOffsets sorts the map by offset. It does so in the map's own memory, so no key can be looked
// up afterwards.
func (m *keyMap) intoOffsets() lastOffsets {
	used := m.slots[:0]
	for _, s := range m.slots {
		if s.next != 0 {
			used = append(used, s)
		}
	}
	m.slots = nil
	slices.SortFunc(used, func(a, b keySlot) int { return cmp.Compare(a.next, b.next) })
	return used
}

// anyIn reports whether the list has an offset in [from, to). It removes the offsets below from.
func (l *lastOffsets) anyIn(from, to int64) bool {
	for len(*l) > 0 && (*l)[0].next <= from {
		*l = (*l)[1:]
	}
	return len(*l) > 0 && (*l)[0].next <= to
}

// recordKey holds the properties of a record that compaction needs.
type recordKey struct {
	hash      [2]uint64
	offset    int64
	hasKey    bool
	tombstone bool
}

// keyReader reads some records ahead of its caller, so that their slots are prefetched together.
type keyReader struct{ ahead [64]recordKey }

// read visits the records of b with their indexes, until visit fails. keys is the map in which the
// caller will look them up. If it is nil, the records have no hashes.
func (k *keyReader) read(b batch.Batch, keys *keyMap, visit func(int, *recordKey) error) error {
	r := batch.NewReader(maxDecompressedBytes)
	defer r.Close()
	if err := r.Reset(b); err != nil {
		return err
	}
	for first := 0; ; first += len(k.ahead) {
		n := 0
		for ; n < len(k.ahead) && r.NextWithSizeLimit(batch.MaxUnchunkedRecordBytes); n++ {
			rec := r.Record()
			k.ahead[n] = recordKey{offset: rec.Offset, hasKey: rec.Key != nil, tombstone: rec.Value == nil}
			if keys != nil {
				k.ahead[n].hash = hashKey(rec.Key)
			}
		}
		if keys != nil {
			keys.prefetch(k.ahead[:n])
		}
		for i := range n {
			if err := visit(first+i, &k.ahead[i]); err != nil {
				return err
			}
		}
		if n < len(k.ahead) {
			return r.Err()
		}
	}
}
