package partition

import (
	"slices"
	"time"
)

// A leader without a confirmation is nearly always healthy: its process or its followers stalled
// for a moment. A refusal would cost each client a metadata refresh and a backoff, and could
// reorder its records. Requests therefore wait for the confirmation. They are refused once the
// leadership has expired (Standing.Lapsed), which means that no confirmation is to be expected.

const (
	// IsolationLimit is how long a broker may be out of touch with any controller before it counts as
	// cut off. By then the controller has replaced it, so its clients are better off elsewhere.
	IsolationLimit = 3 * time.Second
	// DoubtLimit is the longest time that requests wait for a confirmation of the leadership while
	// the controller or a follower can be heard. It equals the default time after which a stalled
	// disk counts as failed.
	DoubtLimit = 10 * time.Second
)

// Doubt is the reason why a leadership is unconfirmed.
type Doubt int

// The reasons why a leadership is unconfirmed.
const (
	NoDoubt         Doubt = iota
	Paused                // the process was paused, and may have been replaced meanwhile
	FollowersSilent       // too few followers fetch, and the controller has not confirmed it instead
	Verifying             // see Leader.Verifying
	Doubts                // the number of values
)

// String returns the reason's name in metrics and logs.
func (d Doubt) String() string {
	return [Doubts]string{"none", "paused", "followers_silent", "verifying"}[d]
}

// Evidence holds the broker-wide facts that show whether this broker still leads its partitions:
// process pauses, and contact with the controller and other brokers.
type Evidence struct {
	Resumed   time.Time // when a pause of the process ended; zero once the controller has confirmed this broker
	Confirmed time.Time // see Leader.ControllerConfirmed; zero: never
	Heard     time.Time // when this broker was last in touch with a controller, and followed its log
}

// Standing is the status of a leadership at one moment: confirmed, unconfirmed or expired. It
// decides whether requests are served, wait or are refused.
type Standing struct {
	// Doubt is why the leadership is unconfirmed. Unless it is NoDoubt, every response that could
	// be stale must wait.
	Doubt Doubt
	// Lapsed means that the leadership has expired: it is unconfirmed, and no confirmation is
	// expected. Requests are then refused instead of waiting.
	Lapsed bool
	// NeedsController is set while the followers do not confirm the leadership. The caller must
	// then ask the controller, even with NoDoubt, so that the controller's confirmation does not
	// expire.
	NeedsController bool
}

// Appends reports whether records may be appended. Silent followers alone do not prevent that,
// because acks=all waits for them anyway.
func (s Standing) Appends() bool {
	return s.Doubt == NoDoubt || s.Doubt == FollowersSilent && !s.Lapsed
}

// Check returns the leadership's current status. DoubtLimit counts from the first Check that found
// the leadership unconfirmed.
func (l *Leader) Check(e Evidence, now time.Time) Standing {
	l.ControllerConfirmed(e.Confirmed)
	followed := l.followersConfirm(now)
	s := Standing{Doubt: l.unconfirmedReason(followed, e.Resumed, now), NeedsController: !followed}
	if s.Doubt == NoDoubt {
		l.unconfirmedSince = time.Time{}
		return s
	}
	if l.unconfirmedSince.IsZero() {
		l.unconfirmedSince = now
	}
	heard := later(later(e.Heard, e.Resumed), l.began)
	for i := range l.followers {
		heard = later(heard, l.followers[i].lastContact().Received)
	}
	s.Lapsed = now.Sub(heard) > IsolationLimit || now.Sub(later(l.unconfirmedSince, e.Resumed)) > DoubtLimit
	return s
}

func (l *Leader) unconfirmedReason(followed bool, resumed, now time.Time) Doubt {
	switch {
	case l.Verifying(now):
		return Verifying
	case !resumed.IsZero() && !l.followedSince(resumed):
		return Paused
	case !followed && !l.Confirmed(now):
		return FollowersSilent
	}
	return NoDoubt
}

// followedSince reports whether followers have confirmed the leadership at t or later. At least one
// follower must have fetched, even if none is eligible to lead, because an unclean election can
// choose any replica.
func (l *Leader) followedSince(t time.Time) bool {
	follows := func(f *follower) bool { return f.followedAt(t) }
	some := slices.ContainsFunc(l.followers, func(f follower) bool { return follows(&f) })
	return len(l.followers) == 0 || some && l.othersCannotCommit(follows)
}
