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
	// minStallThreshold is longer than a deployment, and still lets an alert arrive within five
	// minutes.
	minStallThreshold = 150 * time.Second
	// initialStallThreshold applies to a group whose typical commit delay is not known yet.
	initialStallThreshold = 10 * time.Minute
	// stallFactor is the factor by which a wait must exceed the typical commit delay.
	stallFactor = 2
	// lateArrivalGrace is how long the producers of a finished test may keep running after its
	// consumers have stopped.
	lateArrivalGrace = time.Minute
	// minRoundDuration keeps frequent measurements from decaying the typical commit delay too
	// quickly.
	minRoundDuration = 25 * time.Second
	// minRounds is the number of rounds after which the typical commit delay counts as known.
	minRounds = 2
)

// LateCommitThresholdMs returns the wait from which running consumers count as late, based on the
// typical commit delay observed so far.
func LateCommitThresholdMs(h kctlmsg.TypicalCommitDelay) int64 {
	return max(minStallThreshold.Milliseconds(), stallFactor*h.WaitMs)
}

// StallThresholdMs returns how long records may wait for running consumers before the group counts
// as stalled.
func StallThresholdMs(h kctlmsg.TypicalCommitDelay) int64 {
	if h.Rounds < minRounds {
		return max(initialStallThreshold.Milliseconds(), LateCommitThresholdMs(h))
	}
	return LateCommitThresholdMs(h)
}

// WaitingSinceMs returns when the longest current wait in a topic began, or p.AtMs if no record is
// waiting.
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

// IsStalled reports whether a group is stalled in one of its topics.
func IsStalled(p *kctlmsg.GroupProgress, t *kctlmsg.TopicProgress) bool {
	if p.Replaced || t.Stalled {
		return !p.Replaced
	}
	a, since := p.Activity, WaitingSinceMs(p, t)
	// The consumers have had a chance to process the records if they are running, or have started
	// and stopped without any progress.
	hadChance, goneMs := p.Members > 0, a.LastMs
	if max(since, a.MovedMs) < a.BackMs {
		hadChance, goneMs = true, since
	}
	if p.Members == 0 && (!a.ExpectedToRestart() || t.ArrivalMs-goneMs < lateArrivalGrace.Milliseconds()) {
		return false
	}
	threshold := StallThresholdMs(a.Habit)
	// The partition may have been added, which clients notice only after metadata.max.age.ms.
	if w := t.Waiting; p.Members > 0 && w.Partition > 0 && w.Offset == 0 {
		threshold = max(threshold, initialStallThreshold.Milliseconds())
	}
	return p.AtMs-since >= max(threshold, stallFactor*a.PauseMs) || hadChance && p.AtMs-max(since, a.BackMs) >= threshold
}

// IsStallUndetermined reports whether a group has old records to read, but has not been observed
// for long enough to determine whether it is stalled. That does not resolve an earlier warning.
func IsStallUndetermined(p *kctlmsg.GroupProgress) bool {
	threshold := StallThresholdMs(p.Activity.Habit)
	for i := range p.Topics {
		t := &p.Topics[i]
		waited := p.AtMs - WaitingSinceMs(p, t)
		mayProgress := t.Subscribed && t.TimeLagMs >= threshold && (t.SpanMs == 0 || waited >= minRoundDuration.Milliseconds())
		// Such a group is not stalled only because its typical commit delay is unknown, as after an
		// upgrade from 0.6.0, which does not measure it.
		mayReturn := p.Members == 0 && p.Activity.ExpectedToRestart() && waited >= LateCommitThresholdMs(p.Activity.Habit) && waited < threshold
		if (mayProgress || mayReturn) && !IsStalled(p, t) {
			return true
		}
	}
	return false
}

// CommitDelayEstimator learns a group's typical commit delay from successive measurements, in
// rounds. A round ends when the group has made progress, and all waits from before the round are
// over. So an idle topic does not affect the estimate, and a fast partition does not hide a slow
// one.
type CommitDelayEstimator struct {
	beganMs, longestMs int64
	moved              bool
}

// Observe adds a measurement, and returns the new typical commit delay. moved indicates that an
// offset has changed since the last measurement. A long wait decays with each round, so that a busy
// consumer is soon monitored as closely as before its outage.
func (r *CommitDelayEstimator) Observe(p *kctlmsg.GroupProgress, moved bool) kctlmsg.TypicalCommitDelay {
	a, since := p.Activity, p.AtMs
	r.beganMs = min(cmp.Or(r.beganMs, p.AtMs), p.AtMs)
	for i := range p.Topics {
		t := &p.Topics[i]
		// An unusual wait that began before this coordinator took over may have been a cluster
		// outage.
		since = min(since, max(WaitingSinceMs(p, t), p.AtMs-max(t.WatchedMs, stallFactor*a.Habit.WaitMs)))
	}
	if p.Members > 0 || !a.Joined { // otherwise the group is idle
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
