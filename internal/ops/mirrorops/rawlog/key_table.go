package rawlog

import "hash/maphash"

// MultiPassKeyTable stores a value for each key of a log, in bounded memory. When it is full, it
// defers half of the keys to a later pass over the log, trading time for memory.
type MultiPassKeyTable[K comparable, V any] struct {
	Entries map[K]V // the entries of this pass; modify directly only after the last Put

	cost        func(K) int
	size, limit int
	seed        maphash.Seed
	shards      []shard // the shard of this pass, and the remaining shards
}

// shard is the set of keys whose hash, masked with mask, equals value.
type shard struct{ mask, value uint64 }

// NewMultiPassKeyTable returns a table whose keys together cost at most limit.
func NewMultiPassKeyTable[K comparable, V any](limit int, cost func(K) int) *MultiPassKeyTable[K, V] {
	return &MultiPassKeyTable[K, V]{Entries: map[K]V{}, cost: cost, limit: limit, seed: maphash.MakeSeed(), shards: []shard{{}}}
}

func (t *MultiPassKeyTable[K, V]) inPass(key K) bool {
	return maphash.Comparable(t.seed, key)&t.shards[0].mask == t.shards[0].value
}

// Put stores a value, if its key belongs to this pass.
func (t *MultiPassKeyTable[K, V]) Put(key K, value V) {
	if t.inPass(key) {
		t.Delete(key)
		t.Entries[key], t.size = value, t.size+t.cost(key)
	}
	for t.size > t.limit && len(t.Entries) > 1 {
		bit := t.shards[0].mask + 1
		t.shards[0].mask |= bit
		t.shards = append(t.shards, shard{t.shards[0].mask, t.shards[0].value | bit})
		for key := range t.Entries {
			if !t.inPass(key) {
				t.Delete(key)
			}
		}
	}
}

// Delete removes a key.
func (t *MultiPassKeyTable[K, V]) Delete(key K) {
	if _, has := t.Entries[key]; has {
		t.size -= t.cost(key)
		delete(t.Entries, key)
	}
}

// NextPass empties the table, and reports whether keys are left for another pass.
func (t *MultiPassKeyTable[K, V]) NextPass() bool {
	clear(t.Entries)
	t.size, t.shards = 0, t.shards[1:]
	return len(t.shards) > 0
}
