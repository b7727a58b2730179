package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ToEvent returns e with the fields that describe a finding set from f.
func (f Finding) ToEvent(e kctlmsg.Event) kctlmsg.Event {
	e.Name, e.Severity, e.Subject, e.Text, e.Fix = f.ID, string(f.Severity), f.Subject, f.Evidence, f.Fix
	e.Topic, e.Group, e.Mirror, e.Cause = f.Topic, f.Group, f.Mirror, f.Cause
	e.Setting, e.Weakness, e.Names = f.Setting, f.Weakness, nil
	for _, r := range f.Names {
		e.Names = append(e.Names, kctlmsg.EventResource{Type: int8(r.Type), Name: r.Name, Settings: r.Settings})
	}
	return e
}

func findingFromEvent(e kctlmsg.Event) Finding {
	f := Finding{
		ID: e.Name, Severity: Severity(e.Severity), Subject: e.Subject, Evidence: e.Text, Fix: e.Fix, Topic: e.Topic,
		Group: e.Group, Mirror: e.Mirror, Cause: e.Cause, Setting: e.Setting, Weakness: e.Weakness,
	}
	for _, n := range e.Names {
		f.Names = append(f.Names, Resource{acl.ResourceType(n.Type), n.Name, n.Settings})
	}
	return f
}

// RedactEvents is like RedactFinding, for the event history. It hides the kinds of events that only
// a later release knows, because it cannot determine which resources they name.
func RedactEvents(events []kctlmsg.Event, viewer AuthorizeFunc) (visible []kctlmsg.Event) {
	for _, e := range events {
		f, shown := findingFromEvent(e), false
		switch e.Kind {
		case kctlmsg.EventKindFindingBegan, kctlmsg.EventKindFindingEnded:
			f, shown = RedactFinding(f, viewer)
		case kctlmsg.EventKindUserChange, kctlmsg.EventKindBroker:
			f, shown = redactChange(f, viewer)
		}
		if shown {
			f.Names = nil
			visible = append(visible, f.ToEvent(e))
		}
	}
	return visible
}

// redactChange hides a change to a resource that the viewer may not describe. If the viewer may not
// see the resource's settings, it hides only the details. Users, ACLs and quotas count as settings
// of the cluster.
func redactChange(f Finding, viewer AuthorizeFunc) (_ Finding, shown bool) {
	about := []Resource{clusterResource(f.Setting && f.Topic+f.Group+f.Mirror == "")}
	if f.Topic != "" {
		about = append(about, Resource{Type: acl.Topic, Name: f.Topic})
	}
	if f.Group != "" {
		about = append(about, Resource{Type: acl.Group, Name: f.Group})
	}
	owner := about[len(about)-1]
	owner.Settings = f.Setting
	if viewer.cannotDescribe(owner) || slices.ContainsFunc(f.Names, viewer.cannotDescribe) {
		f.Evidence, _, _ = strings.Cut(f.Evidence, ": ")
	}
	return f, !slices.ContainsFunc(about, viewer.cannotDescribe)
}

// EventText describes an event in one line.
func EventText(e kctlmsg.Event) string {
	switch {
	case e.Kind == kctlmsg.EventKindFindingBegan:
		return fmt.Sprintf("%s began (%s): %s", e.Name, e.Subject, e.Text)
	case e.Kind != kctlmsg.EventKindFindingEnded:
		return e.Text
	case e.Since.IsZero() || e.Time.Before(e.Since):
		return fmt.Sprintf("%s ended (%s)", e.Name, e.Subject)
	}
	return fmt.Sprintf("%s ended after %s (%s)", e.Name, humanize.Duration(e.Time.Sub(e.Since)), e.Subject)
}

// RequestedBy describes the user, address and client that requested a change. It returns "" for
// other events.
func RequestedBy(e kctlmsg.Event) string {
	who := strings.TrimPrefix(e.User, "User:")
	if e.Address != "" {
		who += " at " + e.Address
	}
	if e.ClientID != "" {
		who += " with " + e.ClientID
	}
	return who
}

// EventGroup is one row of the event history as it is displayed: an event, or several similar
// events merged into one, together with their effects.
type EventGroup struct {
	kctlmsg.Event
	Effects []kctlmsg.Event
}

// eventGroupSpan is how close in time findings must begin, or end, to be shown as one EventGroup.
const eventGroupSpan = 2 * time.Minute

// MergeEvents merges similar findings that began or ended together, as MergeFindings does, and
// groups effects under their causes. Both the argument and the result are ordered newest first.
func MergeEvents(events []kctlmsg.Event) []EventGroup {
	all := mergeSimilarEvents(events)
	placed := make([]bool, len(all))
	for i := range all {
		if cause := causeOf(all, i); cause != nil {
			cause.Effects, placed[i] = append(cause.Effects, all[i].Event), true
		}
	}
	var out []EventGroup
	for i, in := range all {
		if !placed[i] {
			out = append(out, in)
		}
	}
	return out
}

