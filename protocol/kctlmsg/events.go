package kctlmsg

import (
	"cmp"
	"slices"
	"time"

	"github.com/karstlog/karst/protocol"
)

// ListEvents reads a page of the cluster's history, which the broker merges from all brokers.
var ListEvents = Method[EventQuery, EventPage]{10090}

// EventKind is the type of an event.
type EventKind string

// The kinds of events.
const (
	EventKindFindingBegan EventKind = "began"  // a finding has begun
	EventKindFindingEnded EventKind = "ended"  // a finding has ended
	EventKindUserChange   EventKind = "change" // a user has changed something
	EventKindBroker       EventKind = "broker" // a broker has started or stopped, or has let offsets expire
)

// Event is an entry of the history. Brokers also store it in this form.
type Event struct {
	// Events with the same ID and Kind are one event that several brokers have recorded. The
	// beginning and the end of a finding have the same ID. If a finding gets worse, it gets a
	// further beginning with the same ID and another Name or Severity.
	ID     string    `json:"id"`
	Kind   EventKind `json:"kind"`
	Time   time.Time `json:"time"`
	Broker int32     `json:"broker"` // the broker that recorded it

	// Name is the id of a finding, or a similar id for another event, such as topic-deleted or
	// broker-started.
	Name     string `json:"name"`
	Subject  string `json:"subject"`
	Text     string `json:"text"`
	Severity string `json:"severity,omitempty"`
	Topic    string `json:"topic,omitempty"`
	Group    string `json:"group,omitempty"`
	Mirror   string `json:"mirror,omitempty"`
	Setting  bool   `json:"setting,omitempty"` // the text shows settings
	// Names lists the other resources that the texts mention. It determines who may read them, and
	// is never sent to a user.
	Names []EventResource `json:"names,omitempty"`

	// These fields are set for findings.
	Fix      string    `json:"fix,omitempty"`
	Cause    string    `json:"cause,omitempty"`
	Weakness bool      `json:"weakness,omitempty"`
	Since    time.Time `json:"since,omitzero"` // of an end: when the finding began

	// These fields are set for changes.
	User     string `json:"user,omitempty"`
	Address  string `json:"address,omitempty"`
	ClientID string `json:"client_id,omitempty"`
	// Unconfirmed indicates that the request timed out, so the change may or may not have been
	// made.
	Unconfirmed bool `json:"outcome_unknown,omitempty"`
}

// NewChangeEvent returns e as the event of a change by the given user. Its text must be a sentence,
// with any details after the first colon: a user without the permissions for Setting or Names sees
// only the sentence.
func NewChangeEvent(who *protocol.Identity, clientID string, e Event) Event {
	e.Kind, e.User, e.ClientID = EventKindUserChange, who.Principal, clientID
	if who.Host.IsValid() {
		e.Address = who.Host.String()
	}
	if e.Unconfirmed {
		e.Text = "after a timeout, it is unknown whether " + e.Text
	}
	return e
}

// EventResource is a resource that an event names. Type is its number in Kafka's ACLs.
type EventResource struct {
	Type     int8   `json:"type"`
	Name     string `json:"name"`
	Settings bool   `json:"settings,omitempty"` // the event shows its settings
}

// IsFinding reports whether the event is the beginning or the end of a finding.
func (e *Event) IsFinding() bool {
	return e.Kind == EventKindFindingBegan || e.Kind == EventKindFindingEnded
}

// EventCursor is a position in the history.
type EventCursor struct {
	Time time.Time `json:"time"`
	ID   string    `json:"id"`
	Kind EventKind `json:"kind"`
}

// Cursor returns the event's position in the history.
func (e *Event) Cursor() EventCursor { return EventCursor{e.Time, e.ID, e.Kind} }

// Compare orders positions, the older first.
func (p EventCursor) Compare(o EventCursor) int {
	if c := p.Time.Compare(o.Time); c != 0 {
		return c
	}
	return cmp.Or(cmp.Compare(p.Kind, o.Kind), cmp.Compare(p.ID, o.ID))
}

// EventQuery asks for the newest events in a span of the history.
type EventQuery struct {
	Since  time.Time    `json:"since,omitzero"`
	Before *EventCursor `json:"before,omitempty"` // EventPage.Next of the last page; nil: the first page
}

// EventPage is a part of the history.
type EventPage struct {
	Events []Event      `json:"events"` // the newest first
	Gaps   []EventGap   `json:"gaps,omitempty"`
	Next   *EventCursor `json:"next,omitempty"` // set if there are older events, even on an empty page
	Failure
}

// EventGap describes how one broker's part of the history is incomplete.
type EventGap struct {
	Broker int32          `json:"broker"`
	Reason EventGapReason `json:"reason"`
	Until  time.Time      `json:"until,omitzero"` // if set, only events up to this time are concerned
}

// EventGapReason is the reason why events may be missing.
type EventGapReason string

// The reasons of gaps.
const (
	EventGapUnreachable    EventGapReason = "unreachable"
	EventGapUnreadable     EventGapReason = "unreadable"
	EventGapBeginsLater    EventGapReason = "begins-later" // the file is younger, or older events have expired
	EventGapSizeLimit      EventGapReason = "size-limit"
	EventGapCorrupt        EventGapReason = "damaged"
	EventGapNoHealthChecks EventGapReason = "no-findings" // it runs no health checks
	EventGapClockSkew      EventGapReason = "clock"       // its clock differs, so its events may lie outside the span
)

// CoversAllEvents reports whether the gap is the broker's entire part of the history.
func (r EventGapReason) CoversAllEvents() bool {
	return r == EventGapUnreachable || r == EventGapUnreadable
}

// MergeEvents joins pages, or the parts of several brokers. Of an event that was recorded more
// than once, it keeps the earliest record. It sets no Next.
func MergeEvents(parts ...EventPage) (all EventPage) {
	for _, p := range parts {
		all.Events, all.Gaps = append(all.Events, p.Events...), append(all.Gaps, p.Gaps...)
	}
	slices.SortStableFunc(all.Events, func(a, b Event) int { return a.Cursor().Compare(b.Cursor()) })
	seen := map[[4]string]bool{}
	all.Events = slices.DeleteFunc(all.Events, func(e Event) bool {
		key := [4]string{e.ID, string(e.Kind)}
		if e.Kind == EventKindFindingBegan {
			key[2], key[3] = e.Name, e.Severity
		}
		repeated := seen[key]
		seen[key] = true
		return repeated
	})
	slices.Reverse(all.Events)
	slices.SortFunc(all.Gaps, func(a, b EventGap) int {
		return cmp.Or(cmp.Compare(a.Broker, b.Broker), cmp.Compare(a.Reason, b.Reason), b.Until.Compare(a.Until))
	})
	all.Gaps = slices.CompactFunc(all.Gaps, func(a, b EventGap) bool {
		return a.Broker == b.Broker && a.Reason == b.Reason
	})
	return all
}
