// Package histogram records latencies in constant memory.
package histogram

import (
	"math/bits"
	"sync"
	"time"
)

// Histogram counts durations in buckets that are at most 1.6 % wide: each power of two of
// nanoseconds is divided into 64 buckets.
type Histogram struct {
	mu struct {
		sync.Mutex
		counts [64 * 64]int64
		n      int64
		max    time.Duration
	}
}

func bucketOf(d time.Duration) int {
	n := uint64(max(d, 0))
	if n < 128 {
		return int(n)
	}
	shift := bits.Len64(n) - 7 // 64 <= n>>shift < 128
	return shift*64 + int(n>>shift)
}

// bucketEnd is the largest duration of a bucket.
func bucketEnd(i int) time.Duration {
	if i < 128 {
		return time.Duration(i)
	}
	shift := i/64 - 1
	return time.Duration((uint64(i-shift*64)+1)<<shift - 1)
}

func (h *Histogram) Add(d time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.counts[bucketOf(d)]++
	h.mu.n++
	h.mu.max = max(h.mu.max, d)
}

func (h *Histogram) Count() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.n
}

// Quantile returns the q-quantile: the fraction q of the recorded durations is at most that long.
func (h *Histogram) Quantile(q float64) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	rank := int64(q*float64(h.mu.n) + 0.5)
	var seen int64
	for i, c := range h.mu.counts {
		if seen += c; c > 0 && seen >= rank {
			return min(bucketEnd(i), h.mu.max)
		}
	}
	return h.mu.max
}
