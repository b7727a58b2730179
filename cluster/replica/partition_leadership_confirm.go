package replica

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
)

// IsLeadershipConfirmed reports whether this broker leads, and its followers or the controller have
// recently confirmed that. An unconfirmed leader may have been replaced, so it must not report a
// stale log end or an offset as out of range. IsLeadershipConfirmed does not wait.
func (p *Partition) IsLeadershipConfirmed() bool {
	r := p.role.Load()
	if len(r.meta.Replicas) == 1 {
		return r.err == nil && r.leads
	}
	s, err := p.env.confirmer.check(p, r)
	return err == nil && s.Reason == replication.UnconfirmedReasonNone
}

// AwaitLeadershipConfirmed waits until IsLeadershipConfirmed is true, or the leadership has ended
// or expired. That can take seconds, so call it only for a client's request, and never from a
// handler of the cluster port.
//
// Errors: *NotLeaderError, *files.OfflineError.
func (p *Partition) AwaitLeadershipConfirmed() error {
	return p.env.confirmer.awaitRead(p, p.role.Load())
}

// unconfirmedError returns the error of a leader that may have been replaced. It names no leader,
// so the client refreshes its metadata.
func (r *role) unconfirmedError() error {
	return &NotLeaderError{Leader: metadata.NoBroker, Epoch: r.meta.LeaderEpoch}
}

// awaitConfirmation reports whether this broker was still the only leader at the given time, or now
// if that time is zero. It blocks for a round trip to the followers, so use it only for rare
// responses.
func (p *Partition) awaitConfirmation(r *role, asked time.Time) (confirmed bool) {
	began := p.env.mono()
	if asked.IsZero() {
		asked = began
	}
	p.env.confirmer.fetches.poll(func() (pending bool) {
		if p.env.confirmer.awaitRead(p, r) != nil {
			return false
		}
		confirmed, pending = p.tryConfirm(r, asked)
		return pending && p.env.mono().Sub(began) < replication.ConfirmationTimeout
	})
	return confirmed
}

// tryConfirm reports whether the leadership was confirmed at or after the given time. If
// not, and a confirmation can be expected soon, it requests one and sets the result pending.
func (p *Partition) tryConfirm(r *role, asked time.Time) (confirmed, pending bool) {
	c := &p.env.confirmer
	evidence := c.evidence()
	p.mu.Lock()
	defer p.mu.Unlock()
	lead, now := p.mu.lead, p.env.mono()
	if lead == nil || p.role.Load().meta.LeaderEpoch != r.meta.LeaderEpoch {
		return false, false
	}
	s := lead.CheckLeadership(evidence, now)
	switch {
	case lead.ConfirmedSince(asked):
		return true, false
	case !lead.ExpectsConfirmationSoon(now):
		return false, false
	case s.NeedsController:
		c.requestConfirmation(asked)
	}
	p.triggerFetchesLocked()
	return false, true
}

// triggerFetchesLocked responds to the followers' parked fetches, so that they fetch again
// immediately.
func (p *Partition) triggerFetchesLocked() {
	for _, c := range p.mu.cursors {
		c.session.respondNow()
	}
}

// confirmEpoch checks that the leader may report the end of a leader epoch to a client. If the
// client's epoch is newer than the leader's own, there is a newer leader, unless the followers
// confirm this one. In that case the client has the epoch from a deleted topic of the same name.
func (p *Partition) confirmEpoch(r *role, epoch metadata.LeaderEpoch, asked time.Time) error {
	if epoch > r.meta.LeaderEpoch && !p.awaitConfirmation(r, asked) {
		return &UnknownEpochError{Requested: epoch, Current: r.meta.LeaderEpoch}
	}
	return p.env.confirmer.awaitRead(p, r)
}
