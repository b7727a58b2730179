package metadata

import (
	"encoding/binary"
	"maps"
	"math/bits"
	"slices"

	"github.com/karstlog/karst/internal/util/uuid"
)

// The image's checksum is the XOR of the hashes of its items, so a change hashes only the old and the new item. Each hash includes
// the item's key, so swapping two values changes the sum.
//
// A zero field adds nothing to its hash. A release that adds a field therefore computes the same sum for an image that does not use
// it.

// hasher hashes numbered fields, one 64-bit word at a time. Each word is mixed in by a 64x64
// multiplication, so that every bit of the hash depends on every bit of the input, which combining
// hashes by XOR requires. It detects accidental divergence, not deliberate collisions.
type hasher uint64

const (
	hashSeed  = 0x9e3779b97f4a7c15
	hashPrime = 0xd6e8feb86659fd93
)

// Each item's hash begins with its kind.
const (
	hashClusterID     = 1
	hashProducerID    = 2
	hashBroker        = 3
	hashTopic         = 4
	hashPartition     = 5
	hashConfig        = 6
	hashBrokerID      = 7
	hashReservation   = 8
	hashIngestHistory = 9
	hashSecurity      = 40
	hashFeatures      = 41
	hashOwnership     = 70
	hashPointer       = 71
)

func newHasher(kind uint64) hasher {
	h := hasher(hashSeed)
	h.addWord(kind)
	return h
}

func (h *hasher) addWord(v uint64) {
	hi, lo := bits.Mul64(uint64(*h)^v, hashPrime)
	*h = hasher(hi^lo) + hashSeed
}

// addUint adds a number as field n.
func (h *hasher) addUint(n, v uint64) {
	if v != 0 {
		h.addWord(n)
		h.addWord(v)
	}
}

// addInt adds a number that may be negative as field n.
func (h *hasher) addInt(n uint64, v int64) { h.addUint(n, uint64(v)) }

func (h *hasher) addString(n uint64, s string) {
	if s == "" {
		return
	}
	h.addUint(n, uint64(len(s)))
	for ; len(s) > 8; s = s[8:] {
		h.addWord(littleEndian(s[:8]))
	}
	h.addWord(littleEndian(s))
}

// littleEndian reads up to eight bytes.
func littleEndian(s string) (v uint64) {
	for i := range len(s) {
		v |= uint64(s[i]) << (8 * i)
	}
	return v
}

func (h *hasher) addUUID(n uint64, u uuid.UUID) {
	if !u.IsZero() {
		h.addWord(n)
		h.addWord(binary.BigEndian.Uint64(u[:8]))
		h.addWord(binary.BigEndian.Uint64(u[8:]))
	}
}

// addBrokerIDs adds a list of broker ids as field n, two ids to a word.
func (h *hasher) addBrokerIDs(n uint64, ids []BrokerID) {
	if len(ids) == 0 {
		return
	}
	h.addUint(n, uint64(len(ids)))
	for ; len(ids) > 1; ids = ids[2:] {
		h.addWord(uint64(ids[0])<<32 | uint64(uint32(ids[1])))
	}
	if len(ids) == 1 {
		h.addWord(uint64(ids[0]))
	}
}

func (h *hasher) sum() uint64 {
	h.addWord(0)
	return uint64(*h)
}

func sumClusterID(id uuid.UUID) uint64 {
	if id.IsZero() {
		return 0
	}
	h := newHasher(hashClusterID)
	h.addUUID(1, id)
	return h.sum()
}

func sumNextProducerID(next int64) uint64 {
	if next == 0 {
		return 0
	}
	h := newHasher(hashProducerID)
	h.addInt(1, next)
	return h.sum()
}

func sumNextBrokerID(next BrokerID) uint64 {
	if next == 0 {
		return 0
	}
	h := newHasher(hashBrokerID)
	h.addInt(1, int64(next))
	return h.sum()
}

func (a brokerIDReservation) sum() uint64 {
	h := newHasher(hashReservation)
	h.addUUID(1, a.request)
	h.addInt(2, int64(a.id))
	return h.sum()
}

func (b *Broker) sum() uint64 {
	h := newHasher(hashBroker)
	h.addInt(1, int64(b.ID))
	h.addUUID(2, b.Incarnation)
	h.addString(3, b.Rack)
	for _, e := range b.Endpoints {
		h.addWord(4)
		h.addString(5, e.Name)
		h.addString(6, e.Host)
		h.addInt(7, int64(e.Port))
		h.addString(8, e.Security)
	}
	if b.Fenced {
		h.addUint(9, 1)
	}
	h.addInt(10, b.ProducerIDs.First)
	h.addInt(11, int64(b.ProducerIDs.Count))
	if b.Draining {
		h.addUint(12, 1)
	}
	h.addString(13, b.ClusterAddr)
	h.addString(14, b.RaftServer)
	return h.sum()
}

// sumWithoutPartitions hashes the topic without its partitions.
func (t *Topic) sumWithoutPartitions() uint64 {
	h := newHasher(hashTopic)
	h.addUUID(1, t.ID)
	h.addString(2, t.Name)
	h.addUint(3, uint64(len(t.Partitions)))
	return h.sum()
}

// topicChecksumDelta returns before.sum() ^ after.sum(), but hashes only the partitions that
// differ.
func topicChecksumDelta(before, after *Topic) uint64 {
	sum := before.sumWithoutPartitions() ^ after.sumWithoutPartitions()
	for i := range max(len(before.Partitions), len(after.Partitions)) {
		switch {
		case i >= len(before.Partitions):
			sum ^= after.Partitions[i].sum(after.ID, i)
		case i >= len(after.Partitions):
			sum ^= before.Partitions[i].sum(before.ID, i)
		case !partitionEqual(before.Partitions[i], after.Partitions[i]):
			sum ^= before.Partitions[i].sum(before.ID, i) ^ after.Partitions[i].sum(after.ID, i)
		}
	}
	return sum
}

// sum hashes the topic and all its partitions.
func (t *Topic) sum() uint64 {
	sum := t.sumWithoutPartitions()
	for i := range t.Partitions {
		sum ^= t.Partitions[i].sum(t.ID, i)
	}
	return sum
}

func (p *Partition) sum(topic uuid.UUID, index int) uint64 {
	h := newHasher(hashPartition)
	h.addUUID(1, topic)
	h.addUint(2, uint64(index))
	h.addBrokerIDs(3, p.Replicas)
	h.addBrokerIDs(4, p.ISR)
	h.addBrokerIDs(5, p.ELR)
	h.addBrokerIDs(6, p.Adding)
	h.addBrokerIDs(7, p.Removing)
	h.addInt(8, int64(p.Leader))
	h.addInt(9, int64(p.LeaderEpoch))
	h.addInt(10, int64(p.PartitionEpoch))
	h.addBrokerIDs(11, p.LastKnown)
	if p.Unverified {
		h.addUint(12, 1)
	}
	h.addIngestState(p)
	return h.sum()
}

func (c *configSet) sum() uint64 {
	h := newHasher(hashConfig)
	h.addUint(1, uint64(c.resource.Type))
	h.addString(2, c.resource.Name)
	h.addUint(3, c.version)
	for _, name := range slices.Sorted(maps.Keys(c.values)) {
		h.addString(4, name)
		h.addWord(5)
		h.addString(6, c.values[name])
	}
	return h.sum()
}
