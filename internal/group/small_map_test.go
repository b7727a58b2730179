package group

import (
	"maps"
	"math/rand/v2"
	"testing"
)

func TestSmallMapBehavesLikeAMap(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, keys := range []int{1, 3, maxFew, maxFew + 1, 3 * maxFew} {
		var m SmallMap[int, int]
		want := map[int]int{}
		for i := range 2000 {
			earlier, wantEarlier := m.Clone(), maps.Clone(want)
			if key, growing := r.IntN(keys), i/500%2 == 0; growing && r.IntN(8) > 0 {
				m.Set(key, i)
				want[key] = i
			} else {
				m.Delete(key)
				delete(want, key)
			}
			key := r.IntN(keys)
			got, found := m.Lookup(key)
			if value, ok := want[key]; got != value || found != ok || m.Len() != len(want) || len(m.Keys()) != len(want) ||
				!maps.Equal(maps.Collect(m.All()), want) || !maps.Equal(maps.Collect(earlier.All()), wantEarlier) {
				t.Fatalf("%d keys, step %d: %v, want %v; the clone is %v", keys, i, m, want, earlier)
			}
		}
	}
}
