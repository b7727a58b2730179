// Package pace is a rate limiter. It limits the rates of replication, replays, compaction, moves
// between disks, scrubbing and kctl's producers.
//
// A Pacer is a token bucket that may go into debt, because most callers learn a size only after
// they have transferred it. golang.org/x/time/rate does not fit: it refuses amounts above its
// burst, a rate of 0 is an error there instead of a pause, and a reservation keeps its delay when
// the rate changes.
package pace

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/tick"
)

const (
	// Unlimited is the rate from which a Pacer applies no limit. Kafka's settings use the largest
	// int64 for that.
	Unlimited = 1 << 50
	// CatchUp is the value of Burst that keeps the average rate since the start, however long the
	// work has stalled.
	CatchUp = time.Duration(math.MaxInt64)
	// LongestPause is the longest pause that a Pacer asks for at once, so that a new rate takes
	// effect soon.
	LongestPause = time.Second
)

// Pacer is a rate limiter for the combined work of its callers. The zero value has no limit and
// saves up no idle time. Set the fields before the first use.
type Pacer struct {
	Burst time.Duration    // how much idle time is saved up for later
	Slack time.Duration    // Wait lets shorter pauses accumulate instead of sleeping
	Clock func() time.Time // the clock that Wait uses; nil: time.Now

	rate atomic.Pointer[float64] // units per second; nil: no limit
	mu   struct {
		sync.Mutex
		taken, earned float64   // units since the start; the difference is the debt
		at            time.Time // when earned was last updated
	}
}

// SetRate changes the rate, also for callers that are waiting. A rate of 0 stops them.
func (p *Pacer) SetRate(perSecond float64) {
	if perSecond >= Unlimited {
		p.rate.Store(nil)
	} else {
		p.rate.Store(new(max(perSecond, 0)))
	}
}

// Limits reports whether there is a limit.
func (p *Pacer) Limits() bool { return p.rate.Load() != nil }

// Take counts n units without waiting. It returns how long the caller should pause to keep to the
// rate, or 0.
func (p *Pacer) Take(n int64, now time.Time) time.Duration {
	rate := p.rate.Load()
	if rate == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refillLocked(*rate, now)
	p.mu.taken += float64(n)
	return pauseFor(p.mu.taken-p.mu.earned, *rate)
}

// Turn is a position in a Pacer's queue. The turn comes when the rate has covered all units before
// it.
type Turn float64

// Queue counts n units and returns the position after them. It replaces Wait for a caller that
// cannot sleep; see Until.
func (p *Pacer) Queue(n int64, now time.Time) Turn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if rate := p.rate.Load(); rate != nil {
		p.refillLocked(*rate, now)
		p.mu.taken += float64(n)
	}
	return Turn(p.mu.taken)
}

// Until returns 0 if the turn has come, and otherwise the pause before the next call.
func (p *Pacer) Until(turn Turn, now time.Time) time.Duration {
	rate := p.rate.Load()
	if rate == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refillLocked(*rate, now)
	return pauseFor(float64(turn)-p.mu.earned, *rate)
}

// Wait counts n units and returns when the rate has covered all units that were counted before
// them, or when ctx ends. Callers therefore go in the order of their calls, and the first does not
// wait.
func (p *Pacer) Wait(ctx context.Context, n int64) error {
	if ctx.Err() != nil || !p.Limits() {
		return ctx.Err()
	}
	now := p.now()
	turn := p.Queue(n, now) - Turn(n)
	for pause := p.Until(turn, now); pause > p.Slack && ctx.Err() == nil; pause = p.Until(turn, p.now()) {
		tick.Sleep(ctx.Done(), pause)
	}
	return ctx.Err()
}

func (p *Pacer) now() time.Time {
	if p.Clock == nil {
		return time.Now()
	}
	return p.Clock()
}

func (p *Pacer) refillLocked(rate float64, now time.Time) {
	if p.mu.at.IsZero() {
		p.mu.at = now
	}
	if now.After(p.mu.at) { // callers read the clock before they lock
		p.mu.earned += now.Sub(p.mu.at).Seconds() * rate
		p.mu.at = now
	}
	p.mu.earned = min(p.mu.earned, p.mu.taken+p.Burst.Seconds()*rate)
}

func pauseFor(debt, rate float64) time.Duration {
	if debt >= rate*LongestPause.Seconds() { // always so at a rate of 0
		return LongestPause
	}
	return time.Duration(max(debt, 0) / rate * float64(time.Second))
}
