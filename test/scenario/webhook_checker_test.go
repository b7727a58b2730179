//go:build virtualclock

package scenario

import (
	"slices"
	"time"

	"github.com/karstlog/karst/internal/node/notify/alertstate"
	"github.com/karstlog/karst/internal/ops/health"
)

// resolvesWithin is the time from a cure to the message about it, unless an incident allows more.
const resolvesWithin = 5 * time.Minute

// incident is a trouble that gets one beginning and one end. A second beginning may say that it has
// become critical.
type incident struct {
	name             string
	matches          func(alertstate.Finding) bool
	from, to         time.Time     // of the trouble, on the clock that does not leap
	firesWithin      time.Duration // from its beginning to the message; 0: it need not be told
	extraResolveTime time.Duration // how much later than others it may end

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

// accept reports whether a finding of a message is one that the incident still calls for.
func (in *incident) accept(p webhookMessage, f alertstate.Finding) bool {
	switch {
	case !in.matches(f) || p.at.Before(in.from) || p.at.After(in.deadline()):
		return false
	case p.ID == in.began || p.ID == in.ended: // a repeated delivery, or the same on several brokers
	case in.ended != "":
		return false
	case p.Event == alertstate.Resolved && in.began != "" && !p.at.Before(in.to):
		in.ended = p.ID
	case p.Event == alertstate.Fired && in.began == "" && (in.firesWithin == 0 || p.at.Sub(in.from) <= in.firesWithin),
		p.Event == alertstate.Fired && in.severity == health.Warning && f.Severity == health.Critical:
		in.began, in.severity = p.ID, f.Severity
	default:
		return false
	}
	return true
}

// checkWebhook demands that the webhook has got the incidents, and nothing else.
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
