package agree

import (
	"slices"
	"time"
)

// Pause is a time in which no client could renew anything: the cluster was off, had no controller,
// or its clock leapt over it. The last case also protects what was stamped while the clock was
// behind, because those stamps lie just before the leap.
type Pause struct{ From, To time.Time }

const (
	// minPause is the shortest pause that is recorded. After a crash, a broker knows only to about a
	// minute when it last ran.
	minPause = 2 * time.Minute
	// maxPauses bounds the list. Beyond it the two oldest become one, which makes nothing older.
	maxPauses = 256
)

// runningTime records the cluster's pauses.
type runningTime struct {
	ran    time.Time // when the cluster was last known to run; zero in a new cluster
	pauses []Pause   // sorted, and apart from each other
	away   bool      // this broker cannot tell whether the cluster has run since ran
	// expectsLeap is set if the clock has gone back or was in doubt. Otherwise, small steps of the
	// clock count as running time.
	expectsLeap bool
}

// merge adds what another broker knows.
func (r *runningTime) merge(ran time.Time, pauses []Pause) {
	if r.away {
		r.ran = later(r.ran, ran)
	}
	r.add(slices.DeleteFunc(slices.Clone(pauses), r.isFuture)...)
}

func (r *runningTime) isFuture(p Pause) bool { return p.To.Sub(r.ran) > minPause }

func (r *runningTime) add(more ...Pause) {
	all := slices.Concat(r.pauses, more)
	slices.SortFunc(all, func(a, b Pause) int { return a.From.Compare(b.From) })
	r.pauses = all[:0]
	for _, p := range all {
		if n := len(r.pauses); n > 0 && !p.From.After(r.pauses[n-1].To) {
			r.pauses[n-1].To = later(r.pauses[n-1].To, p.To)
		} else if p.To.After(p.From) {
			r.pauses = append(r.pauses, p)
		}
	}
	if extra := len(r.pauses) - maxPauses; extra > 0 {
		r.pauses[extra].From = r.pauses[0].From
		r.pauses = r.pauses[extra:]
	}
}

// advance notes that the cluster runs now.
func (r *runningTime) advance(now time.Time, inDoubt bool) {
	switch step := now.Sub(r.ran); {
	case r.ran.IsZero():
	case step > maxStep, step > minPause && (r.away || r.expectsLeap):
		r.add(Pause{r.ran, now})
		r.expectsLeap = false
	case step < -minPause:
		r.expectsLeap = true
	}
	r.ran, r.away, r.expectsLeap = now, false, r.expectsLeap || inDoubt
	// A pause that reaches into the future comes from a clock that was ahead. If instead the clock is
	// behind now, its correction covers all that is dropped here.
	for n := len(r.pauses); n > 0 && r.isFuture(r.pauses[n-1]); n-- {
		r.pauses[n-1].To, r.expectsLeap = now, true
		if !r.pauses[n-1].From.Before(now) {
			r.pauses = r.pauses[:n-1]
		}
	}
}

// before returns the time since which the cluster has run for term.
func (r *runningTime) before(now time.Time, term time.Duration) time.Time {
	at := earlier(now, later(r.ran, time.Unix(0, 0)))
	for _, p := range slices.Backward(r.pauses) {
		ran := max(0, at.Sub(p.To))
		if ran >= term {
			break
		}
		at, term = earlier(at, p.From), term-ran
	}
	return at.Add(-term)
}
