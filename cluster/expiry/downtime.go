package expiry

import (
	"slices"
	"time"
)

// Downtime is a time in which no client could renew anything: the cluster was off, had no controller,
// or its clock leapt over it. The last case also protects what was stamped while the clock was
// behind, because those stamps lie just before the leap.
type Downtime struct{ From, To time.Time }

const (
	// minDowntime is the shortest pause that is recorded. After a crash, a broker knows only to about a
	// minute when it last ran.
	minDowntime = 2 * time.Minute
	// maxDowntimes bounds the list. Beyond it the two oldest become one, which makes nothing older.
	maxDowntimes = 256
)

// runningTime records the cluster's pauses.
type runningTime struct {
	lastRunning  time.Time  // when the cluster was last known to run; zero in a new cluster
	downtimes    []Downtime // sorted, and apart from each other
	outOfContact bool       // this broker cannot tell whether the cluster has run since ran
	// expectsJump is set if the clock has gone back or was in doubt. Otherwise, small steps of the
	// clock count as running time.
	expectsJump bool
}

// merge adds what another broker knows.
func (r *runningTime) merge(ran time.Time, downtimes []Downtime) {
	if r.outOfContact {
		r.lastRunning = later(r.lastRunning, ran)
	}
	r.add(slices.DeleteFunc(slices.Clone(downtimes), r.isFuture)...)
}

func (r *runningTime) isFuture(p Downtime) bool { return p.To.Sub(r.lastRunning) > minDowntime }

func (r *runningTime) add(more ...Downtime) {
	all := slices.Concat(r.downtimes, more)
	slices.SortFunc(all, func(a, b Downtime) int { return a.From.Compare(b.From) })
	r.downtimes = all[:0]
	for _, p := range all {
		if n := len(r.downtimes); n > 0 && !p.From.After(r.downtimes[n-1].To) {
			r.downtimes[n-1].To = later(r.downtimes[n-1].To, p.To)
		} else if p.To.After(p.From) {
			r.downtimes = append(r.downtimes, p)
		}
	}
	if extra := len(r.downtimes) - maxDowntimes; extra > 0 {
		r.downtimes[extra].From = r.downtimes[0].From
		r.downtimes = r.downtimes[extra:]
	}
}

// advance notes that the cluster runs now.
func (r *runningTime) advance(now time.Time, unconfirmed bool) {
	switch step := now.Sub(r.lastRunning); {
	case r.lastRunning.IsZero():
	case step > maxClockStep, step > minDowntime && (r.outOfContact || r.expectsJump):
		r.add(Downtime{r.lastRunning, now})
		r.expectsJump = false
	case step < -minDowntime:
		r.expectsJump = true
	}
	r.lastRunning, r.outOfContact, r.expectsJump = now, false, r.expectsJump || unconfirmed
	// A pause that reaches into the future comes from a clock that was ahead. If instead the clock is
	// behind now, its correction covers all that is dropped here.
	for n := len(r.downtimes); n > 0 && r.isFuture(r.downtimes[n-1]); n-- {
		r.downtimes[n-1].To, r.expectsJump = now, true
		if !r.downtimes[n-1].From.Before(now) {
			r.downtimes = r.downtimes[:n-1]
		}
	}
}

// before returns the time since which the cluster has run for term.
func (r *runningTime) before(now time.Time, lifetime time.Duration) time.Time {
	at := earlier(now, later(r.lastRunning, time.Unix(0, 0)))
	for _, p := range slices.Backward(r.downtimes) {
		ran := max(0, at.Sub(p.To))
		if ran >= lifetime {
			break
		}
		at, lifetime = earlier(at, p.From), lifetime-ran
	}
	return at.Add(-lifetime)
}
