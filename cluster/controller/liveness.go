package controller

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

const (
	// silenceTimeout is how long a broker may say nothing before it is taken for dead, suspected how long when gossip has
	// given it up as well. Brokers say something every 200 ms.
	silenceTimeout   = 2 * time.Second
	suspectedTimeout = time.Second
	// multiFailureDelay is how much longer the controller waits when several brokers fall silent at once: then it may be its own
	// network or processor.
	multiFailureDelay = time.Second
	// maxPause between two ticks means that this process did not run: what it missed is no sign of anything.
	maxPause = 500 * time.Millisecond
	// unregisteredTTL is how long something said of a process that is not registered is kept.
	unregisteredTTL = time.Minute
)

// Reason says why a broker is taken for dead.
type Reason string

// The reasons.
const (
	ReasonGone   Reason = "its process has ended"
	ReasonSilent Reason = "it does not answer"
	ReasonGossip Reason = "it does not answer, and gossip has given it up"
)

// Verdict is a broker that is to be fenced.
type Verdict struct {
	Member metadata.Member
	Reason Reason
}

// Liveness is what a controller knows about which processes live. Evidence of an end counts at once, silence after a
// while; gossip alone proves nothing, it only shortens the wait. It is not safe for concurrent use.
type Liveness struct {
	of    map[metadata.Member]*processLiveness
	since time.Time // silence from before does not count
	last  time.Time // of Tick
}

// processLiveness is what is known of one start of a process.
type processLiveness struct {
	lastContact, noted time.Time
	gone, gossipDead   bool // ended; given up by gossip
	polled             bool // and asked again all the time, until now
}

// NewLiveness begins at now: nobody is suspected.
func NewLiveness(now time.Time) *Liveness {
	return &Liveness{of: map[metadata.Member]*processLiveness{}, since: now, last: now}
}

func (l *Liveness) entry(m metadata.Member, now time.Time) *processLiveness {
	s, ok := l.of[m]
	if !ok {
		s = &processLiveness{lastContact: now} // before this nothing could be heard
		l.of[m] = s
	}
	s.noted = now
	return s
}

// Heard says that a process asked something.
func (l *Liveness) Heard(m metadata.Member, now time.Time) { l.entry(m, now).lastContact = now }

// Answered says that a process answered a question which is asked every 200 ms. Its silence counts even from before this
// one was the controller: the one before that hangs is found as soon as any other broker that does.
func (l *Liveness) Answered(m metadata.Member, now time.Time) {
	s := l.entry(m, now)
	s.lastContact, s.polled = now, true
}

// Gone says that a process has ended: its connections broke and its port refuses.
func (l *Liveness) Gone(m metadata.Member, now time.Time) { l.entry(m, now).gone = true }

// Gossip says what gossip thinks.
func (l *Liveness) Gossip(m metadata.Member, alive bool, now time.Time) {
	l.entry(m, now).gossipDead = !alive
}

// Begin is a new term as controller: who was silent towards somebody else is not for that reason.
func (l *Liveness) Begin(now time.Time) { l.since, l.last = now, now }

// Tick says who is dead, in the order of brokers, which are the registered ones. self is this process, which lives. It is to be called much more often than
// the shortest wait.
func (l *Liveness) Tick(now time.Time, brokers []*metadata.Broker, self metadata.Member) []Verdict {
	if now.Sub(l.last) > maxPause {
		l.since = now
		for _, s := range l.of {
			s.polled = false
		}
	}
	l.last = now
	var silent, out []Verdict
	registered := make(map[metadata.Member]bool, len(brokers))
	for _, b := range brokers {
		m := metadata.Member{Broker: b.ID, Incarnation: b.Incarnation}
		registered[m] = true
		if m == self {
			continue
		}
		s := l.of[m]
		if b.Fenced { // what is known of it counts no more when it registers again
			if s != nil {
				*s = processLiveness{lastContact: now, noted: now}
			}
			continue
		}
		if s == nil { // it has registered just now: its silence begins here
			s = l.entry(m, now)
		}
		switch {
		case s.gone:
			out = append(out, Verdict{m, ReasonGone})
		case s.gossipDead && l.silence(s, now) > suspectedTimeout:
			silent = append(silent, Verdict{m, ReasonGossip})
		case l.silence(s, now) > silenceTimeout:
			silent = append(silent, Verdict{m, ReasonSilent})
		}
	}
	for m, s := range l.of {
		if !registered[m] && now.Sub(s.noted) > unregisteredTTL {
			delete(l.of, m)
		}
	}
	if len(silent) < 2 {
		return append(out, silent...)
	}
	for _, v := range silent {
		if l.silence(l.of[v.Member], now) > silenceTimeout+multiFailureDelay {
			out = append(out, v)
		}
	}
	return out
}

// Silence is how long nothing was heard of a process.
func (l *Liveness) Silence(m metadata.Member, now time.Time) time.Duration {
	return l.silence(l.of[m], now)
}

// silence is how long nothing was heard.
func (l *Liveness) silence(s *processLiveness, now time.Time) time.Duration {
	if s == nil || s.lastContact.Before(l.since) && !s.polled {
		return now.Sub(l.since)
	}
	return now.Sub(s.lastContact)
}
