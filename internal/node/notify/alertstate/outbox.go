package alertstate

import (
	"maps"
	"slices"
	"time"
)

const (
	// maxOutbox bounds the pending messages. Further changes stay in the entries, and are merged
	// into one message when there is room.
	maxOutbox = 8
	// messagesPerDelay is how many messages may be composed within Options.Delay.
	messagesPerDelay = 3
	// After yieldAfter rejections, a message lets later ones go first. If the webhook accepts
	// those, and rejects this one dropAfter more times, it is reduced to its minimal form. If that
	// happens again, it is dropped.
	yieldAfter, dropAfter = 3, 5
)

// Outcome is the result of a delivery attempt.
type Outcome int

// The outcomes.
const (
	OutcomeDelivered Outcome = iota
	OutcomeFailed            // the webhook is down or busy
	OutcomeRejected          // the webhook returned an error that may be due to this message
)

// Delivery is one attempt to send a message to the webhook.
type Delivery struct {
	Message    Message
	Rejections int // of this message so far
}

// sender is the state of this broker's own delivery attempts.
type sender struct {
	sending            string // a message's id
	failures           int    // in a row
	nextTry, nextWrite time.Time
	rejected           map[string]rejections // by id
}

type rejections struct {
	count    int
	passedAt int // the count at which another message was delivered; 0: none was
	minimal  bool
}

func (s *state) isDelivered(m Message) bool { return slices.Contains(s.Delivered, m.ID) }

// compose adds one message to the outbox, with all alerts that are due to fire, or else with all
// that are due to resolve.
func (l *Tracker) compose(now time.Time) {
	b := &l.state.Table
	if !l.o.HasWebhook || len(b.Outbox) >= maxOutbox || now.Before(l.sender.nextWrite) {
		return
	}
	var began, ended []*entry
	var overdue bool // firing alerts must not starve resolving ones
	for _, e := range b.Entries {
		if e.PendingSeverity != "" {
			began = append(began, e)
		} else if e.FiredSeverity != "" && !e.isActionable() && e.AbsentFor >= l.resolveAfter(e) {
			ended, overdue = append(ended, e), overdue || e.AbsentFor >= l.resolveAfter(e)+l.o.Delay
		}
	}
	switch {
	case len(began) > 0 && !overdue:
		for _, e := range began {
			if e.FiredSeverity == "" {
				e.FireCount++
			}
			e.FiredSeverity, e.PendingSeverity, e.Flapped = e.PendingSeverity, "", 0
			e.recordFired()
		}
		b.Outbox = append(b.Outbox, l.message(now, EventFired, began, b.effectsOf(began)))
	case len(ended) > 0:
		b.Outbox = append(b.Outbox, l.message(now, EventResolved, ended, nil))
		for _, e := range ended {
			e.FiredSeverity, e.FiredFindings, e.FiredUrgency, e.Flapped = "", nil, 0, 0
		}
	default:
		return
	}
	l.sender.nextWrite = now.Add(l.o.Delay / messagesPerDelay)
	l.bumpRevision()
}

// effectsOf lists the ids of the findings that are effects of the given causes.
func (b *alertTable) effectsOf(causes []*entry) (ids []string) {
	for _, e := range b.Entries {
		follows := func(cause *entry) bool { return e.Finding.IsCausedBy(cause.Finding) }
		if e.isActionable() && !slices.Contains(ids, e.Finding.ID) && slices.ContainsFunc(causes, follows) {
			ids = append(ids, e.Finding.ID)
		}
	}
	return ids
}

// waiting lists the messages that this broker may have to deliver.
func (l *Tracker) waiting() (messages []Message) {
	switch s := &l.state; {
	case !l.o.HasWebhook:
	case l.ownsTable:
		messages = slices.Clone(s.Table.Outbox)
	case !l.view.HasController && s.isOpen(s.Outage):
		messages = s.Outage.messages()
	}
	return slices.DeleteFunc(messages, l.state.isDelivered)
}

// HasPendingMessage reports whether this broker has a message to deliver.
func (l *Tracker) HasPendingMessage() bool { return len(l.waiting()) > 0 }

func (c *sender) isFree(now time.Time) bool { return c.sending == "" && !now.Before(c.nextTry) }

// next chooses the oldest message, unless it was rejected often enough to yield to a later one. No
// message overtakes one about the same kind of finding, so that an alert never resolves before it
// has fired.
func (c *sender) next(now time.Time, waiting []Message) *Delivery {
	if len(waiting) == 0 || !c.isFree(now) {
		return nil
	}
	maps.DeleteFunc(c.rejected, func(id string, _ rejections) bool {
		return !slices.ContainsFunc(waiting, func(m Message) bool { return m.ID == id })
	})
	chosen := waiting[0]
	for i, m := range waiting {
		if c.rejected[m.ID].count/yieldAfter < c.rejected[chosen.ID].count/yieldAfter &&
			!slices.ContainsFunc(waiting[:i], m.overlaps) {
			chosen = m
		}
	}
	c.sending = chosen.ID
	if c.rejected[chosen.ID].minimal {
		chosen = chosen.minimal()
	}
	return &Delivery{Message: chosen, Rejections: c.rejected[chosen.ID].count}
}

// FinishDelivery takes the outcome of the last Delivery, and reports whether the message is
// dropped.
func (l *Tracker) FinishDelivery(now time.Time, outcome Outcome) (dropped bool) {
	c := &l.sender
	id := c.sending
	c.sending = ""
	if outcome == OutcomeRejected {
		dropped = c.recordRejection(id)
	}
	if outcome == OutcomeDelivered || dropped {
		l.state.Delivered, l.unshared = appendID(l.state.Delivered, id), true
	}
	if outcome != OutcomeDelivered {
		c.nextTry, c.failures = now.Add(l.o.Backoff(c.failures)), c.failures+1
		return dropped
	}
	c.nextTry, c.failures = now.Add(min(l.o.Delay/messagesPerDelay, time.Second)), 0
	for other, r := range c.rejected {
		if r.passedAt == 0 {
			r.passedAt = r.count
			c.rejected[other] = r
		}
	}
	return false
}

func (c *sender) recordRejection(id string) (drop bool) {
	r := c.rejected[id]
	r.count++
	if r.passedAt > 0 && r.count-r.passedAt >= dropAfter {
		drop, r.minimal, r.passedAt = r.minimal, true, 0
	}
	c.rejected[id] = r
	return drop
}
