package expiry

import (
	"slices"
	"time"
)

// Downtime is a period in which no client could renew its group or id: the cluster was stopped, it
// had no controller, or its clock jumped over the period. The last case also protects timestamps
// that were stored while the clock was behind, because they lie just before the jump.
type Downtime struct{ From, To time.Time }

const (
	// minDowntime is the shortest downtime that is recorded. After a crash, a broker knows only to
	// within about a minute when it last ran.
	minDowntime = 2 * time.Minute
	// maxDowntimes bounds the list. Beyond it, the two oldest downtimes are merged, which can only
	// delay expiry.
	maxDowntimes = 256
)

// runningTime tracks when the cluster was running and when it was down.
type runningTime struct {
	lastRunning  time.Time  // when the cluster was last known to run; zero in a new cluster
	downtimes    []Downtime // sorted and disjoint
	outOfContact bool       // this broker does not know whether the cluster has run since lastRunning
	// expectsJump is set if the clock has moved backwards or had an unconfirmed jump. Otherwise,
	// small steps of the clock count as running time.
	expectsJump bool
}

// merge adds the running time and downtimes that another broker has reported.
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

// advance records that the cluster is running now.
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
	// A downtime that extends into the future was recorded by a clock that was ahead, so truncate
	// it. If instead the clock is behind now, the downtime that is recorded at its correction
	// covers everything that is dropped here.
	for n := len(r.downtimes); n > 0 && r.isFuture(r.downtimes[n-1]); n-- {
		r.downtimes[n-1].To, r.expectsJump = now, true
		if !r.downtimes[n-1].From.Before(now) {
			r.downtimes = r.downtimes[:n-1]
		}
	}
}

// before returns the time since which the cluster has been running for a total of lifetime.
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
