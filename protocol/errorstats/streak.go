package errorstats

import (
	"slices"
	"time"
)

// MinReportedStreakDuration is how long errors must continue before they are reported.
const MinReportedStreakDuration = time.Minute

// The longest gap between two errors of a streak that has not been reported yet.
const (
	retryGap        = 12 * time.Second  // ClassTransient and ClassExpectedOnce: longer than clients back off
	variousNamesGap = 30 * time.Second  // errors that concern a different name each time
	defaultGap      = 90 * time.Second  // allows for a job that runs every minute
	writeGap        = 330 * time.Second // a rejected record may be lost, so rare errors count too
)

const (
	// A reported streak ends when three times its usual gap has passed without an error, within
	// these bounds. The upper bound exceeds the five minutes for which Kubernetes delays the
	// restart of a crashing container.
	minSilence, maxSilence = 15 * time.Second, writeGap
	// A streak is Current for twice its usual gap, within these bounds.
	minCurrent, maxCurrent = 3 * time.Second, time.Minute

	maxClients = 3
)

// Streak describes a series of identical errors.
type Streak struct {
	ClientError          // the last one
	Clients     []Caller // the last few, the newest first
	Count       int64
	For         time.Duration // from the first error to the last
	Ago         time.Duration // since the last
	// Various indicates that the errors concerned different topics, groups or principals.
	Various bool
	// Current indicates that there is no sign of recovery: the next error is not overdue, and the
	// affected partition has accepted no write since the last error.
	Current bool
}

// streak decides when a series of identical errors has become persistent, and when it has ended.
// Clients retry at very different rates, so both decisions use the streak's own gaps and not a
// fixed rate.
type streak struct {
	Streak
	owner       owner
	first, last time.Time
	// gap is the longest recent time between two errors. A gap of similar length last ended at
	// gapEndedAt, after countBefore errors.
	gap         time.Duration
	gapEndedAt  time.Time
	countBefore int64
	persistent  bool
	recovered   bool
}

// endedBy reports whether the streak had ended by now.
func (s *streak) endedBy(now time.Time) bool {
	allowed := defaultGap
	switch {
	case s.persistent:
		allowed = min(max(3*s.gap, minSilence), maxSilence)
	case s.IsFencing(): // the fenced instance has to start again
	case s.Class == ClassTransient || s.Class == ClassExpectedOnce:
		allowed = retryGap + s.Waited
	case s.Error == unknownTopic && s.Request == "Metadata":
		allowed = retryGap // a client that does not wait for a deleted topic still names it at each refresh
	case s.Various:
		allowed = variousNamesGap + s.Waited
	case s.Request == produce || !s.WritesTo.IsZero():
		allowed = writeGap
	}
	return now.Sub(s.last) > allowed
}

// isContinuedBy reports whether an error with the streak's key continues the streak.
func (s *streak) isContinuedBy(r *ClientError) bool {
	return r.Class != ClassExpectedOnce || r.IsFencing() ||
		r.Caller == s.Caller && r.Partition == s.Partition && r.TxnID == s.TxnID && r.Name == s.Name
}

func (s *streak) add(now time.Time, r *ClientError) {
	if s.Count == 0 {
		s.first, s.last = now, now
	}
	switch gap := now.Sub(s.last); {
	case 2*gap >= s.gap:
		s.gap, s.gapEndedAt, s.countBefore = max(s.gap, gap), now, s.Count
	case now.Sub(s.gapEndedAt) >= MinReportedStreakDuration:
		if !s.persistent { // the errors before that gap were isolated
			s.first, s.Count = s.gapEndedAt, s.Count-s.countBefore
		}
		s.gap, s.gapEndedAt, s.countBefore = gap, now, s.Count
	}
	s.ClientError, s.last, s.recovered = *r, now, false
	s.Count++
	// Two or three isolated errors are not persistent, however far apart they are. The time that a
	// request waited does not count as a gap, so requests that time out are persistent however few
	// they are.
	s.For = now.Sub(s.first)
	s.persistent = s.persistent || s.For >= MinReportedStreakDuration && s.For > 2*(s.gap-r.Waited.Truncate(time.Second))

	others := slices.DeleteFunc(s.Clients, func(c Caller) bool { return c == r.Caller })
	s.Clients = slices.Insert(others[:min(len(others), maxClients-1)], 0, r.Caller)
}

func (s *streak) report(now time.Time) Streak {
	out := s.Streak
	out.Clients, out.Ago = slices.Clone(s.Clients), now.Sub(s.last)
	out.Current = !s.recovered && out.Ago <= min(max(2*s.gap, minCurrent), maxCurrent)
	return out
}
