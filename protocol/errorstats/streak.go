package errorstats

import (
	"slices"
	"time"
)

// ReportAfter is how long refusals must go on until they are reported.
const ReportAfter = time.Minute

// The longest pause between two refusals of a streak that is not reported yet.
const (
	retryGap        = 12 * time.Second  // Passing and ExpectedOnce: longer than clients back off
	variousNamesGap = 30 * time.Second  // refusals that are about another name each time
	defaultGap      = 90 * time.Second  // allows for a job that runs every minute
	writeGap        = 330 * time.Second // a refused record may be lost, so rare ones count too
)

const (
	// A reported streak ends after three of its own pauses without a refusal, within these bounds.
	// The upper one outlasts the five minutes for which Kubernetes delays a crashing container.
	minSilence, maxSilence = 15 * time.Second, writeGap
	// It is Current for two of its pauses, within these bounds.
	minCurrent, maxCurrent = 3 * time.Second, time.Minute

	maxClients = 3
)

// Streak describes a run of equal refusals.
type Streak struct {
	ClientError          // the last one
	Clients     []Caller // the last few, the newest first
	Count       int64
	For         time.Duration // from the first refusal to the last
	Ago         time.Duration // since the last
	// Various says that the refusals were about various topics, groups or logins.
	Various bool
	// Current says that nothing suggests a cure: the next refusal is not overdue, and the refused
	// partition has taken no write since.
	Current bool
}

// streak decides when equal refusals have lasted, and when they have ended. Clients retry at very
// different rates, so both follow the streak's own pauses and not a fixed rate.
type streak struct {
	Streak
	owner       owner
	first, last time.Time
	// gap is the longest recent time between two refusals. One like it last ended at gapEndedAt,
	// after countBefore refusals.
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
	case s.Class == Transient || s.Class == ExpectedOnce:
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

// isContinuedBy reports whether a refusal with the streak's key continues it.
func (s *streak) isContinuedBy(r *ClientError) bool {
	return r.Class != ExpectedOnce || r.IsFencing() ||
		r.Caller == s.Caller && r.Partition == s.Partition && r.TxnID == s.TxnID && r.Name == s.Name
}

func (s *streak) add(now time.Time, r *ClientError) {
	if s.Count == 0 {
		s.first, s.last = now, now
	}
	switch gap := now.Sub(s.last); {
	case 2*gap >= s.gap:
		s.gap, s.gapEndedAt, s.countBefore = max(s.gap, gap), now, s.Count
	case now.Sub(s.gapEndedAt) >= ReportAfter:
		if !s.persistent { // what came before that pause was a slip
			s.first, s.Count = s.gapEndedAt, s.Count-s.countBefore
		}
		s.gap, s.gapEndedAt, s.countBefore = gap, now, s.Count
	}
	s.ClientError, s.last, s.recovered = *r, now, false
	s.Count++
	// Two or three slips do not last, however far apart they are. Requests that time out leave no
	// pause, however few they are.
	s.For = now.Sub(s.first)
	s.persistent = s.persistent || s.For >= ReportAfter && s.For > 2*(s.gap-r.Waited.Truncate(time.Second))

	others := slices.DeleteFunc(s.Clients, func(c Caller) bool { return c == r.Caller })
	s.Clients = slices.Insert(others[:min(len(others), maxClients-1)], 0, r.Caller)
}

func (s *streak) report(now time.Time) Streak {
	out := s.Streak
	out.Clients, out.Ago = slices.Clone(s.Clients), now.Sub(s.last)
	out.Current = !s.recovered && out.Ago <= min(max(2*s.gap, minCurrent), maxCurrent)
	return out
}
