// Package ratelimit is a rate limiter. It throttles replication, catch-up reads, compaction, moves
// between log directories, scrubbing and kctl's producers.
//
// A Limiter is a token bucket that may go into debt, because most callers learn a size only after
// they have transferred the data. golang.org/x/time/rate is unsuitable for three reasons: it
// rejects amounts above its burst, it treats a rate of 0 as an error instead of blocking, and its
// reservations keep their delay when the rate changes.
package ratelimit

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// Unlimited is the rate at or above which a Limiter applies no limit. Kafka's settings use the
	// largest int64 to mean "unlimited".
	Unlimited = 1 << 50
	// UnlimitedBurst is the value of Burst that maintains the average rate since the first use,
	// however long the work has stalled.
	UnlimitedBurst = time.Duration(math.MaxInt64)
	// MaxDelay is the longest single delay that a Limiter returns, so that a new rate takes effect
	// soon.
	MaxDelay = time.Second
)

// Limiter limits the combined rate of its callers. The zero value has no limit and allows no burst.
// Set the fields before the first use.
type Limiter struct {
	Burst time.Duration    // how much idle time accumulates as credit
	Slack time.Duration    // Wait lets shorter delays accumulate instead of sleeping
	Clock func() time.Time // the clock that Wait uses; nil: time.Now

	rate atomic.Pointer[float64] // units per second; nil: no limit
	mu   struct {
		sync.Mutex
		taken, earned float64   // units since the start; the difference is the debt
		at            time.Time // when earned was last updated
	}
}

// SetRate changes the rate, also for callers that are already waiting. A rate of 0 blocks them.
func (p *Limiter) SetRate(perSecond float64) {
	if perSecond >= Unlimited {
		p.rate.Store(nil)
	} else {
		p.rate.Store(new(max(perSecond, 0)))
	}
}

// IsLimited reports whether a rate limit is set.
func (p *Limiter) IsLimited() bool { return p.rate.Load() != nil }

// Take counts n units without waiting. It returns how long the caller should sleep to stay within
// the rate, or 0.
func (p *Limiter) Take(n int64, now time.Time) time.Duration {
	rate := p.rate.Load()
	if rate == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refillLocked(*rate, now)
	p.mu.taken += float64(n)
	return delayFor(p.mu.taken-p.mu.earned, *rate)
}

// QueuePosition is a position in a Limiter's queue. It is reached when the rate has covered all the
// units before it.
type QueuePosition float64

// Enqueue counts n units and returns the position after them. Together with DelayUntil, it replaces
// Wait for a caller that cannot sleep.
func (p *Limiter) Enqueue(n int64, now time.Time) QueuePosition {
	p.mu.Lock()
	defer p.mu.Unlock()
	if rate := p.rate.Load(); rate != nil {
		p.refillLocked(*rate, now)
		p.mu.taken += float64(n)
	}
	return QueuePosition(p.mu.taken)
}

// DelayUntil returns 0 if the position has been reached, and otherwise how long to wait before
// calling it again.
func (p *Limiter) DelayUntil(pos QueuePosition, now time.Time) time.Duration {
	rate := p.rate.Load()
	if rate == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refillLocked(*rate, now)
	return delayFor(float64(pos)-p.mu.earned, *rate)
}

// Wait counts n units and returns when the rate has covered all units that were counted before
// them, or when ctx ends. Callers therefore proceed in the order of their calls, and the first does
// not wait.
func (p *Limiter) Wait(ctx context.Context, n int64) error {
	if ctx.Err() != nil || !p.IsLimited() {
		return ctx.Err()
	}
	now := p.now()
	pos := p.Enqueue(n, now) - QueuePosition(n)
	for delay := p.DelayUntil(pos, now); delay > p.Slack && ctx.Err() == nil; delay = p.DelayUntil(pos, p.now()) {
		timeutil.Sleep(ctx.Done(), delay)
	}
	return ctx.Err()
}

func (p *Limiter) now() time.Time {
	if p.Clock == nil {
		return time.Now()
	}
	return p.Clock()
}

func (p *Limiter) refillLocked(rate float64, now time.Time) {
	if p.mu.at.IsZero() {
		p.mu.at = now
	}
	if now.After(p.mu.at) { // callers read the clock before they lock
		p.mu.earned += now.Sub(p.mu.at).Seconds() * rate
		p.mu.at = now
	}
	p.mu.earned = min(p.mu.earned, p.mu.taken+p.Burst.Seconds()*rate)
}

func delayFor(debt, rate float64) time.Duration {
	if debt >= rate*MaxDelay.Seconds() { // always true at a rate of 0
		return MaxDelay
	}
	return time.Duration(max(debt, 0) / rate * float64(time.Second))
}
