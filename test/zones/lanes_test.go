//go:build zones && linux

package zones

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// lane is the timeline of one client that repeats one operation.
type lane struct {
	kind  string
	index int
	mu    sync.Mutex
	done  []success
}

type success struct {
	began, ended time.Time
	broker       int // who answered; 0 if that is not judged
}

func (l *lane) succeed(began time.Time, broker int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.done = append(l.done, success{began, time.Now(), broker})
}

func (l *lane) successes() []success {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.done
}

type lanes []*lane

func (ls lanes) where(keep func(*lane) bool) lanes {
	return slices.DeleteFunc(slices.Clone(ls), func(l *lane) bool { return !keep(l) })
}

func (ls lanes) of(kind string) lanes { return ls.where(func(l *lane) bool { return l.kind == kind }) }

// stall is a time in which a lane had no success.
type stall struct {
	lane   *lane
	from   time.Time
	length time.Duration
	open   bool // it has not ended
}

func (s stall) String() string {
	return fmt.Sprintf("%s s (%s %d, from %s)", s.figure(), s.lane.kind, s.lane.index, clock(s.from))
}

func (s stall) figure() string {
	if s.open && s.length > hiccup {
		return fmt.Sprintf("> %d", s.length/time.Second)
	}
	return seconds(s.length)
}

// longestStall looks at the time from since until now.
func (ls lanes) longestStall(since time.Time) (longest stall) {
	for _, l := range ls {
		last := since
		reach := func(end time.Time, open bool) {
			if end.Sub(last) > longest.length {
				longest = stall{l, last, end.Sub(last), open}
			}
			last = end
		}
		for _, s := range l.successes() {
			if s.ended.After(since) {
				reach(s.ended, false)
			}
		}
		reach(time.Now(), true)
	}
	return longest
}

// flowing reports whether each lane has finished an operation that it began after since.
func (ls lanes) flowing(since time.Time) bool {
	return !slices.ContainsFunc(ls, func(l *lane) bool {
		done := l.successes()
		return len(done) == 0 || done[len(done)-1].began.Before(since)
	})
}

// lastMove returns when a lane was last answered by another broker than before, or else since.
func (ls lanes) lastMove(since time.Time) time.Time {
	for _, l := range ls {
		done := l.successes()
		for i := 1; i < len(done); i++ {
			if done[i].broker != done[i-1].broker && done[i].ended.After(since) {
				since = done[i].ended
			}
		}
	}
	return since
}

// median watches for a period and returns how long an operation took: the period, if none ended.
// Each lane counts once, or else the fast ones would outvote the slow.
func (ls lanes) median(period time.Duration) time.Duration {
	since := time.Now()
	time.Sleep(period)
	middle := func(values []time.Duration) time.Duration {
		if len(values) == 0 {
			return period
		}
		slices.Sort(values)
		return values[len(values)/2]
	}
	var medians []time.Duration
	for _, l := range ls {
		var took []time.Duration
		for _, s := range l.successes() {
			if s.ended.After(since) {
				took = append(took, s.ended.Sub(s.began))
			}
		}
		medians = append(medians, middle(took))
	}
	return middle(medians)
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.1f", d.Seconds()) }

// clock writes a time as the brokers' logs do.
func clock(at time.Time) string { return at.Format("15:04:05.000") }
