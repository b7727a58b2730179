package alertstate

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
)

// A message is often read on a phone, whose notification shows only the first line. People paste
// its first command without much thought, so that command is always read-only, whatever the fix is.

// item is one finding in a message's text, or a group of similar ones.
type item struct {
	title           string
	evidence, fix   string // left out if there is no room
	inspect, accept string // commands
}

func (l *Tracker) firedText(m Message, entries []*entry) string {
	var found []health.Finding
	others := map[string][]string{}
	for _, e := range entries {
		f := e.withOtherSubjects()
		f.Severity, f.Cause = cmp.Or(e.FiredSeverity, f.Severity), ""
		found, others[f.IncidentKey()] = append(found, f), e.Others
	}
	health.SortFindings(found)
	var items []item
	for _, f := range health.MergeFindings(found) {
		it := item{
			title:    line(string(f.Severity)+" ", f.ID+": "+f.Subject, maxLine),
			evidence: line("  ", f.Evidence, maxEvidence),
			inspect:  line("  details: ", "`kctl doctor --only "+f.ID+"`", maxLine),
			fix:      line("  fix: ", f.Fix, maxMessage),
		}
		if f.Severity == health.Warning && f.Kind != overflowKind {
			it.accept = acceptLine(f, others)
		}
		items = append(items, it)
	}
	var foot string
	if len(m.Effects) > 0 {
		foot += "\nEffects: " + clip(strings.Join(m.Effects, ", "), maxLine) + "."
	}
	if slices.ContainsFunc(entries, func(e *entry) bool { return e.FireCount >= flapThreshold }) {
		foot += "\nThis alert is flapping, so it resolves only after the problem has been absent for " +
			humanize.Duration(resolveHoldFactor*l.o.Delay) + "."
	}
	first, mark := found[0], "🟠 Warning"
	if worst, _ := health.MostSevere(found); worst.Severity == health.Critical {
		first, mark = worst, "🔴 Critical"
	}
	return layOut(m.firstLine(mark, first, len(found)), items, foot)
}

// acceptLine returns the line with the command that silences a finding. It uses a placeholder if
// the subjects are too long, because a truncated command does something else.
func acceptLine(f health.MergedFinding, others map[string][]string) string {
	var subjects []string
	for _, one := range f.All {
		subjects = append(append(subjects, one.SubjectWithKind()), others[one.IncidentKey()]...)
	}
	command := health.AcceptFindingsCommand(f.ID, subjects)
	if len(sanitize(command)) > maxLine {
		command = health.AcceptFindingsCommand(f.ID, []string{"SUBJECT"})
	}
	return line("  to silence: ", command, maxLine)
}

func (l *Tracker) resolvedText(m Message, entries []*entry) string {
	var found []health.Finding
	for _, e := range entries {
		lead, since := e.messageFindings()[0], e.Since
		for i, f := range e.FiredFindings {
			if i == 0 || f.ID != lead.ID { // the lead finding of the last firing message with a new id
				lead = f
			}
			since = slices.MinFunc([]time.Time{since, f.Since}, time.Time.Compare)
		}
		found = append(found, health.Finding{
			ID: lead.ID, Severity: lead.Severity, Subject: lead.Subject, Topic: lead.Topic, Kind: e.Finding.Kind,
			For: max(0, m.Time.Sub(since)-e.AbsentFor).Round(time.Second),
		})
	}
	health.SortFindings(found)
	var items []item
	for _, f := range health.MergeFindings(found) {
		text := f.ID + ": " + f.Subject
		if f.Kind != "" {
			text += " (" + f.Kind + ")"
		}
		items = append(items, item{title: line("resolved after "+humanize.Duration(f.For)+": ", text, maxLine)})
	}
	return layOut(m.firstLine("✅ Resolved", found[0], len(found)), items, l.state.Table.stillFiring(entries))
}

// stillFiring names a few of the alerts that have fired and are not among those that resolve.
func (b *alertTable) stillFiring(ended []*entry) string {
	const most = 3
	var open []string
	for _, e := range b.Entries {
		if e.FiredSeverity != "" && !slices.Contains(ended, e) {
			open = append(open, e.Finding.ID+" "+quoted(e.Finding.Subject))
		}
	}
	if len(open) == 0 {
		return ""
	}
	return "\nStill firing: " + strings.Join(open[:min(len(open), most)], ", ") + andMore(len(open)-most) + "."
}

func (m Message) firstLine(mark string, f health.Finding, all int) string {
	subject := quoted(f.Subject)
	if f.Kind != "" { // a topic can have several kinds of errors, which resolve separately
		subject += " (" + quoted(f.Kind) + ")"
	}
	return fmt.Sprintf("%s: %s %s%s, in %s at %s UTC", mark, f.ID, subject, andMore(all-1), m.cluster(),
		m.Time.Format("2006-01-02 15:04"))
}

func andMore(n int) string {
	if n <= 0 {
		return ""
	}
	return fmt.Sprintf(" and %d more", n)
}

func line(label, text string, limit int) string {
	if text == "" {
		return ""
	}
	return label + clip(sanitize(text), limit) + "\n"
}

// layOut writes a text within maxMessage. The first item gets its commands and its evidence, then
// the others get their titles, and the remaining details fill the rest.
func layOut(head string, items []item, foot string) string {
	const frame, overflow = "%s\n```\n%s```%s", "and more; see kctl events\n"
	room := maxMessage - len(head+foot+frame+overflow)
	fits := func(text string) bool {
		if len(text) > room {
			return false
		}
		room -= len(text)
		return true
	}
	details := func(it item) string { return it.evidence + it.inspect + it.accept }
	room -= len(items[0].title + details(items[0])) // the bounds of the parts leave room for it
	shown := 1
	for shown < len(items) && fits(items[shown].title) {
		shown++
	}
	var block strings.Builder
	for i, it := range items[:shown] {
		if i > 0 && !fits(details(it)) {
			it = item{title: it.title}
		} else if !fits(it.fix) {
			it.fix = ""
		}
		block.WriteString(it.title + it.evidence + it.inspect + it.fix + it.accept)
	}
	if shown < len(items) {
		block.WriteString(overflow)
	}
	return fmt.Sprintf(frame, head, block.String(), foot)
}
