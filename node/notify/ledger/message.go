package ledger

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/ops/health"
)

// Event says why a message is sent.
type Event string

// The events.
const (
	Began     Event = "began"
	Ended     Event = "ended"
	Test      Event = "test"
	Heartbeat Event = "heartbeat"
)

const (
	// maxList bounds the findings' part of a text, in bytes. Chats cut or split a text at about
	// 4,000 characters, which would leave a part outside its code block.
	maxList = 3300
	// maxDetailed is how many findings of a message have their evidence and fix.
	maxDetailed = 20
)

// Message is the JSON that a receiver gets.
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
}

func (m Message) names(id string) bool {
	return slices.ContainsFunc(m.Findings, func(f Finding) bool { return f.ID == id })
}

func (m Message) overlaps(other Message) bool {
	return slices.ContainsFunc(other.Findings, func(f Finding) bool { return m.names(f.ID) })
}

func (l *Ledger) newMessage(now time.Time, event Event) Message {
	return Message{
		ID: l.newID(), Event: event, Cluster: l.o.Cluster, ClusterID: l.o.ClusterID,
		Time: now.UTC().Truncate(time.Second), Findings: []Finding{},
	}
}

func (m Message) heading() string {
	name := strings.ReplaceAll(clip(cmp.Or(m.Cluster, m.ClusterID), 100), "`", "'")
	return fmt.Sprintf("Karst cluster `%s`, %s UTC: ", inert(name), m.Time.Format(time.DateTime))
}

// TestMessage returns the message of `kctl notify test`.
func (l *Ledger) TestMessage(now time.Time) Message {
	m := l.newMessage(now, Test)
	m.Text = m.heading() + fmt.Sprintf("this is a test message from broker %d.", l.o.Broker)
	return m
}

// SignOfLife returns the message for the heartbeat's address.
func (l *Ledger) SignOfLife(now time.Time) Message {
	m := l.newMessage(now, Heartbeat)
	m.Text = m.heading() + fmt.Sprintf("broker %d is the controller, and has examined the cluster.", l.o.Broker)
	return m
}

// message tells the beginnings or the ends of findings.
func (l *Ledger) message(now time.Time, event Event, entries []*entry, effects []string) Message {
	m := l.newMessage(now, event)
	m.Effects = effects
	var found []health.Finding
	for i, e := range entries {
		f := e.Finding
		f.Severity, f.Cause = cmp.Or(e.Told, f.Severity), ""
		listed := Finding{
			ID: f.ID, Severity: f.Severity, Subject: f.Subject, Topic: f.Topic, Group: clip(f.Group, maxText),
			Mirror: f.Mirror, Since: e.Since.UTC().Truncate(time.Second),
		}
		if event == Began && i < maxDetailed {
			listed.Evidence, listed.Fix = f.Evidence, f.Fix
		}
		found, m.Findings = append(found, f), append(m.Findings, listed)
	}
	health.Sort(found)
	summary := humanize.Count(len(entries), "problem") + " " + string(event)
	m.Text = m.heading() + summary + "\n```\n" + list(health.Fold(found), event) + "```"
	if len(effects) > 0 {
		m.Text += "\nEffects: " + strings.Join(effects, ", ") + "."
	}
	if event == Began && slices.ContainsFunc(entries, func(e *entry) bool { return e.Tellings >= keepsReturning }) {
		m.Text += "\nThis keeps returning, so its end is told only after " +
			humanize.Duration(holdsEnd*l.o.After) + " without it."
	}
	if open := l.state.Book.countTold() - len(entries); event == Ended && open > 0 {
		m.Text += "\nStill open: " + humanize.Count(open, "problem") + "."
	}
	return m
}

func (b *book) countTold() (n int) {
	for _, e := range b.Entries {
		if e.Told != "" {
			n++
		}
	}
	return n
}

// list writes findings within maxList. All get their first line before any gets its details.
func list(folded []health.Folded, event Event) string {
	var lines []string
	room, more := maxList, ""
	for i, f := range folded {
		line := fmt.Sprintf("%s %s: %s\n", f.Severity, f.ID, clip(inert(f.Subject), 300))
		if len(line) > room {
			more = fmt.Sprintf("and %d more, which kctl events lists\n", len(folded)-i)
			break
		}
		lines, room = append(lines, line), room-len(line)
	}
	for i, f := range folded[:len(lines)] {
		for _, detail := range [][2]string{{"  ", clip(inert(f.Evidence), maxText)}, {"  fix: ", inert(f.Fix)}} {
			if line := detail[0] + detail[1] + "\n"; event == Began && detail[1] != "" && len(line) <= room {
				lines[i], room = lines[i]+line, room-len(line)
			}
		}
	}
	return strings.Join(lines, "") + more
}

// bare returns the message without any text that a user may have chosen.
func (m Message) bare() Message {
	all, ids := m.Findings, []string(nil)
	m.Findings = nil
	for _, f := range all {
		if !m.names(f.ID) {
			ids, m.Findings = append(ids, f.ID), append(m.Findings, Finding{ID: f.ID, Severity: f.Severity, Since: f.Since})
		}
	}
	m.Text = fmt.Sprintf("%s%s %s. The receiver has refused the details; kctl events has them.",
		m.heading(), strings.Join(ids, ", "), m.Event)
	return m
}

// lookalikes replaces what some chats obey even in a code block: mentions, links, entities and the
// block's end. Escapes would not do, because each chat has its own. No replacement means anything
// to a shell, so a name in a command stays one word.
var lookalikes = strings.NewReplacer(
	"@", "＠", "<", "‹", ">", "›", "&", "＆", "``", "ˋˋ", "://", ":∕∕", "](", "]（",
)

// inert makes one line of a text, in which a chat finds nothing to act on. It is applied to whole
// texts, since a finding does not say which of its words a user has chosen.
func inert(text string) string {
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
	if len(f.Fix) > maxText { // half a command may do something else
		f.Fix = "`kctl doctor` says what to do"
	}
	return f
}