func mergeSimilarEvents(events []kctlmsg.Event) (out []EventGroup) {
	var bursts [][]kctlmsg.Event
	latest := map[string]int{} // for each merge key, its index in bursts
	for _, e := range slices.Backward(events) {
		if !e.IsFinding() || isOutage(e.Name) {
			out = append(out, EventGroup{Event: e})
			continue
		}
		mergeKey := string(e.Kind) + findingFromEvent(e).mergeKey()
		if i, ok := latest[mergeKey]; !ok || e.Time.Sub(bursts[i][0].Time) > eventGroupSpan {
			latest[mergeKey], bursts = len(bursts), append(bursts, nil)
		}
		bursts[latest[mergeKey]] = append(bursts[latest[mergeKey]], e)
	}
	for _, burst := range bursts {
		if len(burst) > maxNamedSubjects {
			burst = []kctlmsg.Event{mergeBurst(burst)}
		}
		for _, e := range burst {
			out = append(out, EventGroup{Event: e})
		}
	}
	slices.SortFunc(out, func(a, b EventGroup) int { return b.Cursor().Compare(a.Cursor()) })
	return out
}

// mergeBurst merges similar events into one, which spans from the earliest beginning to the latest
// end.
func mergeBurst(burst []kctlmsg.Event) kctlmsg.Event {
	var all []Finding
	joined := burst[0]
	for _, e := range burst {
		all = append(all, findingFromEvent(e))
		if e.Kind == kctlmsg.EventKindFindingEnded {
			joined.Time = e.Time
		}
		if e.Since.Before(joined.Since) {
			joined.Since = e.Since
		}
	}
	slices.SortFunc(all, func(a, b Finding) int { return strings.Compare(a.Subject, b.Subject) })
	return mergeSimilar(all).ToEvent(joined)
}

func isOutage(id string) bool {
	return id == brokerDownID || id == "broker-impaired" || id == "link-impaired" || id == "certificate-refused"
}

// causeOf returns the event group, nearest in time, that the finding at index i names as its cause,
// or nil.
func causeOf(all []EventGroup, i int) (cause *EventGroup) {
	effect, nearest := &all[i].Event, eventGroupSpan
	if !findingFromEvent(*effect).IsListedUnderCause() {
		return nil
	}
	for _, step := range []int{1, -1} {
		for j := i + step; j >= 0 && j < len(all) && all[j].Time.Sub(effect.Time).Abs() < nearest; j += step {
			if c := &all[j]; c.Kind == effect.Kind && c.Cause == "" && isNamedBy(effect.Cause, c.Event) {
				cause, nearest = c, c.Time.Sub(effect.Time).Abs()
			}
		}
	}
	return cause
}

var brokerNumber = lazyregexp.New(`\d+`)

// isNamedBy reports whether a Finding.Cause names the finding of an event.
func isNamedBy(cause string, e kctlmsg.Event) bool {
	switch {
	case strings.Contains(cause, e.Name):
		return true
	case e.Name == "link-impaired":
		return strings.Contains(cause, causeText([]int32{networkCauseID}))
	case e.Name == "certificate-refused":
		return strings.Contains(cause, causeText([]int32{certificateCauseID}))
	}
	return isOutage(e.Name) && strings.HasPrefix(cause, "broker") &&
		slices.Contains(brokerNumber().FindAllString(cause, -1), brokerNumber().FindString(e.Subject))
}

// HistoryGapNote describes a gap in the event history for display.
type HistoryGapNote struct {
	Reason kctlmsg.EventGapReason
	Text   string
	// Expected indicates that the gap is not a failure. For example, every history begins at some
	// time.
	Expected bool
}

// HistoryGapNotes describes the gaps in the event history. Brokers with the same gap share one
// note.
func HistoryGapNotes(gaps []kctlmsg.EventGap) (notes []HistoryGapNote) {
	for len(gaps) > 0 {
		first, until := gaps[0], gaps[0].Until
		var ids []int32
		gaps = slices.DeleteFunc(slices.Clone(gaps), func(g kctlmsg.EventGap) bool {
			if g.Reason != first.Reason || g.Until.Sub(first.Until).Abs() > time.Minute {
				return false
			}
			ids = append(ids, g.Broker)
			if g.Until.After(until) {
				until = g.Until
			}
			return true
		})
		notes = append(notes, historyGapNote(first.Reason, FormatBrokerIDs(ids), until.UTC().Format(time.RFC3339)))
	}
	return notes
}

func historyGapNote(reason kctlmsg.EventGapReason, brokers, until string) HistoryGapNote {
	n := HistoryGapNote{Reason: reason, Text: "the event history of " + brokers}
	switch reason {
	case kctlmsg.EventGapUnreachable:
		n.Text += " is unavailable: no response"
	case kctlmsg.EventGapUnreadable:
		n.Text += " is unavailable: the history file cannot be read"
	case kctlmsg.EventGapBeginsLater:
		n.Text, n.Expected = n.Text+" begins at "+until, true
	case kctlmsg.EventGapNoHealthChecks:
		n.Text, n.Expected = n.Text+" contains no findings, because karst.findings.interval.ms is not set", true
	case kctlmsg.EventGapSizeLimit:
		n.Text += " reached its size limit, so some events before " + until + " are missing; the most frequent " +
			"kinds of events are dropped first"
	case kctlmsg.EventGapCorrupt:
		n.Text += " was corrupt, so events from before " + until + " were lost"
	case kctlmsg.EventGapClockSkew:
		n.Text += " may have misleading timestamps, because of a clock skew of more than a minute relative to the " +
			"broker that served this request"
	default:
		n.Text += " is incomplete; the reported reason is: " + string(reason)
	}
	return n
}
