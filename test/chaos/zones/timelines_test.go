//go:build zones && linux

package zones

import (
	"fmt"
	"slices"
	"sync"
	"time"
)

// timeline records the successes of one client that repeats one operation.
type timeline struct {
	kind  string
	index int
	mu    sync.Mutex
	done  []success
}

type success struct {
	began, ended time.Time
	broker       int // the broker that responded; 0 if that is not checked
}

func (l *timeline) succeed(began time.Time, broker int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.done = append(l.done, success{began, time.Now(), broker})
}

func (l *timeline) successes() []success {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.done
}

type timelines []*timeline

func (ls timelines) where(keep func(*timeline) bool) timelines {
	return slices.DeleteFunc(slices.Clone(ls), func(l *timeline) bool { return !keep(l) })
}

func (ls timelines) of(kind string) timelines {
	return ls.where(func(l *timeline) bool { return l.kind == kind })
}

// stall is a period in which a timeline has no success.
type stall struct {
	timeline *timeline
	from     time.Time
	length   time.Duration
	open     bool // it has not ended
}

func (s stall) String() string {
	return fmt.Sprintf("%s s (%s %d, from %s)", s.measurement(), s.timeline.kind, s.timeline.index, logTime(s.from))
}

func (s stall) measurement() string {
	if s.open && s.length > stallThreshold {
		return fmt.Sprintf("> %d", s.length/time.Second)
	}
	return seconds(s.length)
}

// longestStall looks at the time from since until now.
func (ls timelines) longestStall(since time.Time) (longest stall) {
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

// progressedSince reports whether each timeline has finished an operation that began after since.
func (ls timelines) progressedSince(since time.Time) bool {
	return !slices.ContainsFunc(ls, func(l *timeline) bool {
		done := l.successes()
		return len(done) == 0 || done[len(done)-1].began.Before(since)
	})
}

// lastLeaderChange returns the last time at which a response came from another broker than the one
// before it. It returns since if there was no later change.
func (ls timelines) lastLeaderChange(since time.Time) time.Time {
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

// median observes for a period, and returns the median duration of an operation, or the period if
// none ended. Each timeline has the same weight, because the fast ones would otherwise dominate.
func (ls timelines) median(period time.Duration) time.Duration {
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

// logTime formats a time as the brokers' logs do.
func logTime(at time.Time) string { return at.Format("15:04:05.000") }
