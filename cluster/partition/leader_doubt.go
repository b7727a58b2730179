package partition

import (
	"slices"
	"time"
)

// A leader without a confirmation is nearly always healthy: its process or its followers stalled
// for a moment. A refusal would cost each client a metadata refresh and a backoff, and could reorder
// its records. Requests therefore wait for the confirmation. They are refused once the leadership
// has lapsed, which means that no confirmation is to be expected.

const (
	// IsolationLimit is how long a broker may receive nothing from the others before it counts as cut
	// off. By then the controller has replaced it, so its clients are better off elsewhere.
	IsolationLimit = 3 * time.Second
	// DoubtLimit is the longest wait for a confirmation while other brokers can be heard. After as
	// long, a stalled disk counts as failed by default.
	DoubtLimit = 10 * time.Second
)

// Doubt is why a leadership is unconfirmed.
type Doubt int

// The doubts.
const (
	NoDoubt         Doubt = iota
	Paused                // the process was paused, and may have been replaced meanwhile
	FollowersSilent       // too few followers fetch, and the controller has not confirmed it instead
	Verifying             // see Leader.Verifying
	Doubts                // their number
)

// String is the doubt's name in metrics and logs.
func (d Doubt) String() string {
	return [Doubts]string{"none", "paused", "followers_silent", "verifying"}[d]
}

// Evidence is what a broker knows about all its leaderships.
type Evidence struct {
	Resumed   time.Time // when a pause of the process ended; zero once the controller has confirmed it
	Confirmed time.Time // see Leader.ControllerConfirmed; zero: never
	Heard     time.Time // when a heartbeat or its response last arrived from any broker
}

// Standing says how a leader treats requests at one moment.
type Standing struct {
	// Doubt, if set, holds back every response that could be stale.
	Doubt Doubt
	// Lapsed is set with a Doubt that is not about to end: refuse requests instead of waiting.
	Lapsed bool
	// NeedsController is set while the followers do not confirm the leadership. Ask the controller,
	// also without a Doubt, so that its confirmation does not run out.
	NeedsController bool
}

// Appends reports whether records may be appended. Silent followers alone do not prevent that,
// because acks=all waits for them anyway.
func (s Standing) Appends() bool {
	return s.Doubt == NoDoubt || s.Doubt == FollowersSilent && !s.Lapsed
}

// Check returns the leadership's standing. A doubt's age counts from the first Check that found it.
func (l *Leader) Check(e Evidence, now time.Time) Standing {
	l.ControllerConfirmed(e.Confirmed)
	s := Standing{Doubt: l.doubt(e.Resumed, now), NeedsController: !l.followersConfirm(now)}
	if s.Doubt == NoDoubt {
		l.unconfirmedSince = time.Time{}
		return s
	}
	if l.unconfirmedSince.IsZero() {
		l.unconfirmedSince = now
	}
	heard := later(later(e.Heard, e.Resumed), l.began)
	for i := range l.followers {
		heard = later(heard, l.followers[i].contact().Received)
	}
	s.Lapsed = now.Sub(heard) > IsolationLimit || now.Sub(later(l.unconfirmedSince, e.Resumed)) > DoubtLimit
	return s
}

func (l *Leader) doubt(resumed, now time.Time) Doubt {
	switch {
	case l.Verifying(now):
		return Verifying
	case !resumed.IsZero() && !l.followedSince(resumed):
		return Paused
	case !l.Confirmed(now):
		return FollowersSilent
	}
	return NoDoubt
}

// followedSince reports whether followers have confirmed the leadership at t or later. It takes at
// least one, even if none may lead: an unclean election would not ask for that.
func (l *Leader) followedSince(t time.Time) bool {
	follows := func(f *follower) bool { return f.followedAt(t) }
	some := slices.ContainsFunc(l.followers, func(f follower) bool { return follows(&f) })
	return len(l.followers) == 0 || some && l.othersCannotCommit(follows)
}
