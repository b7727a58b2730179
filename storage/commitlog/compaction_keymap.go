package commitlog

import (
	"crypto/sha256"
	"encoding/binary"
)

// keyMap maps keys to their last offset in a fixed amount of memory, like Kafka's offset map. It stores 128 bits of a
// key's SHA-256. A collision would lose records, but is infeasible even for a client that searches for one.
type keyMap struct {
	slots    []keySlot
	capacity int // maximum number of keys
	n        int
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
// factor is the share of its slots that may be filled.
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

// put records that a key was written at offset; false when there is no space for another key.
func (m *keyMap) put(key []byte, offset int64) bool { return m.putHash(hashKey(key), offset) }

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
func (m *keyMap) last(key []byte) int64 { return m.find(hashKey(key)).next - 1 }

// find returns the slot of a hash, or the free slot where it would go. The map always has a free
// slot.
func (m *keyMap) find(h [2]uint64) *keySlot {
	i := int(h[0] % uint64(len(m.slots)))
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
