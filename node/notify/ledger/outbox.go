package ledger

import (
	"maps"
	"slices"
	"time"
)

const (
	// maxOutbox bounds the messages that wait. Further news stays in the entries, and is merged
	// into one message when there is room.
	maxOutbox = 8
	// perAfter is how many messages may be written within Options.After.
	perAfter = 3
	// A message lets later ones pass after givesWay refusals. If the receiver takes those, and
	// refuses this one givesUp more times, it is cut to its bare facts, and the next time dropped.
	givesWay, givesUp = 3, 5
)

// Outcome is how an attempt to deliver has ended.
type Outcome int

// The outcomes.
const (
	Delivered Outcome = iota
	Failed            // the receiver is down or busy
	Refused           // it has answered with an error that may be due to this message
)

// Delivery is one attempt.
type Delivery struct {
	Message  Message
	Refusals int // of this message so far
}

// courier is what a broker remembers of its own attempts.
type courier struct {
	sending            string // a message's id
	failures           int    // in a row
	nextTry, nextWrite time.Time
	refused            map[string]refusals // by id
}

type refusals struct {
	count    int
	passedAt int // the count at which another message was delivered; 0: none was
	bare     bool
}

func (s *state) isDelivered(m Message) bool { return slices.Contains(s.Delivered, m.ID) }

// compose writes one message with all beginnings that are due, or else one with all such ends.
func (l *Ledger) compose(now time.Time) {
	b := &l.state.Book
	if !l.o.HasAddress || len(b.Outbox) >= maxOutbox || now.Before(l.courier.nextWrite) {
		return
	}
	var began, ended []*entry
	var overdue bool // beginnings must not keep ends waiting for ever
	for _, e := range b.Entries {
		if e.Due != "" {
			began = append(began, e)
		} else if e.Told != "" && !e.warns() && e.Gone >= l.endAfter(e) {
			ended, overdue = append(ended, e), overdue || e.Gone >= l.endAfter(e)+l.o.After
		}
	}
	switch {
	case len(began) > 0 && !overdue:
		for _, e := range began {
			if e.Told == "" {
				e.Tellings++
			}
			e.Told, e.Due, e.Flapped = e.Due, "", 0
			e.noteTelling()
		}
		b.Outbox = append(b.Outbox, l.message(now, Began, began, b.effectsOf(began)))
	case len(ended) > 0:
		b.Outbox = append(b.Outbox, l.message(now, Ended, ended, nil))
		for _, e := range ended {
			e.Told, e.Named, e.ToldGravity, e.Flapped = "", nil, 0, 0
		}
	default:
		return
	}
	l.courier.nextWrite = now.Add(l.o.After / perAfter)
	l.revise()
}

// effectsOf lists the ids of the findings that follow from some causes.
func (b *book) effectsOf(causes []*entry) (ids []string) {
	for _, e := range b.Entries {
		follows := func(cause *entry) bool { return e.Finding.Follows(cause.Finding) }
		if e.warns() && !slices.Contains(ids, e.Finding.ID) && slices.ContainsFunc(causes, follows) {
			ids = append(ids, e.Finding.ID)
		}
	}
	return ids
}

// waiting lists the messages that this broker may have to deliver.
func (l *Ledger) waiting() (messages []Message) {
	switch s := &l.state; {
	case !l.o.HasAddress:
	case l.keeps:
		messages = slices.Clone(s.Book.Outbox)
	case !l.view.HasController && s.isOpen(s.Outage):
		messages = s.Outage.messages()
	}
	return slices.DeleteFunc(messages, l.state.isDelivered)
}

// Owes reports whether this broker has a message to deliver.
func (l *Ledger) Owes() bool { return len(l.waiting()) > 0 }

func (c *courier) isFree(now time.Time) bool { return c.sending == "" && !now.Before(c.nextTry) }

// next chooses the oldest message, unless that gives way. No message passes one about the same kind
// of finding, so that an end never arrives before its beginning.
func (c *courier) next(now time.Time, waiting []Message) *Delivery {
	if len(waiting) == 0 || !c.isFree(now) {
		return nil
	}
	maps.DeleteFunc(c.refused, func(id string, _ refusals) bool {
		return !slices.ContainsFunc(waiting, func(m Message) bool { return m.ID == id })
	})
	chosen := waiting[0]
	for i, m := range waiting {
		if c.refused[m.ID].count/givesWay < c.refused[chosen.ID].count/givesWay &&
			!slices.ContainsFunc(waiting[:i], m.overlaps) {
			chosen = m
		}
	}
	c.sending = chosen.ID
	if c.refused[chosen.ID].bare {
		chosen = chosen.bare()
	}
	return &Delivery{Message: chosen, Refusals: c.refused[chosen.ID].count}
}

// Attempted takes the outcome of the last Delivery, and reports whether the message is dropped.
func (l *Ledger) Attempted(now time.Time, outcome Outcome) (dropped bool) {
	c := &l.courier
	id := c.sending
	c.sending = ""
	if outcome == Refused {
		dropped = c.noteRefusal(id)
	}
	if outcome == Delivered || dropped {
		l.state.Delivered, l.unshared = appendID(l.state.Delivered, id), true
	}
	if outcome != Delivered {
		c.nextTry, c.failures = now.Add(l.o.Pause(c.failures)), c.failures+1
		return dropped
	}
	c.nextTry, c.failures = now.Add(min(l.o.After/perAfter, time.Second)), 0
	for other, r := range c.refused {
		if r.passedAt == 0 {
			r.passedAt = r.count
			c.refused[other] = r
		}
	}
	return false
}

func (c *courier) noteRefusal(id string) (drop bool) {
	r := c.refused[id]
	r.count++
	if r.passedAt > 0 && r.count-r.passedAt >= givesUp {
		drop, r.bare, r.passedAt = r.bare, true, 0
	}
	c.refused[id] = r
	return drop
}
