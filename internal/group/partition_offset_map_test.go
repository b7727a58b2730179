package group

import (
	"maps"
	"math"
	"math/rand/v2"
	"testing"
)

func TestOffsetPagesBehaveLikeAMap(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, first := range []int32{0, -20, math.MaxInt32 - 39} {
		var p offsetPages
		want := map[int32]packedOffset{}
		for i := range 2000 {
			key := first + r.Int32N(40)
			if i < 1000 && r.IntN(3) > 0 {
				want[key] = packedOffset{offset: int64(i), offsetDetails: &offsetDetails{}}
				p.Set(key, want[key])
			} else {
				delete(want, key)
				p.Delete(key)
			}
			key = first + r.Int32N(40)
			got, found := p.Lookup(key)
			if got != want[key] || found != got.isSet() || p.Len() != len(want) || !maps.Equal(maps.Collect(p.All()), want) {
				t.Fatalf("step %d: %v, want %v", i, p, want)
			}
		}
		if p.pages.Len() > 0 {
			t.Errorf("empty pages stay: %v", p)
		}
	}
}
