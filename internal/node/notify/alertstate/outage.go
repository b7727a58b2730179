package alertstate

import (
	"cmp"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
)

// Without a controller, no broker owns the alert table. The brokers that still reach each other
// then let one of them report the outage: the one with the lowest id among those that have a
// webhook. It records the outage outside the table, and shares it before it sends the message. The
// next controller moves the outage into the table, where it resolves like any other finding.

const (
	// minOutage is longer than an election takes.
	minOutage    = 10 * time.Second
	pollInterval = 2 * time.Second
)

// outage is a period without a controller. It is immutable: once it has lasted long enough to fire,
// it is replaced by one with a message and another ID.
type outage struct {
	ID      string
	Entry   entry
	Message *Message
}

func (o *outage) messages() []Message {
	if o == nil || o.Message == nil {
		return nil
	}
	return []Message{*o.Message}
}

// isOpen reports whether no controller is known to have recorded an outage in the alert table.
func (s *state) isOpen(o *outage) bool { return o != nil && !slices.Contains(s.Table.Outages, o.ID) }

// mergeOutage keeps the outage that is open, or else the one that was recorded last, because the
// alert table forgets old ones. Two open outages are the same incident, as two groups of brokers
// saw it.
func (s *state) mergeOutage(other *outage) {
	rank := func(o *outage) int {
		if s.isOpen(o) {
			return maxIDs + len(o.messages())
		}
		return slices.Index(s.Table.Outages, o.ID)
	}
	if s.Outage == nil || other != nil && cmp.Or(rank(other)-rank(s.Outage), cmp.Compare(other.ID, s.Outage.ID)) > 0 {
		s.Outage = other
	}
}

// watchController reports whether to poll the other brokers now: to learn whether they have a
// controller, or to pass an outage on to the controller.
func (l *Tracker) watchController(now time.Time) (polls bool) {
	if l.view.HasController || !l.view.Ready {
		l.lostSince, polls = time.Time{}, l.view.Ready && l.state.isOpen(l.state.Outage)
	} else {
		l.lostSince = cmp.Or(l.lostSince, now)
		polls = now.Sub(l.lostSince) >= minOutage
	}
	if !polls || now.Before(l.nextPoll) {
		return false
	}
	l.nextPoll = now.Add(pollInterval)
	return true
}

// reportsOutage reports whether this broker is the one that sends alerts for a cluster without a
// controller, and if so records the outage.
func (l *Tracker) reportsOutage(now time.Time, responses []PeerStatus) bool {
	if slices.ContainsFunc(responses, func(a PeerStatus) bool { return a.HasController }) {
		l.lostSince = time.Time{} // only this broker is cut off, which that controller reports
	}
	hasPriority := func(a PeerStatus) bool {
		if a.HasWebhook != l.o.HasWebhook {
			return a.Ready && a.HasWebhook
		}
		return a.Ready && a.Broker < l.o.Broker
	}
	lasted := now.Sub(l.lostSince)
	if l.lostSince.IsZero() || lasted < minOutage || slices.ContainsFunc(responses, hasPriority) {
		return false
	}
	var reached []int32
	for _, a := range responses {
		reached = append(reached, a.Broker)
	}
	s, f := &l.state, health.LostQuorumFinding(l.o.Broker, reached, lasted, l.view.HandshakeError)
	if !s.isOpen(s.Outage) {
		s.Outage, l.unshared = &outage{ID: l.newID(), Entry: entry{Key: keyOf(f), Finding: f}}, true
		l.begin(now, &s.Outage.Entry)
	}
	e, earlier := s.Outage.Entry, s.Table.entry(keyOf(f))
	if l.o.HasWebhook && s.Outage.Message == nil && lasted >= l.o.Delay && !s.isDeliveredAsFiring(earlier) {
		e.Finding = f
		m := l.message(now, EventFired, []*entry{&e}, nil)
		s.Outage, l.unshared = &outage{ID: m.ID, Entry: e, Message: &m}, true
	}
	return true
}

// isDeliveredAsFiring reports whether the last message that the webhook received about an entry
// fired its alert.
func (s *state) isDeliveredAsFiring(e *entry) bool {
	return e != nil && e.FiredSeverity != "" && !slices.ContainsFunc(s.Table.Outbox, func(m Message) bool {
		return !s.isDelivered(m) && m.hasFinding(e.Finding.ID)
	})
}

// recordOutage moves the open outage into the alert table. The next health check ends it, so that
// one message reports both its end and the return of the brokers.
func (l *Tracker) recordOutage(now time.Time) {
	b, o := &l.state.Table, l.state.Outage
	if !l.state.isOpen(o) {
		return
	}
	e := b.entry(o.Entry.Key)
	if e == nil {
		e = &entry{Key: o.Entry.Key}
		b.Entries = append(b.Entries, e)
	} else if e.isPresent() && e.Episode != o.Entry.Episode {
		l.end(now, e)
	}
	e.Finding, e.Episode, e.Since, e.AbsentFor = o.Entry.Finding, o.Entry.Episode, o.Entry.Since, 0
	l.bumpRevision()
	if o.Message != nil && e.FiredSeverity == "" {
		e.FiredSeverity, e.FireCount, b.Outbox = e.Finding.Severity, e.FireCount+1, append(b.Outbox, *o.Message)
		e.recordFired()
	}
	b.Outages = appendID(b.Outages, o.ID)
}
