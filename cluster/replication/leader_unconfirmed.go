package replication

import (
	"slices"
	"time"
)

// A leader without a confirmation is nearly always healthy: its process or its followers stalled
// for a moment. Rejecting requests would cost each client a metadata refresh and a backoff, and
// could reorder its records. Requests therefore wait for the confirmation. They are rejected only
// once the leadership has expired (LeadershipStatus.Expired), which means that no confirmation can
// be expected.

const (
	// IsolationTimeout is how long a broker may have no contact with any controller before it
	// counts as isolated. By then the controller has replaced it as leader, so its clients should
	// look for another broker.
	IsolationTimeout = 3 * time.Second
	// ConfirmationTimeout is the longest time that requests wait for a confirmation of the
	// leadership while the controller or a follower is reachable. It equals the default time after
	// which a stalled disk counts as failed.
	ConfirmationTimeout = 10 * time.Second
)

// UnconfirmedReason is the reason why a leadership is unconfirmed.
type UnconfirmedReason int

// The reasons why a leadership is unconfirmed. UnconfirmedReasonNone means that there is none.
const (
	UnconfirmedReasonNone            UnconfirmedReason = iota
	UnconfirmedReasonProcessPaused                     // the process was paused, and may have been replaced meanwhile
	UnconfirmedReasonFollowersSilent                   // too few followers fetch, and the controller has not confirmed it instead
	UnconfirmedReasonVerifyingLog                      // see Leader.IsVerifyingLog
	NumUnconfirmedReasons                              // the number of values
)

// String returns the reason's name in metrics and logs.
func (d UnconfirmedReason) String() string {
	return [NumUnconfirmedReasons]string{"none", "paused", "followers_silent", "verifying"}[d]
}

// LeaseState holds the broker-wide facts that show whether this broker still leads its partitions:
// process pauses, and contact with the controller.
type LeaseState struct {
	Resumed               time.Time // when a pause of the process ended; zero once the controller has confirmed this broker
	Confirmed             time.Time // see Leader.RecordControllerConfirmation; zero: never
	LastControllerContact time.Time // when this broker last had contact with a controller and was receiving its log
}

// LeadershipStatus is the status of a leadership at one moment: confirmed, unconfirmed or expired.
// It determines whether requests are served, wait or are rejected.
type LeadershipStatus struct {
	// Reason is why the leadership is unconfirmed. Unless it is UnconfirmedReasonNone, every
	// response that could be stale must wait.
	Reason UnconfirmedReason
	// Expired is set if the leadership is unconfirmed and no confirmation is expected. Requests are
	// then rejected instead of waiting.
	Expired bool
	// NeedsController is set while the followers do not confirm the leadership. The caller must
	// then ask the controller, even if Reason is UnconfirmedReasonNone, so that the controller's
	// confirmation does not expire.
	NeedsController bool
}

// AllowsAppends reports whether records may be appended. Silent followers alone do not prevent that,
// because acks=all waits for them anyway.
func (s LeadershipStatus) AllowsAppends() bool {
	return s.Reason == UnconfirmedReasonNone || s.Reason == UnconfirmedReasonFollowersSilent && !s.Expired
}

// CheckLeadership returns the leadership's current status. ConfirmationTimeout counts from the
// first call that found the leadership unconfirmed.
func (l *Leader) CheckLeadership(e LeaseState, now time.Time) LeadershipStatus {
	l.RecordControllerConfirmation(e.Confirmed)
	followed := l.followersConfirm(now)
	s := LeadershipStatus{Reason: l.unconfirmedReason(followed, e.Resumed, now), NeedsController: !followed}
	if s.Reason == UnconfirmedReasonNone {
		l.unconfirmedSince = time.Time{}
		return s
	}
	if l.unconfirmedSince.IsZero() {
		l.unconfirmedSince = now
	}
	heard := later(later(e.LastControllerContact, e.Resumed), l.began)
	for i := range l.followers {
		heard = later(heard, l.followers[i].lastContact().Received)
	}
	s.Expired = now.Sub(heard) > IsolationTimeout || now.Sub(later(l.unconfirmedSince, e.Resumed)) > ConfirmationTimeout
	return s
}

func (l *Leader) unconfirmedReason(followed bool, resumed, now time.Time) UnconfirmedReason {
	switch {
	case l.IsVerifyingLog(now):
		return UnconfirmedReasonVerifyingLog
	case !resumed.IsZero() && !l.followedSince(resumed):
		return UnconfirmedReasonProcessPaused
	case !followed && !l.Confirmed(now):
		return UnconfirmedReasonFollowersSilent
	}
	return UnconfirmedReasonNone
}

// followedSince reports whether followers have confirmed the leadership at t or later. At least one
// follower must have fetched, even if none is eligible to lead, because an unclean election can
// choose any replica.
func (l *Leader) followedSince(t time.Time) bool {
	follows := func(f *follower) bool { return f.followedAt(t) }
	some := slices.ContainsFunc(l.followers, func(f follower) bool { return follows(&f) })
	return len(l.followers) == 0 || some && l.othersCannotCommit(follows)
}
