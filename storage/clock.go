package storage

import (
	"log/slog"
	"sync"
	"time"
)

// SteadyNow is the wall clock, protected from jumps. Use it for everything that deletes data by age.
func (d *Dirs) SteadyNow() time.Time { return d.clock.checkedNow() }

// ClockJump returns the size of a wall clock jump that SteadyNow is ignoring, or 0.
func (d *Dirs) ClockJump() time.Duration { return d.clock.ignoredJump() }

// steadyClock is the wall clock for retention. It ignores a jump of more than an hour for a day and follows the monotonic
// clock meanwhile. A clock that is set forward by mistake must not delete everything.
type steadyClock struct {
	wall, mono func() time.Time
	logger     *slog.Logger
	mu         struct {
		sync.Mutex
		at, monoAt time.Time     // the last result of now, and the monotonic time of that call
		since      time.Time     // when a jump of the wall clock was first seen, by the monotonic clock; or zero
		jump       time.Duration // how far the wall clock is off
		logged     bool
	}
}

const (
	maxClockJump = time.Hour
	trustAfter   = 24 * time.Hour
)

func newSteadyClock(wall, mono func() time.Time, logger *slog.Logger) *steadyClock {
	c := &steadyClock{wall: wall, mono: mono, logger: logger}
	c.mu.at, c.mu.monoAt = wall().Round(0), mono()
	return c
}

// checkedNow returns the same as now, and logs each jump of the wall clock once.
func (c *steadyClock) checkedNow() time.Time {
	now := c.now()
	if jump, fresh := c.detectJump(); fresh {
		c.logger.Error("the wall clock jumped: retention follows the monotonic clock until it is corrected, for at most a day",
			"jump", jump)
	}
	return now
}

func (c *steadyClock) now() time.Time {
	wall, mono := c.wall().Round(0), c.mono() // Round drops the monotonic reading, which would hide a jump
	c.mu.Lock()
	defer c.mu.Unlock()
	expected := c.mu.at.Add(mono.Sub(c.mu.monoAt))
	c.mu.jump = wall.Sub(expected)
	switch {
	case c.mu.jump.Abs() <= maxClockJump:
		c.mu.since, c.mu.logged = time.Time{}, false
	case c.mu.since.IsZero():
		c.mu.since, wall = mono, expected
	case mono.Sub(c.mu.since) < trustAfter:
		wall = expected
	default:
		c.mu.since, c.mu.logged = time.Time{}, false
	}
	c.mu.at, c.mu.monoAt = wall, mono
	return wall
}

// detectJump returns the size of the wall clock jump that is being ignored, and whether this call
// is the first to see that jump.
func (c *steadyClock) detectJump() (jump time.Duration, fresh bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.since.IsZero() {
		return 0, false
	}
	fresh, c.mu.logged = !c.mu.logged, true
	return c.mu.jump, fresh
}

// ignoredJump returns the size of the wall clock jump that is being ignored, or 0.
func (c *steadyClock) ignoredJump() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.since.IsZero() {
		return 0
	}
	return c.mu.jump
}
