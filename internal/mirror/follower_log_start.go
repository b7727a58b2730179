package mirror

import "time"

// The local log start follows the source's, but one mistaken deletion at the source must not empty
// the copy too. So a new log start of the source is first stored with the time at which it was
// seen, and is applied only after karst.mirror.delete.delay.ms. It is stored in the metadata, so
// that a restart or an election neither loses it nor restarts its delay. A partition has one
// pending start at a time, so a log start that moves all day costs one metadata write per delay.
// Records are thus deleted here between one and two delays after the source has deleted them.

// EffectiveDelay returns how long before now a deletion must have been seen for it to be due. The delay
// gives a person time to notice a mistake, so only time in which this cluster has run counts. cutoff
// returns the time since which it has run for a duration.
func EffectiveDelay(now time.Time, delay time.Duration, cutoff func(time.Duration) time.Time) time.Duration {
	if delay <= 0 {
		return 0
	}
	return max(delay, now.Sub(cutoff(delay)).Truncate(time.Second))
}

// PendingStart is a log start of the source that is applied here once the delete delay has passed.
// The zero value means that none is pending.
type PendingStart struct {
	Offset int64
	Since  time.Time
}

// NextLogStart returns the offset to which the local log start may rise now, and the pending start that the
// caller should store in place of pending. The delay counts only for a start that was stored.
func (f *Follower) NextLogStart(now time.Time, rules LogStartPolicy, pending PendingStart, log LogState) (int64, PendingStart) {
	if f.phase != copying {
		return log.Start, pending
	}
	start, follows := f.source.start, rules.AppliesTo(log)
	pending.Offset = min(pending.Offset, start) // after an election, the source's start can be lower again
	to := min(f.startWhileEmpty, start)
	switch {
	case !follows:
	case rules.Delay <= 0:
		to = start
	case now.Sub(pending.Since) >= rules.Delay:
		to = max(to, pending.Offset)
	}
	switch {
	case !follows:
		pending = PendingStart{}
	case pending.Offset > log.Start:
	case start > max(to, log.Start):
		pending = PendingStart{Offset: start, Since: now}
	default:
		pending = PendingStart{}
	}
	return max(log.Start, min(to, log.HighWatermark)), pending
}

// HasPendingTrim reports whether a later call of Trim may move the log start even if nothing changes at
// the source.
func (f *Follower) HasPendingTrim(rules LogStartPolicy, log LogState) bool {
	return f.source.start > log.Start && (rules.AppliesTo(log) || f.startWhileEmpty > log.Start)
}

// SourceStart returns the log start that the source has last reported.
func (f *Follower) SourceStart() int64 { return f.source.start }
