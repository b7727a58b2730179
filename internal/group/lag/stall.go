package lag

import (
	"cmp"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A group is stalled if its records have waited much longer than is usual for it. A wait begins when
// a partition has a record beyond the committed offset, and ends when that offset moves. Members that
// come and go do not interrupt it.

const (
	// minStallThreshold outlasts a deployment, and still lets a message arrive within five minutes.
	minStallThreshold = 150 * time.Second
	// initialStallThreshold is for a group whose habits are unknown.
	initialStallThreshold = 10 * time.Minute
	// stallFactor is the factor by which a wait must exceed the usual one.
	stallFactor = 2
	// lateArrivalGrace is how long the producers of a finished test may outlast its consumers.
	lateArrivalGrace = time.Minute
	// minRoundDuration keeps frequent measurements from wearing a habit down.
	minRoundDuration = 25 * time.Second
	// minRounds is the number of rounds that make a habit.
	minRounds = 2
)

// UnusualDelayMs is the wait from which running consumers are late by what is known of them so far.
func UnusualDelayMs(h kctlmsg.TypicalCommitDelay) int64 {
	return max(minStallThreshold.Milliseconds(), stallFactor*h.WaitMs)
}

// StallThresholdMs is how long records may wait for running consumers without a warning.
func StallThresholdMs(h kctlmsg.TypicalCommitDelay) int64 {
	if h.Rounds < minRounds {
		return max(initialStallThreshold.Milliseconds(), UnusualDelayMs(h))
	}
	return UnusualDelayMs(h)
}

// WaitingSinceMs is when the longest present wait in a topic began, or p.AtMs if nothing waits.
func WaitingSinceMs(p *kctlmsg.GroupProgress, t *kctlmsg.TopicProgress) int64 {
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
func Stalled(p *kctlmsg.GroupProgress, t *kctlmsg.TopicProgress) bool {
	if p.Replaced || t.Stalled {
		return !p.Replaced
	}
	a, since := p.Activity, WaitingSinceMs(p, t)
	// The consumers have had their turn if they run, or have come and gone without any progress.
	hadChance, goneMs := p.Members > 0, a.LastMs
	if max(since, a.MovedMs) < a.BackMs {
		hadChance, goneMs = true, since
	}
	if p.Members == 0 && (!a.ExpectedToReturn() || t.ArrivalMs-goneMs < lateArrivalGrace.Milliseconds()) {
		return false
	}
	threshold := StallThresholdMs(a.Habit)
	// The partition may have been added, which clients notice only after metadata.max.age.ms.
	if w := t.Waiting; p.Members > 0 && w.Partition > 0 && w.Offset == 0 {
		threshold = max(threshold, initialStallThreshold.Milliseconds())
	}
	return p.AtMs-since >= max(threshold, stallFactor*a.PauseMs) || hadChance && p.AtMs-max(since, a.BackMs) >= threshold
}

// StallUndecided reports whether a group has old records to read, and was not yet watched for long enough
// to tell whether it is stalled. That is no end of an earlier warning.
func StallUndecided(p *kctlmsg.GroupProgress) bool {
	threshold := StallThresholdMs(p.Activity.Habit)
	for i := range p.Topics {
		t := &p.Topics[i]
		waited := p.AtMs - WaitingSinceMs(p, t)
		mayProgress := t.Subscribed && t.TimeLagMs >= threshold && (t.SpanMs == 0 || waited >= minRoundDuration.Milliseconds())
		// Only its unknown habits excuse such a group, as after an upgrade from 0.6.0, which learns none.
		mayReturn := p.Members == 0 && p.Activity.ExpectedToReturn() && waited >= UnusualDelayMs(p.Activity.Habit) && waited < threshold
		if (mayProgress || mayReturn) && !Stalled(p, t) {
			return true
		}
	}
	return false
}

// CommitDelayEstimator learns a group's Habit from successive measurements. A round ends when the group has made
// progress, and all waits from before the round are over. So a quiet topic teaches nothing, and a
// fast partition does not hide a slow one.
type CommitDelayEstimator struct {
	beganMs, longestMs int64
	moved              bool
}

// Observe takes a measurement, and whether an offset has moved since the last one. It returns the
// habit from now on. A long wait fades with each round, so that a busy consumer is soon watched as
// closely as before its outage.
func (r *CommitDelayEstimator) Observe(p *kctlmsg.GroupProgress, moved bool) kctlmsg.TypicalCommitDelay {
	a, since := p.Activity, p.AtMs
	r.beganMs = min(cmp.Or(r.beganMs, p.AtMs), p.AtMs)
	for i := range p.Topics {
		t := &p.Topics[i]
		// An unusual wait from before this coordinator may have been an outage of the cluster.
		since = min(since, max(WaitingSinceMs(p, t), p.AtMs-max(t.WatchedMs, stallFactor*a.Habit.WaitMs)))
	}
	if p.Members > 0 || !a.Joined { // else it is a pause
		r.longestMs = max(r.longestMs, p.AtMs-max(since, a.BackMs))
	}
	r.moved = r.moved || moved && a.UsedByConsumer()
	rare := r.longestMs >= minStallThreshold.Milliseconds()
	if rare {
		a.Habit.OpenMs = r.longestMs
	}
	if !r.moved || since <= r.beganMs || p.AtMs-r.beganMs < minRoundDuration.Milliseconds() {
		return a.Habit
	}
	faded := a.Habit.WaitMs * 3 / 4
	if rare && stallFactor*r.longestMs >= a.Habit.WaitMs { // the waits of a group that commits rarely vary widely
		faded = a.Habit.WaitMs
	} else if rare {
		faded = a.Habit.WaitMs * 15 / 16
	}
	h := kctlmsg.TypicalCommitDelay{WaitMs: max(r.longestMs, faded), Rounds: min(a.Habit.Rounds+1, minRounds)}
	*r = CommitDelayEstimator{beganMs: p.AtMs}
	return h
}
