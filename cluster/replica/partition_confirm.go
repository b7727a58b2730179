package replica

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/partition"
)

// Confirmed reports whether this broker leads, and its followers or the controller have recently
// confirmed that. An unconfirmed leader may have been replaced: it must give no answer that could
// send a client back or leave it waiting. Confirmed does not wait.
func (p *Partition) Confirmed() bool {
	r := p.role.Load()
	if len(r.meta.Replicas) == 1 {
		return r.err == nil && r.leads
	}
	s, err := p.env.confirmer.check(p, r)
	return err == nil && s.Doubt == partition.NoDoubt
}

// AwaitConfirmed waits until Confirmed is true, or the leadership has ended or lapsed. That can take
// seconds, so call it only for a client's request, and never from a handler of the cluster port.
//
// Errors: *NotLeaderError, *files.OfflineError.
func (p *Partition) AwaitConfirmed() error { return p.env.confirmer.awaitRead(p, p.role.Load()) }

// unconfirmed is the refusal of a leader that cannot tell who leads.
func (r *role) unconfirmed() error {
	return &NotLeaderError{Leader: metadata.NoBroker, Epoch: r.meta.LeaderEpoch}
}

// awaitConfirmation reports whether the leadership of r was still the only one at the time asked
// (zero: now). It blocks for a round trip to the followers, so it is for rare answers only.
func (p *Partition) awaitConfirmation(r *role, asked time.Time) (confirmed bool) {
	began := p.env.mono()
	if asked.IsZero() {
		asked = began
	}
	p.env.confirmer.fetches.poll(func() (pending bool) {
		if p.env.confirmer.awaitRead(p, r) != nil {
			return false
		}
		confirmed, pending = p.solicitConfirmation(r, asked)
		return pending && p.env.mono().Sub(began) < partition.DoubtLimit
	})
	return confirmed
}

// solicitConfirmation checks for a confirmation that is not older than asked, and requests one.
func (p *Partition) solicitConfirmation(r *role, asked time.Time) (confirmed, pending bool) {
	c := &p.env.confirmer
	evidence := c.evidence()
	p.mu.Lock()
	defer p.mu.Unlock()
	lead, now := p.mu.lead, p.env.mono()
	if lead == nil || p.role.Load().meta.LeaderEpoch != r.meta.LeaderEpoch {
		return false, false
	}
	s := lead.Check(evidence, now)
	switch {
	case lead.ConfirmedSince(asked):
		return true, false
	case !lead.ConfirmsSoon(now):
		return false, false
	case s.NeedsController:
		c.renew(asked)
	}
	p.solicitFetchesLocked()
	return false, true
}

// solicitFetchesLocked answers the followers' parked fetches, so that they fetch again at once.
func (p *Partition) solicitFetchesLocked() {
	for _, c := range p.mu.cursors {
		c.session.answerNow()
	}
}

// confirmEpoch checks that the leader may tell a client where an epoch ends. An epoch newer than its
// own means that there is a newer leader, unless the followers confirm this one: then the client has
// it from a deleted topic of the same name.
func (p *Partition) confirmEpoch(r *role, epoch metadata.LeaderEpoch, asked time.Time) error {
	if epoch > r.meta.LeaderEpoch && !p.awaitConfirmation(r, asked) {
		return &UnknownEpochError{Asked: epoch, Current: r.meta.LeaderEpoch}
	}
	return p.env.confirmer.awaitRead(p, r)
}
