package timeutil

import (
	"cmp"
	"math"
	"math/rand/v2"
	"time"
)

// Backoff says how long to pause between the attempts of something that fails. It has no state: the
// caller counts the pauses, and counts from 0 again after a success.
type Backoff struct {
	First time.Duration
	// Max bounds every pause, also the first. 0 sets no bound.
	Max time.Duration
	// Factor is how many times longer each pause is than the one before. 0 means 2.
	Factor float64
	// Jitter shortens each pause by a random part of up to half, so that callers that have failed
	// together do not try again together.
	Jitter bool
}

// Delay returns the pause that follows n earlier ones.
func (b Backoff) Delay(n int) time.Duration {
	delay := cmp.Or(b.Max, math.MaxInt64)
	if grown := float64(b.First) * math.Pow(cmp.Or(b.Factor, 2), float64(min(n, 64))); grown < float64(delay) {
		delay = time.Duration(grown)
	}
	if b.Jitter {
		delay -= rand.N(delay/2 + 1)
	}
	return delay
}
