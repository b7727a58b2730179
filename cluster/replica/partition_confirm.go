package replica

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/partition"
)

// confirmTimeout is how long a client's request waits for the followers to confirm the leadership.
const confirmTimeout = time.Second

// resumedWindow is how old a confirmation may be after a process pause. A broker that gossip also reports dead is replaced after
// one second, before the usual window ends.
const resumedWindow = 750 * time.Millisecond

// Confirmed reports whether this broker leads and enough in-sync followers have fetched recently. An unconfirmed leader
// may have been replaced: it must give no answer that could send a client back or leave it waiting.
func (p *Partition) Confirmed() bool {
	if r := p.role.Load(); len(r.meta.Replicas) == 1 {
		return r.err == nil && r.leads
	}
	now, resumed := p.env.mono(), p.env.resumed()
	p.mu.Lock()
	defer p.mu.Unlock()
	lead := p.mu.lead
	return lead != nil && lead.Confirmed(now) && (!resumed || lead.ConfirmedSince(now.Add(-resumedWindow)))
}

// resumed reports whether the process was paused and the controller has not confirmed its leaderships since.
func (e *env) resumed() bool { return e.writable != nil && e.writable() != nil }

// unconfirmed is the refusal of a leader that cannot tell who leads.
func (r *role) unconfirmed() error {
	return &NotLeaderError{Leader: metadata.NoBroker, Epoch: r.meta.LeaderEpoch}
}

// awaitConfirmation reports whether the leadership of r was still the only one at the time asked (zero: now). It blocks for
// a round trip to the followers, so it is for rare answers only.
func (p *Partition) awaitConfirmation(r *role, asked time.Time) bool {
	if asked.IsZero() {
		asked = p.env.mono()
	}
	for pause := 250 * time.Microsecond; ; pause = min(2*pause, 20*time.Millisecond) {
		confirmed, pending := p.solicitConfirmation(r, asked)
		if !pending {
			return confirmed
		}
		time.Sleep(pause)
	}
}

// solicitConfirmation checks for a confirmation. While one is pending it answers the followers' parked fetches, so that
// they fetch again.
func (p *Partition) solicitConfirmation(r *role, asked time.Time) (confirmed, pending bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	lead, now := p.mu.lead, p.env.mono()
	switch {
	case lead == nil || p.role.Load().meta.LeaderEpoch != r.meta.LeaderEpoch:
		return false, false
	case lead.ConfirmedSince(asked):
		return true, false
	case !lead.ConfirmsSoon(now) || now.Sub(asked) >= confirmTimeout:
		return false, false
	}
	for _, c := range p.mu.cursors {
		c.session.answerNow()
	}
	return false, true
}

// confirmEpoch checks that the leader may tell a client where an epoch ends. An epoch newer than its own means that there
// is a newer leader, unless the followers confirm this one: then the client has it from a deleted topic of the same name.
func (p *Partition) confirmEpoch(r *role, epoch metadata.LeaderEpoch, asked time.Time) error {
	switch {
	case epoch > r.meta.LeaderEpoch && !p.awaitConfirmation(r, asked):
		return &UnknownEpochError{Asked: epoch, Current: r.meta.LeaderEpoch}
	case !p.Confirmed():
		return r.unconfirmed()
	}
	return nil
}

// isVerifying reports whether the leader refuses appends because its log may be incomplete; see
// [partition.Leader.Verifying]. It usually takes no lock.
func (p *Partition) isVerifying() bool {
	if !p.verifying.Load() {
		return false
	}
	p.leaderEvent(func(l *partition.Leader, now time.Time) partition.Effects {
		p.verifying.Store(l.Verifying(now))
		return partition.Effects{}
	})
	return p.verifying.Load()
}
