package group

import (
	"iter"
	"maps"
	"slices"
)

// SmallMap is a map that takes little memory while it has few entries. Go's map has room for at
// least eight, and most groups have one member and one topic. The zero value is an empty map.
type SmallMap[K comparable, V any] struct {
	few  []mapEntry[K, V] // without spare capacity, unless entries were deleted
	many map[K]V          // replaces few above maxFew
}

type mapEntry[K comparable, V any] struct {
	key   K
	value V
}

const maxFew = 16

func (m *SmallMap[K, V]) index(key K) int {
	for i := range m.few {
		if m.few[i].key == key {
			return i
		}
	}
	return -1
}

// Len is the number of entries.
func (m *SmallMap[K, V]) Len() int { return len(m.few) + len(m.many) }

// Lookup returns a key's value, and whether it has one.
func (m *SmallMap[K, V]) Lookup(key K) (V, bool) {
	if i := m.index(key); i >= 0 {
		return m.few[i].value, true
	}
	value, ok := m.many[key]
	return value, ok
}

// Get returns a key's value, or the zero value.
func (m *SmallMap[K, V]) Get(key K) V {
	value, _ := m.Lookup(key)
	return value
}

// Set adds or replaces an entry.
func (m *SmallMap[K, V]) Set(key K, value V) {
	switch i := m.index(key); {
	case i >= 0:
		m.few[i].value = value
	case m.many != nil:
		m.many[key] = value
	case len(m.few) == maxFew:
		m.few, m.many = nil, maps.Collect(m.All())
		m.many[key] = value
	default:
		m.few = slices.Concat(m.few, []mapEntry[K, V]{{key, value}})
	}
}

// Delete removes an entry, if there is one.
func (m *SmallMap[K, V]) Delete(key K) {
	if i := m.index(key); i >= 0 {
		m.few = slices.Delete(m.few, i, i+1)
	}
	delete(m.many, key)
	if m.Len() == 0 {
		*m = SmallMap[K, V]{}
	}
}

// All yields the entries in no order. The map must not change meanwhile.
func (m *SmallMap[K, V]) All() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		for _, e := range m.few {
			if !yield(e.key, e.value) {
				return
			}
		}
		maps.All(m.many)(yield)
	}
}

// Keys returns the keys in no order.
func (m *SmallMap[K, V]) Keys() []K {
	keys := slices.Grow([]K(nil), m.Len())
	for key := range m.All() {
		keys = append(keys, key)
	}
	return keys
}

// Clone returns a copy that changes independently.
func (m *SmallMap[K, V]) Clone() SmallMap[K, V] {
	return SmallMap[K, V]{slices.Clone(m.few), maps.Clone(m.many)}
}
