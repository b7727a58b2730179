package commitlog

import (
	"testing"
	"time"
)

func TestUncachedReadRespectsReplayLimit(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		evicted     []int
		tailAge     time.Duration
		limit       ColdReadLimit
		got, wanted int
	}{
		"nothing is allowed":          {evicted: []int{3}, wanted: 4 * mib},
		"a batch above the allowance": {evicted: []int{3}, limit: ColdReadLimit{Allowed: 1}, got: mib, wanted: 4 * mib},
		"whole batches only":          {evicted: []int{3}, limit: ColdReadLimit{Allowed: 3*mib - 1}, got: 2 * mib, wanted: 4 * mib},
		"no more than it asks for":    {evicted: []int{3}, limit: ColdReadLimit{Allowed: 9 * mib}, got: 4 * mib, wanted: 4 * mib},
		"nobody is at the tail":       {evicted: []int{3}, tailAge: tailReadTimeout, got: 4 * mib},
		"the clock was set back":      {evicted: []int{3}, tailAge: -time.Hour, got: 4 * mib},
		"cached, before evicted ones": {evicted: []int{4, 11, 19}, got: 4 * mib},
		"read ahead by the kernel":    {evicted: []int{11}, limit: ColdReadLimit{Ongoing: true}, wanted: 4 * mib},
		"cached by somebody else":     {limit: ColdReadLimit{Ongoing: true}, got: 4 * mib},
	} {
		r := newPageCacheFixture(t, 64)
		r.write(24)
		r.read(23, 24)
		for _, offset := range c.evicted {
			r.evicted[offset] = true
		}
		r.now = r.now.Add(c.tailAge)
		s, err := r.l.Read(ReadOptions{Before: noLimit, MaxBytes: 4 * mib, WholeFirst: true, Reader: 1, Replay: &c.limit})
		if err != nil || s.Len() != c.got || c.limit.Wanted != c.wanted {
			t.Errorf("%s: %d of %d bytes, %v; want %d of %d", name, s.Len(), c.limit.Wanted, err, c.got, c.wanted)
		}
		s.Release()
		if r.l.dir().cache.used.Load() != 0 {
			t.Errorf("%s: the file is still held", name)
		}
	}
}
