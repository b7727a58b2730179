//go:build virtualclock

package scenario

import (
	"slices"
	"time"

	"github.com/karstlog/karst/internal/node/notify/alertstate"
	"github.com/karstlog/karst/internal/ops/health"
)

// resolvesWithin is the longest time from a fix to the message that resolves the alert, unless an
// incident allows more.
const resolvesWithin = 5 * time.Minute

// incident is a problem whose alert must fire once and resolve once. A second message may report
// that it has become critical.
type incident struct {
	name             string
	matches          func(alertstate.Finding) bool
	from, to         time.Time     // of the problem, on the clock that is not shifted
	firesWithin      time.Duration // from its beginning to the message; 0: the alert is optional
	extraResolveTime time.Duration // in addition to resolvesWithin

	began, ended string // ids of messages
	severity     health.Severity
}

// webhookMessage is a message with the time of its arrival.
type webhookMessage struct {
	alertstate.Message
	at time.Time
}

func ofGroup(name string) func(alertstate.Finding) bool {
	return func(f alertstate.Finding) bool { return f.Group == name }
}

func withID(ids ...string) func(alertstate.Finding) bool {
	return func(f alertstate.Finding) bool { return slices.Contains(ids, f.ID) }
}

func (in *incident) deadline() time.Time { return in.to.Add(resolvesWithin + in.extraResolveTime) }

// accept reports whether the incident still expects this finding of a message, and records the
// message if so.
func (in *incident) accept(p webhookMessage, f alertstate.Finding) bool {
	switch {
	case !in.matches(f) || p.at.Before(in.from) || p.at.After(in.deadline()):
		return false
	case p.ID == in.began || p.ID == in.ended: // a repeated delivery, or the same on several brokers
	case in.ended != "":
		return false
	case p.Event == alertstate.EventResolved && in.began != "" && !p.at.Before(in.to):
		in.ended = p.ID
	case p.Event == alertstate.EventFired && in.began == "" && (in.firesWithin == 0 || p.at.Sub(in.from) <= in.firesWithin),
		p.Event == alertstate.EventFired && in.severity == health.Warning && f.Severity == health.Critical:
		in.began, in.severity = p.ID, f.Severity
	default:
		return false
	}
	return true
}

// checkWebhook requires that the webhook has received the incidents, and nothing else.
func (s *scenario) checkWebhook() {
	s.T.Helper()
	for _, p := range s.messages() {
		if len(p.Text) >= 2000 {
			s.T.Errorf("a message is too long for a chat: %s", p.Text)
		}
		for _, f := range p.Findings {
			if !slices.ContainsFunc(s.incidents, func(in *incident) bool { return in.accept(p, f) }) {
				s.T.Errorf("false, useless or late after %v: %s %+v", p.at.Sub(s.load.Began), p.Event, f)
			}
		}
	}
	for _, in := range s.incidents {
		if in.began == "" && in.firesWithin > 0 {
			s.T.Errorf("not told within %v: %s", in.firesWithin, in.name)
		} else if in.began != "" && in.ended == "" && (in.firesWithin > 0 || time.Now().After(in.deadline())) {
			s.T.Errorf("no end is told: %s", in.name)
		}
	}
}
