package expiry

import (
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

const (
	// MaxClockRoundTrip is the longest round trip for which the clock readings in a response are
	// still used.
	MaxClockRoundTrip = 2 * time.Second
	// ClockTolerance is how far two clocks may be apart and still confirm each other.
	ClockTolerance = time.Minute

	// If the wall clock jumps by more than maxClockStep, the new time is trusted only after
	// jumpTrustDelay.
	maxClockStep, jumpTrustDelay = time.Hour, 24 * time.Hour
	// A machine can boot with a wrong clock, which NTP soon corrects. So after more than
	// longDowntime without running, the wall clock is trusted only after startupTrustDelay.
	longDowntime, startupTrustDelay = 10 * time.Minute, 5 * time.Minute
)

// TrustedNow returns the current time for all time-based deletion. It is never ahead of the local
// wall clock, nor of the clocks of a majority of the brokers. It can be years behind, and it is not
// monotonic.
func (s *State) TrustedNow(now ClockReading) time.Time {
	if !s.ready {
		return time.Unix(0, 0)
	}
	most := s.majoritySteadyTime(now)
	if !s.running.outOfContact {
		s.running.advance(most, s.steady.hasUnconfirmedJump())
	}
	return earlier(now.Wall, most)
}

// Cutoff returns the time before which a stored Timestamp is older than lifetime, not counting the
// cluster's downtime.
func (s *State) Cutoff(lifetime time.Duration, now ClockReading) time.Time {
	return s.running.before(s.TrustedNow(now), lifetime)
}

// Timestamp returns the time to store with anything that expires later. That is the wall clock,
// unless a majority of the brokers shows it to be far off. A forward jump is used until the other
// brokers have been asked, because all clocks may have jumped, and a timestamp that is too late
// deletes nothing early.
func (s *State) Timestamp(now ClockReading) time.Time {
	most := s.majorityTime(now.Wall, now, func(x clockSample) time.Time { return x.wall })
	switch ahead := now.Wall.Sub(most); {
	case !s.ready:
		return later(now.Wall, s.running.lastRunning)
	case ahead < -ClockTolerance:
		return most
	case ahead > ClockTolerance:
		if off, sure := s.ClockSkews(); sure && off[s.self] > ClockTolerance {
			return most
		}
	}
	return now.Wall
}

// UnconfirmedClockJump returns the jump of the wall clock that this broker does not trust yet,
// or 0. atStart indicates that the jump lies between the broker's previous run and this one.
func (s *State) UnconfirmedClockJump(now ClockReading) (jump time.Duration, atStart bool) {
	return now.Wall.Sub(s.steady.read(now)), !s.steady.waitEnds(now).IsZero()
}

// ClockSkews returns a lower bound for how far each broker's clock was ahead of the median (or
// behind it, if negative) at its last response. sure indicates that most clocks are close to that
// median, so that the remaining ones are wrong.
func (s *State) ClockSkews() (off map[metadata.BrokerID]time.Duration, sure bool) {
	clocks := map[metadata.BrokerID]clockSample{s.self: {}}
	maps.Copy(clocks, s.samples)
	sorted := slices.SortedFunc(maps.Values(clocks), clockSample.compare)
	median, near := sorted[(len(sorted)-1)/2], 0
	off = map[metadata.BrokerID]time.Duration{}
	for id, x := range clocks {
		off[id] = max(0, x.least-median.most) + min(0, x.most-median.least)
		if off[id].Abs() <= MaxClockSkew {
			near++
		}
	}
	return off, 2*near > len(clocks)
}

// MaxClockSkew is how far a clock may be off without being reported.
const MaxClockSkew = 5 * time.Second

func (s *State) majoritySteadyTime(now ClockReading) time.Time {
	return s.majorityTime(s.steady.read(now), now, func(x clockSample) time.Time {
		if now.Uptime.Sub(x.at) > startupTrustDelay { // a broker that is down can never confirm its clock jump
			return x.wall
		}
		return x.steady
	})
}

// majorityTime returns the latest time that the clocks of a majority of the brokers have reached.
// The clock of a broker that has stopped responding is extrapolated from its last response.
func (s *State) majorityTime(own time.Time, now ClockReading, clock func(clockSample) time.Time) time.Time {
	times, brokers := append(make([]time.Time, 0, 16), own), 1
	for id, p := range s.cluster.Peers {
		x, heard := s.samples[id]
		if heard {
			times = append(times, clock(x).Add(now.Uptime.Sub(x.at)))
		}
		if heard || !p.Fenced {
			brokers++
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[max(0, len(times)-1-brokers/2)]
}

// clockSample holds another broker's clock readings, which were taken no later than the local
// uptime at.
type clockSample struct {
	wall, steady, at time.Time
	least, most      time.Duration // bounds on how far the peer's wall clock was ahead of the local one
}

func newClockSample(m PeerMessage, sent, now ClockReading) clockSample {
	a, b := m.Wall.Sub(sent.Wall), m.Wall.Sub(now.Wall)
	return clockSample{wall: m.Wall, steady: m.Steady, at: now.Uptime, least: min(a, b), most: max(a, b)}
}

func (x clockSample) compare(o clockSample) int {
	return slices.Compare([]time.Duration{x.least, x.most}, []time.Duration{o.least, o.most})
}

// steadyClock follows the wall clock, but after a jump of the wall clock it advances with the
// uptime for a while. It protects a standalone broker, and a cluster whose machines all receive the
// same wrong time.
type steadyClock struct {
	trusted ClockReading  // the last trusted reading
	limit   time.Duration // a larger jump from that reading is not trusted immediately
	until   time.Time     // the uptime at which the jump becomes trusted; zero without a jump
}

// newSteadyClock continues the clock of the previous run. The delay after a downtime applies only
// once and is not extended by restarts. Otherwise, a broker that only ever runs for a few minutes
// would never delete anything.
func newSteadyClock(last PeerMessage, now ClockReading) steadyClock {
	if last.Steady.IsZero() {
		return steadyClock{trusted: now, limit: maxClockStep}
	}
	trusted, wait := last.Steady, startupTrustDelay
	switch {
	case last.WaitEnds.IsZero():
	case now.Wall.Sub(last.Wall) > longDowntime: // the previous delay has ended during another downtime
		trusted = last.Wall
	default:
		wait = min(wait, last.WaitEnds.Sub(now.Wall))
	}
	return steadyClock{trusted: ClockReading{trusted, now.Uptime}, limit: longDowntime, until: now.Uptime.Add(wait)}
}

// waitEnds returns the wall time at which the delay after a downtime ends, or zero if there is
// none.
func (c *steadyClock) waitEnds(now ClockReading) time.Time {
	if !c.read(now).Before(now.Wall) || c.limit != longDowntime {
		return time.Time{}
	}
	return now.Wall.Add(c.until.Sub(now.Uptime))
}

func (c *steadyClock) hasUnconfirmedJump() bool { return !c.until.IsZero() }

func (c *steadyClock) read(now ClockReading) time.Time {
	expected := c.trusted.Wall.Add(now.Uptime.Sub(c.trusted.Uptime))
	switch {
	case now.Wall.Sub(expected).Abs() <= c.limit, c.hasUnconfirmedJump() && !now.Uptime.Before(c.until):
		*c = steadyClock{trusted: now, limit: maxClockStep}
		return now.Wall
	case !c.hasUnconfirmedJump():
		c.until = now.Uptime.Add(jumpTrustDelay)
	}
	return earlier(now.Wall, expected)
}

// confirm trusts an unconfirmed jump early if another broker trusts the same time.
func (c *steadyClock) confirm(other time.Time, now ClockReading) {
	if now.Wall.Sub(other).Abs() <= ClockTolerance && c.read(now).Before(now.Wall) {
		c.until = now.Uptime
	}
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
