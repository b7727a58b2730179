package expiry

import (
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

const (
	// CallTimeout is how long an answer may take and still tell the time.
	CallTimeout = 2 * time.Second
	// ClockTolerance is how far two clocks may be apart and still confirm each other.
	ClockTolerance = time.Minute

	// A step of the wall clock by more than maxClockStep is believed after jumpTrustDelay.
	maxClockStep, jumpTrustDelay = time.Hour, 24 * time.Hour
	// A machine can boot with a wrong clock, which NTP soon corrects. So after a pause of more than
	// longDowntime, the wall clock is believed after startupTrustDelay.
	longDowntime, startupTrustDelay = 10 * time.Minute, 5 * time.Minute
)

// Now returns the time by which anything is deleted for its age. It is never ahead of the wall
// clock, nor of most brokers' clocks. It can be years behind, and can go back.
func (s *State) Now(now ClockReading) time.Time {
	if !s.ready {
		return time.Unix(0, 0)
	}
	most := s.majoritySteadyTime(now)
	if !s.running.outOfContact {
		s.running.advance(most, s.steady.hasUnconfirmedJump())
	}
	return earlier(now.Wall, most)
}

// Cutoff returns the time before which a Timestamp is older than term, without the time in which the
// cluster did not run.
func (s *State) Cutoff(lifetime time.Duration, now ClockReading) time.Time {
	return s.running.before(s.Now(now), lifetime)
}

// Timestamp returns the time to store with whatever expires later. That is the wall clock, unless most
// brokers show it to be far off. A step forward counts until the others have been asked, because
// all clocks may have made it, and a late stamp deletes nothing.
func (s *State) Timestamp(now ClockReading) time.Time {
	most := s.majorityTime(now.Wall, now, func(x clockSample) time.Time { return x.wall })
	switch ahead := now.Wall.Sub(most); {
	case !s.ready:
		return later(now.Wall, s.running.lastRunning)
	case ahead < -ClockTolerance:
		return most
	case ahead > ClockTolerance:
		if off, sure := s.Skews(); sure && off[s.self] > ClockTolerance {
			return most
		}
	}
	return now.Wall
}

// UnconfirmedJump returns the leap of the wall clock that this broker does not believe yet, or 0. atStart says
// that the leap lies between its last run and this one.
func (s *State) UnconfirmedJump(now ClockReading) (jump time.Duration, atStart bool) {
	return now.Wall.Sub(s.steady.read(now)), !s.steady.waitEnds(now).IsZero()
}

// Skews returns how far each broker's clock was at least ahead of the median when it last
// answered. sure says that most clocks are near that median, so that the others are the wrong ones.
func (s *State) Skews() (off map[metadata.BrokerID]time.Duration, sure bool) {
	clocks := map[metadata.BrokerID]clockSample{s.self: {}}
	maps.Copy(clocks, s.samples)
	sorted := slices.SortedFunc(maps.Values(clocks), clockSample.compare)
	median, near := sorted[(len(sorted)-1)/2], 0
	off = map[metadata.BrokerID]time.Duration{}
	for id, x := range clocks {
		off[id] = max(0, x.least-median.most) + min(0, x.most-median.least)
		if off[id].Abs() <= MaxSkew {
			near++
		}
	}
	return off, 2*near > len(clocks)
}

// MaxSkew is how far a clock may be off without being named.
const MaxSkew = 5 * time.Second

func (s *State) majoritySteadyTime(now ClockReading) time.Time {
	return s.majorityTime(s.steady.read(now), now, func(x clockSample) time.Time {
		if now.Uptime.Sub(x.at) > startupTrustDelay { // a broker that is down cannot end its doubt
			return x.wall
		}
		return x.steady
	})
}

// majorityTime returns the latest time that most brokers' clocks have reached. The clock of a broker that
// has stopped answering runs on from its last answer.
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

// clockSample is what another broker's clocks showed, at the latest at this machine's uptime at.
type clockSample struct {
	wall, steady, at time.Time
	least, most      time.Duration // the bounds of how far its wall clock was ahead of this one
}

func newClockSample(m Message, sent, now ClockReading) clockSample {
	a, b := m.Wall.Sub(sent.Wall), m.Wall.Sub(now.Wall)
	return clockSample{wall: m.Wall, steady: m.Steady, at: now.Uptime, least: min(a, b), most: max(a, b)}
}

func (x clockSample) compare(o clockSample) int {
	return slices.Compare([]time.Duration{x.least, x.most}, []time.Duration{o.least, o.most})
}

// steadyClock follows the wall clock, but goes by the uptime for a while after the wall clock has
// leapt. It protects a lone broker, and a cluster whose machines all get the same wrong time.
type steadyClock struct {
	trusted ClockReading  // the last reading that was believed
	limit   time.Duration // a larger leap from it is in doubt
	until   time.Time     // the uptime at which the doubt ends; zero without one
}

// newSteadyClock continues the clock of the last run. Each pause has one wait, or a broker that
// only ever runs for a few minutes would never delete.
func newSteadyClock(last Message, now ClockReading) steadyClock {
	if last.Steady.IsZero() {
		return steadyClock{trusted: now, limit: maxClockStep}
	}
	trusted, wait := last.Steady, startupTrustDelay
	switch {
	case last.WaitEnds.IsZero():
	case now.Wall.Sub(last.Wall) > longDowntime: // that wait has ended during another pause
		trusted = last.Wall
	default:
		wait = min(wait, last.WaitEnds.Sub(now.Wall))
	}
	return steadyClock{trusted: ClockReading{trusted, now.Uptime}, limit: longDowntime, until: now.Uptime.Add(wait)}
}

// waitEnds returns the wall time at which the wait after a pause ends, or zero if there is none.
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

// confirm ends a doubt if another broker believes the same time.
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
