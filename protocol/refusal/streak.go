package refusal

import (
	"slices"
	"time"
)

// Lasting is how long refusals must go on until they are reported.
const Lasting = time.Minute

// The longest pause between two refusals of a streak that is not reported yet.
const (
	retryPause    = 12 * time.Second  // Passing and Stuck: longer than clients back off
	newNamesPause = 30 * time.Second  // refusals that are about another name each time
	usualPause    = 90 * time.Second  // allows for a job that runs every minute
	writePause    = 330 * time.Second // a refused record may be lost, so rare ones count too
)

const (
	// A reported streak ends after three of its own pauses without a refusal, within these bounds.
	// The upper one outlasts the five minutes for which Kubernetes delays a crashing container.
	minSilence, maxSilence = 15 * time.Second, writePause
	// It is Current for two of its pauses, within these bounds.
	minCurrent, maxCurrent = 3 * time.Second, time.Minute

	maxClients = 3
)

// Streak describes a run of equal refusals.
type Streak struct {
	Refusal          // the last one
	Clients []Caller // the last few, the newest first
	Count   int64
	For     time.Duration // from the first refusal to the last
	Ago     time.Duration // since the last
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
	// pause is the longest recent time between two refusals. One like it last ended at pausedUntil,
	// after countBefore refusals.
	pause       time.Duration
	pausedUntil time.Time
	countBefore int64
	lasting     bool
	cured       bool
}

// over reports whether the streak had ended by now.
func (s *streak) over(now time.Time) bool {
	allowed := usualPause
	switch {
	case s.lasting:
		allowed = min(max(3*s.pause, minSilence), maxSilence)
	case s.IsFencing(): // the fenced instance has to start again
	case s.Class == Passing || s.Class == Stuck:
		allowed = retryPause + s.Waited
	case s.Error == unknownTopic && s.Request == "Metadata":
		allowed = retryPause // a client that does not wait for a deleted topic still names it at each refresh
	case s.Various:
		allowed = newNamesPause + s.Waited
	case s.Request == produce || !s.WritesTo.IsZero():
		allowed = writePause
	}
	return now.Sub(s.last) > allowed
}

// isAbout reports whether a refusal with the streak's key continues it.
func (s *streak) isAbout(r *Refusal) bool {
	return r.Class != Stuck || r.IsFencing() ||
		r.Caller == s.Caller && r.Partition == s.Partition && r.TxnID == s.TxnID && r.Name == s.Name
}

func (s *streak) add(now time.Time, r *Refusal) {
	if s.Count == 0 {
		s.first, s.last = now, now
	}
	switch pause := now.Sub(s.last); {
	case 2*pause >= s.pause:
		s.pause, s.pausedUntil, s.countBefore = max(s.pause, pause), now, s.Count
	case now.Sub(s.pausedUntil) >= Lasting:
		if !s.lasting { // what came before that pause was a slip
			s.first, s.Count = s.pausedUntil, s.Count-s.countBefore
		}
		s.pause, s.pausedUntil, s.countBefore = pause, now, s.Count
	}
	s.Refusal, s.last, s.cured = *r, now, false
	s.Count++
	// Two or three slips do not last, however far apart they are. Requests that time out leave no
	// pause, however few they are.
	s.For = now.Sub(s.first)
	s.lasting = s.lasting || s.For >= Lasting && s.For > 2*(s.pause-r.Waited.Truncate(time.Second))

	others := slices.DeleteFunc(s.Clients, func(c Caller) bool { return c == r.Caller })
	s.Clients = slices.Insert(others[:min(len(others), maxClients-1)], 0, r.Caller)
}

func (s *streak) report(now time.Time) Streak {
	out := s.Streak
	out.Clients, out.Ago = slices.Clone(s.Clients), now.Sub(s.last)
	out.Current = !s.cured && out.Ago <= min(max(2*s.pause, minCurrent), maxCurrent)
	return out
}
