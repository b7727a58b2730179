package soak

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// This file checks the messages that a site has sent to its webhook. The brokers keep their default
// notification delays, because those determine whether routine work pages an operator.

const (
	// notifyDelay is how long a problem must last before it is reported.
	notifyDelay = time.Minute
	// aftermath is how long a fault's effects may outlast it.
	aftermath = 20 * time.Second
	// maxNotifyLag is how late a message may arrive after its cause has ended.
	maxNotifyLag = time.Minute
)

const beganEvent, endedEvent = "began", "ended"

const unexplained = "nothing in the timeline explains "

type message struct {
	ID, Text, Event string
	Findings        []reportedFinding
	arrived         time.Time
}

type reportedFinding struct{ ID, Severity, Subject, Topic, Group, Mirror, Evidence, Incident string }

// key leaves out the count of partitions with which some subjects end.
func (f reportedFinding) key() string {
	subject, _, _ := strings.Cut(f.Subject, " (")
	return strings.Join([]string{f.ID, subject, f.Group, f.Mirror, f.Incident}, "/")
}

// cause is something that the test has done to a site, and that explains some findings.
type cause struct {
	interval
	explains func(reportedFinding) bool
}

// covers reports whether the cause had lasted long enough for a message, and was still recent.
func (c *cause) covers(arrived time.Time) bool {
	lasted := min(arrived.Sub(c.from), c.to.Sub(c.from)+aftermath)
	return lasted >= notifyDelay && arrived.Sub(c.to) <= aftermath+maxNotifyLag
}

func anyFinding(reportedFinding) bool { return true }

func withPrefix(prefixes ...string) func(reportedFinding) bool {
	return func(f reportedFinding) bool {
		return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(f.ID, prefix) })
	}
}

// inbox has a site's messages, and what may explain them.
type inbox struct {
	messages []message
	causes   []*cause
	crashes  []time.Time // of controllers
}

// checkMessages lists the problems in the messages, and the findings that have not been reported as
// resolved.
func (in *inbox) checkMessages() (problems []string, open map[string]reportedFinding) {
	open, arrived := map[string]reportedFinding{}, map[string]time.Time{}
	for _, m := range in.messages {
		fail := func(why string) { problems = append(problems, fmt.Sprintf("%s: %s", why, m.Text)) }
		before, isRepeat := arrived[m.ID]
		arrived[m.ID] = m.arrived
		if m.ID == "" || m.Text == "" || len(m.Findings) == 0 || m.Event != beganEvent && m.Event != endedEvent {
			fail("a message is malformed")
			continue
		}
		if isRepeat {
			if !in.crashedBetween(before, m.arrived) {
				fail("a message is repeated, although no controller has crashed")
			}
			continue
		}
		for _, f := range m.Findings {
			switch reported, isOpen := open[f.key()]; {
			case m.Event == endedEvent && !isOpen:
				fail("the end of " + f.ID + " is told without its beginning")
			case m.Event == endedEvent:
			case isOpen && (reported.Severity == "critical" || f.Severity != "critical"):
				fail(f.ID + " is told again with another id")
			case !slices.ContainsFunc(in.causes, func(c *cause) bool { return c.explains(f) && c.covers(m.arrived) }):
				fail(unexplained + f.ID)
			}
		}
		for _, f := range m.Findings {
			open[f.key()] = f
			if m.Event == endedEvent {
				delete(open, f.key())
			}
		}
	}
	return problems, open
}

// crashedBetween reports whether a controller crashed between two messages. It allows for a first
// message that was in flight during the crash.
func (in *inbox) crashedBetween(first, second time.Time) bool {
	return slices.ContainsFunc(in.crashes, func(at time.Time) bool {
		return at.After(first.Add(-requestTimeout)) && at.Before(second)
	})
}

func TestWebhookMessagesNeedACauseAndAreSentOnce(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	reported := func(second int64, id, event, severity string) message {
		subject := fmt.Sprintf("t (%d of 999 partitions)", second)
		return message{id, "text", event, []reportedFinding{{ID: "leaderless", Severity: severity, Subject: subject}}, at(second)}
	}
	began := func(second int64, id string) message { return reported(second, id, beganEvent, "warning") }
	ended := func(second int64, id string) message { return reported(second, id, endedEvent, "warning") }
	causes := []*cause{
		{interval{at(0), at(200)}, anyFinding},
		{interval{at(400), at(425)}, anyFinding},
		{interval{at(600), at(800)}, withPrefix("mirror-")},
	}
	for name, c := range map[string]struct {
		messages []message
		problems string
		open     int
	}{
		"a long fault":            {[]message{began(70, "a"), ended(300, "b")}, "", 0},
		"it returns":              {[]message{began(70, "a"), ended(80, "b"), began(190, "c")}, "", 1},
		"it gets worse":           {[]message{began(70, "a"), reported(90, "b", beganEvent, "critical")}, "", 1},
		"too early":               {[]message{began(30, "a")}, "nothing in the timeline", 1},
		"long after":              {[]message{began(300, "a")}, "nothing in the timeline", 1},
		"a failover that heals":   {[]message{began(465, "a")}, "nothing in the timeline", 1},
		"a cause of another kind": {[]message{began(700, "a")}, "nothing in the timeline", 1},
		"a repeat after a crash":  {[]message{began(99, "a"), began(120, "a")}, "", 1},
		"two repeats after one":   {[]message{began(99, "a"), began(120, "a"), began(150, "a")}, "is repeated", 1},
		"a repeat before it":      {[]message{began(70, "a"), began(90, "a")}, "is repeated", 1},
		"a new id after a crash":  {[]message{began(99, "a"), began(120, "b")}, "another id", 1},
		"two ends":                {[]message{began(70, "a"), ended(99, "b"), ended(120, "c")}, "without its", 0},
		"no id":                   {[]message{began(70, "")}, "malformed", 0},
	} {
		problems, open := (&inbox{c.messages, causes, []time.Time{at(100)}}).checkMessages()
		if len(problems) != min(1, len(c.problems)) || !strings.Contains(fmt.Sprint(problems), c.problems) || len(open) != c.open {
			t.Errorf("%s: %q with %d open, want %q with %d", name, problems, len(open), c.problems, c.open)
		}
	}
}
