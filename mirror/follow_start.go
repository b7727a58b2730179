package mirror

import "time"

// The log start follows the source's, but one mistake there must not empty the standby. So a new
// start is first recorded with the time at which it was seen, and applied after the delay. The
// record is in the metadata, where a restart or an election neither loses nor renews it. A
// partition has one at a time, so that a start which moves all day costs one write a day. Records
// are thus deleted between one and two delays after the source has deleted them.

// PendingStart is a log start of the source that waits for its delay. The zero value is none.
type PendingStart struct {
	Offset int64
	Since  time.Time
}

// StartRules say how a topic's log start follows the source's.
type StartRules struct {
	Follows bool          // false if retention.* is excluded from copying
	Delay   time.Duration // karst.mirror.delete.delay.ms, or 0 during a cut-over
}

// Trim returns the offset to which the log start may rise now, and what should be recorded in place
// of pending. Only a recorded start is ever applied after a delay.
func (f *Follower) Trim(now time.Time, rules StartRules, pending PendingStart, log LogState) (int64, PendingStart) {
	if f.phase != copying {
		return log.Start, pending
	}
	start := f.source.start
	pending.Offset = min(pending.Offset, start) // an election can take a start back
	to := min(f.startWhileEmpty, start)
	switch {
	case !rules.Follows:
	case rules.Delay <= 0:
		to = start
	case now.Sub(pending.Since) >= rules.Delay:
		to = max(to, pending.Offset)
	}
	switch {
	case !rules.Follows:
		pending = PendingStart{}
	case pending.Offset > log.Start:
	case start > max(to, log.Start):
		pending = PendingStart{Offset: start, Since: now}
	default:
		pending = PendingStart{}
	}
	return max(log.Start, min(to, log.HighWatermark)), pending
}

// TrimsLater reports whether Trim may still move the log start, without any news from the source.
func (f *Follower) TrimsLater(rules StartRules, log LogState) bool {
	return f.source.start > log.Start && (rules.Follows || f.startWhileEmpty > log.Start)
}
