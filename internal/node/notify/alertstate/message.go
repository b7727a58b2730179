package alertstate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/karstlog/karst/internal/ops/health"
)

// Event is the reason why a message is sent.
type Event string

// The events.
const (
	EventFired     Event = "began"
	EventResolved  Event = "ended"
	EventTest      Event = "test"
	EventHeartbeat Event = "heartbeat"
)

const (
	// maxMessage bounds a message's text, in bytes. Some chat services reject 2,000 characters.
	maxMessage = 1950
	// These bound the parts of a text.
	maxName, maxLine, maxEvidence = 80, 250, 650
	// maxDetailed is how many findings of a message have their evidence and fix.
	maxDetailed = 20
)

// Message is the JSON body that the webhook gets.
type Message struct {
	ID        string    `json:"id"`
	Text      string    `json:"text"`
	Event     Event     `json:"event"`
	Cluster   string    `json:"cluster"`
	ClusterID string    `json:"cluster_id"`
	Time      time.Time `json:"time"`
	Findings  []Finding `json:"findings"`
	Effects   []string  `json:"effects,omitempty"`
}

// Finding is a finding in a Message.
type Finding struct {
	ID       string          `json:"id"`
	Severity health.Severity `json:"severity"`
	Subject  string          `json:"subject"`
	Topic    string          `json:"topic,omitempty"`
	Group    string          `json:"group,omitempty"`
	Mirror   string          `json:"mirror,omitempty"`
	Since    time.Time       `json:"since"`
	Evidence string          `json:"evidence,omitempty"`
	Fix      string          `json:"fix,omitempty"`
	// Incident is the same in the messages that fire and resolve one alert.
	Incident string `json:"incident,omitempty"`
}

func (m Message) hasFinding(id string) bool {
	return slices.ContainsFunc(m.Findings, func(f Finding) bool { return f.ID == id })
}

func (m Message) overlaps(other Message) bool {
	return slices.ContainsFunc(other.Findings, func(f Finding) bool { return m.hasFinding(f.ID) })
}

func (l *Tracker) newMessage(now time.Time, event Event) Message {
	return Message{
		ID: l.newID(), Event: event, Cluster: l.o.Cluster, ClusterID: l.o.ClusterID,
		Time: now.UTC().Truncate(time.Second), Findings: []Finding{},
	}
}

// quoted formats a name for use outside the message's code block.
func quoted(name string) string {
	return "`" + clip(sanitize(strings.ReplaceAll(name, "`", "'")), maxName) + "`"
}

func (m Message) cluster() string { return "Karst cluster " + quoted(cmp.Or(m.Cluster, m.ClusterID)) }

func (m Message) heading() string {
	return m.cluster() + ", " + m.Time.Format(time.DateTime) + " UTC: "
}

// TestMessage returns the message of `kctl notify test`.
func (l *Tracker) TestMessage(now time.Time) Message {
	m := l.newMessage(now, EventTest)
	m.Text = m.heading() + fmt.Sprintf("this is a test message from broker %d.", l.o.Broker)
	return m
}

// HeartbeatMessage returns the message for the heartbeat URL.
func (l *Tracker) HeartbeatMessage(now time.Time) Message {
	m := l.newMessage(now, EventHeartbeat)
	m.Text = m.heading() + fmt.Sprintf("broker %d is the controller, and has run the health checks.", l.o.Broker)
	return m
}

// messageFindings returns the entry's current findings for a message, without their details.
func (e *entry) messageFindings() (all []Finding) {
	f := e.Finding
	for _, subject := range append([]string{f.Subject}, e.Others...) {
		all = append(all, Finding{
			ID: f.ID, Severity: cmp.Or(e.FiredSeverity, f.Severity), Subject: subject, Group: clip(f.Group, maxText),
			Mirror: f.Mirror, Since: e.Since.UTC().Truncate(time.Second), Incident: e.Key,
		})
	}
	all[0].Topic = f.Topic
	return all
}

// recordFired records the severity and the findings with which the alert has fired.
func (e *entry) recordFired() {
	e.FiredUrgency = e.Finding.Urgency()
	for _, f := range e.messageFindings() {
		same := func(old Finding) bool { return old.ID == f.ID && old.Subject == f.Subject }
		e.FiredFindings = append(slices.DeleteFunc(e.FiredFindings, same), f)
	}
}

// message builds the message that fires or resolves the alerts of the given entries.
func (l *Tracker) message(now time.Time, event Event, entries []*entry, effects []string) Message {
	m := l.newMessage(now, event)
	m.Effects = effects
	for i, e := range entries {
		listed := e.messageFindings()
		if event == EventResolved && len(e.FiredFindings) > 0 {
			listed = e.FiredFindings
		} else if event == EventFired && i < maxDetailed {
			listed[0].Evidence, listed[0].Fix = e.withOtherSubjects().Evidence, e.Finding.Fix
		}
		m.Findings = append(m.Findings, listed...)
	}
	if event == EventFired {
		m.Text = l.firedText(m, entries)
	} else {
		m.Text = l.resolvedText(m, entries)
	}
	return m
}

// minimal returns the message without any text that a user may have chosen.
func (m Message) minimal() Message {
	all, ids := m.Findings, []string(nil)
	m.Findings = nil
	for _, f := range all {
		if !m.hasFinding(f.ID) {
			ids = append(ids, f.ID)
			m.Findings = append(m.Findings, Finding{ID: f.ID, Severity: f.Severity, Since: f.Since, Incident: f.Incident})
		}
	}
	m.Text = fmt.Sprintf("%s %s in %s. The webhook rejected the full message; run kctl events for the details.",
		clip(strings.Join(ids, ", "), maxText), m.Event, m.cluster())
	return m
}

// lookalikes replaces what some chat services interpret even in a code block: mentions, links,
// entities and the end of the block. Escaping would not work, because each service has its own
// rules. No replacement is special to a shell, so a name in a command stays one word.
var lookalikes = strings.NewReplacer(
	"@", "＠", "<", "‹", ">", "›", "&", "＆", "``", "ˋˋ", "://", ":∕∕", "](", "]（",
)

// sanitize turns a text into one line without any markup that a chat service would interpret. It is
// applied to whole texts, because a finding does not mark which of its words a user has chosen.
func sanitize(text string) string {
	return lookalikes.Replace(strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, text))
}

func clip(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit], "") + "…"
}

func clipFinding(f health.Finding) health.Finding {
	f.Subject, f.Evidence = clip(f.Subject, maxText), clip(f.Evidence, maxText)
	if len(f.Fix) > maxText { // a truncated command may do something else
		f.Fix = "run `kctl doctor` to see the fix"
	}
	return f
}
