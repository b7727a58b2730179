package timeutil

import (
	"cmp"
	"math"
	"math/rand/v2"
	"time"
)

// Backoff computes the delays between the attempts of an operation that keeps failing. It has no
// state: the caller counts the retries, and resets the count to 0 after a success.
type Backoff struct {
	First time.Duration
	// Max limits every delay, including the first. 0 means no limit.
	Max time.Duration
	// Factor is the ratio of each delay to the previous one. 0 means 2.
	Factor float64
	// Jitter shortens each delay by a random amount of up to half, so that callers that have failed
	// together do not retry together.
	Jitter bool
}

// Delay returns the delay before a retry that follows n earlier retries.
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
