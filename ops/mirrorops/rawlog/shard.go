package rawlog

// Shard is the part of a partition's keys that one pass over the log handles, so that a comparison
// of keys needs bounded memory: those whose hashes end in the lowest bits of value. The zero Shard
// has all keys.
type Shard struct {
	bits  uint
	value uint64
}

// Has reports whether the key with this hash belongs to the shard.
func (s Shard) Has(hash uint64) bool { return hash&(1<<s.bits-1) == s.value }

// Halves divides the shard in two.
func (s Shard) Halves() (Shard, Shard) {
	return Shard{s.bits + 1, s.value}, Shard{s.bits + 1, s.value | 1<<s.bits}
}
