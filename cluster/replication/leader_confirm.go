package replication

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// A leader that is cut off from the network does not learn that it was replaced, so it needs
// evidence that it still leads. The fetches of its followers are the usual evidence. They cost
// nothing and need no metadata quorum, so losing the quorum stops no partition whose ISR is alive.
// If too few followers fetch, the controller can confirm the leadership instead.

// Session is the fetch session through which a follower replicates a partition. An idle partition
// is not repeated in each fetch, so every fetch of the session counts as a fetch of that partition.
type Session interface {
	LastContact() FollowerContact
}

// FollowerContact is the time of a follower's latest fetch.
type FollowerContact struct {
	// Sent is the earliest time at which the follower can have sent the fetch.
	Sent time.Time
	// Received is when the fetch arrived. It equals Sent if the fetch may have waited in a socket
	// while this process was paused.
	Received time.Time
}

// LastContact implements Session, so that a single fetch can stand for a session.
func (c FollowerContact) LastContact() FollowerContact { return c }

// confirmWindow returns how long a fetch confirms a leadership, given replica.fetch.wait.max.ms. Two seconds is the time
// after which the controller fences a silent broker.
func confirmWindow(fetchWait time.Duration) time.Duration { return max(2*time.Second, 3*fetchWait) }

// Confirmed reports whether the followers or the controller have confirmed the leadership recently,
// that is, within confirmWindow.
func (l *Leader) Confirmed(now time.Time) bool {
	if l.IsVerifyingLog(now) {
		return false
	}
	return l.followersConfirm(now) || l.controllerConfirms(now.Add(-l.confirmWindow))
}

// StaysConfirmed reports whether the fetches received so far confirm the leadership at all times
// from now to until. The result is valid as long as the process is not paused, and the leader gets
// no event other than RecordAppend or RecordFollowerLeftSession.
func (l *Leader) StaysConfirmed(now, until time.Time) bool {
	return !l.IsVerifyingLog(now) && l.followersConfirm(until)
}

// ConfirmedSince reports whether no other leader can have committed anything before t.
func (l *Leader) ConfirmedSince(t time.Time) bool {
	if l.logEndUnverified() || l.followerAhead() != nil {
		return false
	}
	return l.controllerConfirms(t) || l.othersCannotCommit(func(f *follower) bool { return f.followedAt(t) })
}

// RecordControllerConfirmation records that this broker has applied all decisions that the
// controller made before t, and is still the leader.
func (l *Leader) RecordControllerConfirmation(t time.Time) { l.controllerAt = later(l.controllerAt, t) }

func (l *Leader) controllerConfirms(since time.Time) bool {
	return !l.controllerAt.IsZero() && !l.controllerAt.Before(since)
}

// followersConfirm reports whether enough followers have fetched within confirmWindow. A new
// leadership counts as confirmed during its first confirmWindow.
func (l *Leader) followersConfirm(now time.Time) bool {
	since := now.Add(-l.confirmWindow)
	if l.began.After(since) {
		return true
	}
	return l.othersCannotCommit(func(f *follower) bool { return !f.lastContact().Received.Before(since) })
}

// othersCannotCommit reports whether the replicas that do not follow this leader are unable to
// commit records without it: none of them may be elected, or they are too few for an ISR. Replicas
// outside the ISR count, because they can join the ISR of another leader. If no replica follows,
// being too few is no guarantee, because an operator may since have added replicas or lowered
// min.insync.replicas.
func (l *Leader) othersCannotCommit(follows func(*follower) bool) bool {
	silent, mayLead := 0, false
	for i := range l.followers {
		if f := &l.followers[i]; !follows(f) {
			silent++
			mayLead = mayLead || f.proposed || l.view.IsEligibleLeader(f.broker)
		}
	}
	return !mayLead || silent < min(l.view.minISR(), len(l.followers))
}

// ExpectsConfirmationSoon reports whether waiting for ConfirmedSince(now) is worthwhile, because
// enough followers are fetching to confirm the leadership.
func (l *Leader) ExpectsConfirmationSoon(now time.Time) bool {
	since := now.Add(-l.confirmWindow)
	return l.began.After(since) || l.ConfirmedSince(since)
}

// RecordFollowerLeftSession records that a follower no longer fetches the partition through session
// s. It cannot join the ISR until it has fetched again, because its log may have failed.
func (l *Leader) RecordFollowerLeftSession(id metadata.BrokerID, s Session) {
	if f := l.follower(id); f != nil && f.session == s {
		f.setSession(nil)
	}
}

// setSession switches the follower to another fetch session, or to none if s is nil. The last
// contact through the earlier session still counts.
func (f *follower) setSession(s Session) {
	if f.session != s {
		f.earlierContact, f.session = f.lastContact(), s
	}
}

func (f *follower) lastContact() FollowerContact {
	if f.session == nil {
		return f.earlierContact
	}
	c := f.session.LastContact()
	return FollowerContact{Sent: later(c.Sent, f.earlierContact.Sent), Received: later(c.Received, f.earlierContact.Received)}
}

// followedAt reports whether the follower certainly followed this leader at t or later.
func (f *follower) followedAt(t time.Time) bool {
	sent := f.lastContact().Sent
	return !sent.IsZero() && !sent.Before(t)
}

// silentFor reports whether nothing has come from the follower for longer than d.
func (f *follower) silentFor(d time.Duration, now time.Time) bool {
	return now.Sub(f.fetchedAt) > d && now.Sub(f.lastContact().Received) > d
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
