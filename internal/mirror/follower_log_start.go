package mirror

import "time"

// The local log start offset follows the source's, but one accidental deletion at the source must
// not also empty the mirror topic. A new log start offset of the source is therefore first stored
// together with the time at which it was seen, and is applied only after
// karst.mirror.delete.delay.ms. It is stored in the metadata, so that a restart or a leader
// election neither loses it nor restarts its delay. A partition has only one pending log start at a
// time, so a log start that advances all day costs one metadata write per delay. Records are thus
// deleted locally between one and two delays after the source has deleted them.

// EffectiveDeleteDelay returns how long before now a deletion must have been seen for it to be due.
// The delay gives an operator time to notice a mistake, so time during which this cluster was down
// does not count. cutoff returns the point in time since which the cluster has accumulated the
// given uptime.
func EffectiveDeleteDelay(now time.Time, delay time.Duration, cutoff func(time.Duration) time.Time) time.Duration {
	if delay <= 0 {
		return 0
	}
	return max(delay, now.Sub(cutoff(delay)).Truncate(time.Second))
}

// PendingLogStart is a log start of the source that is applied here once the delete delay has
// passed. The zero value means that none is pending.
type PendingLogStart struct {
	Offset int64
	Since  time.Time
}

// NextLogStart returns the offset to which the local log start may advance now, and the pending log
// start that the caller should store in place of pending. The delay runs only for a pending log
// start that has been stored.
func (f *Follower) NextLogStart(now time.Time, rules LogStartPolicy, pending PendingLogStart, log LogState) (int64, PendingLogStart) {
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
		pending = PendingLogStart{}
	case pending.Offset > log.Start:
	case start > max(to, log.Start):
		pending = PendingLogStart{Offset: start, Since: now}
	default:
		pending = PendingLogStart{}
	}
	return max(log.Start, min(to, log.HighWatermark)), pending
}

// HasPendingTrim reports whether a later call of NextLogStart may advance the log start offset even
// if nothing changes at the source.
func (f *Follower) HasPendingTrim(rules LogStartPolicy, log LogState) bool {
	return f.source.start > log.Start && (rules.AppliesTo(log) || f.startWhileEmpty > log.Start)
}

// SourceLogStart returns the log start that the source has last reported.
func (f *Follower) SourceLogStart() int64 { return f.source.start }
