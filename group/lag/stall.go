package lag

import (
	"cmp"
	"time"

	"github.com/karstlog/karst/protocol/private"
)

// A group is stalled if its records have waited much longer than is usual for it. A wait begins when
// a partition has a record beyond the committed offset, and ends when that offset moves. Members that
// come and go do not interrupt it.

const (
	// leastPatience outlasts a deployment, and still lets a message arrive within five minutes.
	leastPatience = 150 * time.Second
	// firstPatience is for a group whose habits are unknown.
	firstPatience = 10 * time.Minute
	// muchLonger is the factor by which a wait must exceed the usual one.
	muchLonger = 2
	// lateArrival is how long the producers of a finished test may outlast its consumers.
	lateArrival = time.Minute
	// shortestRound keeps frequent measurements from wearing a habit down.
	shortestRound = 25 * time.Second
	// knownAfter is the number of rounds that make a habit.
	knownAfter = 2
)

// UnusualMs is the wait from which running consumers are late by what is known of them so far.
func UnusualMs(h private.Habit) int64 { return max(leastPatience.Milliseconds(), muchLonger*h.WaitMs) }

// PatienceMs is how long records may wait for running consumers without a warning.
func PatienceMs(h private.Habit) int64 {
	if h.Rounds < knownAfter {
		return max(firstPatience.Milliseconds(), UnusualMs(h))
	}
	return UnusualMs(h)
}

// WaitingSinceMs is when the longest present wait in a topic began, or p.AtMs if nothing waits.
func WaitingSinceMs(p *private.GroupProgress, t *private.TopicProgress) int64 {
	if t.Lag == t.Uncommitted || p.Members > 0 && !t.Subscribed {
		return p.AtMs
	}
	since, a := cmp.Or(t.Waiting.SinceMs, t.Stuck.SinceMs, t.Held.SinceMs, p.AtMs), p.Activity
	if p.Members > 0 {
		return since
	}
	// Without members, nothing shows which topics the group still wants, so progress in any counts.
	since = min(since, max(a.LastMs, p.AtMs-t.TimeLagMs))
	if !a.Joined {
		since = max(since, a.LastMs)
	}
	return max(since, a.MovedMs)
}

// Stalled reports whether a group is stalled in one of its topics.
func Stalled(p *private.GroupProgress, t *private.TopicProgress) bool {
	if p.Replaced || t.Stalled {
		return !p.Replaced
	}
	a, since := p.Activity, WaitingSinceMs(p, t)
	// The consumers have had their turn if they run, or have come and gone without any progress.
	hadTurn, goneMs := p.Members > 0, a.LastMs
	if max(since, a.MovedMs) < a.BackMs {
		hadTurn, goneMs = true, since
	}
	if p.Members == 0 && (!a.Expected() || t.ArrivalMs-goneMs < lateArrival.Milliseconds()) {
		return false
	}
	patience := PatienceMs(a.Habit)
	// The partition may have been added, which clients notice only after metadata.max.age.ms.
	if w := t.Waiting; p.Members > 0 && w.Partition > 0 && w.Offset == 0 {
		patience = max(patience, firstPatience.Milliseconds())
	}
	return p.AtMs-since >= max(patience, muchLonger*a.PauseMs) || hadTurn && p.AtMs-max(since, a.BackMs) >= patience
}

// Undecided reports whether a group has old records to read, and was not yet watched for long enough
// to tell whether it is stalled. That is no end of an earlier warning.
func Undecided(p *private.GroupProgress) bool {
	patience := PatienceMs(p.Activity.Habit)
	for i := range p.Topics {
		t := &p.Topics[i]
		waited := p.AtMs - WaitingSinceMs(p, t)
		mayGetOn := t.Subscribed && t.TimeLagMs >= patience && (t.SpanMs == 0 || waited >= shortestRound.Milliseconds())
		// Only its unknown habits excuse such a group, as after an upgrade from 0.6.0, which learns none.
		mayReturn := p.Members == 0 && p.Activity.Expected() && waited >= UnusualMs(p.Activity.Habit) && waited < patience
		if (mayGetOn || mayReturn) && !Stalled(p, t) {
			return true
		}
	}
	return false
}

// Round learns a group's Habit from successive measurements. A round ends when the group has made
// progress, and all waits from before the round are over. So a quiet topic teaches nothing, and a
// fast partition does not hide a slow one.
type Round struct {
	beganMs, longestMs int64
	moved              bool
}

// Observe takes a measurement, and whether an offset has moved since the last one. It returns the
// habit from now on. A long wait fades with each round, so that a busy consumer is soon watched as
// closely as before its outage.
func (r *Round) Observe(p *private.GroupProgress, moved bool) private.Habit {
	a, since := p.Activity, p.AtMs
	r.beganMs = min(cmp.Or(r.beganMs, p.AtMs), p.AtMs)
	for i := range p.Topics {
		t := &p.Topics[i]
		// An unusual wait from before this coordinator may have been an outage of the cluster.
		since = min(since, max(WaitingSinceMs(p, t), p.AtMs-max(t.WatchedMs, muchLonger*a.Habit.WaitMs)))
	}
	if p.Members > 0 || !a.Joined { // else it is a pause
		r.longestMs = max(r.longestMs, p.AtMs-max(since, a.BackMs))
	}
	r.moved = r.moved || moved && a.Consumed()
	rare := r.longestMs >= leastPatience.Milliseconds()
	if rare {
		a.Habit.OpenMs = r.longestMs
	}
	if !r.moved || since <= r.beganMs || p.AtMs-r.beganMs < shortestRound.Milliseconds() {
		return a.Habit
	}
	faded := a.Habit.WaitMs * 3 / 4
	if rare && muchLonger*r.longestMs >= a.Habit.WaitMs { // the waits of a group that commits rarely vary widely
		faded = a.Habit.WaitMs
	} else if rare {
		faded = a.Habit.WaitMs * 15 / 16
	}
	h := private.Habit{WaitMs: max(r.longestMs, faded), Rounds: min(a.Habit.Rounds+1, knownAfter)}
	*r = Round{beganMs: p.AtMs}
	return h
}
