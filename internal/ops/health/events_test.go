package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestMergeEventsGroupsEffectsUnderTheirCause(t *testing.T) {
	var events []kctlmsg.Event
	add := func(second int64, kind kctlmsg.EventKind, f Finding) {
		e := kctlmsg.Event{ID: fmt.Sprint(len(events)), Kind: kind, Time: time.Unix(second, 0)}
		events = slices.Insert(events, 0, f.ToEvent(e))
	}
	late := func(topic string) Finding {
		return Finding{ID: "under-replicated", Subject: topic, Topic: topic, Cause: "broker 12"}
	}
	add(0, kctlmsg.EventKindFindingBegan, Finding{ID: brokerDownID, Subject: "broker 12"})
	add(1, kctlmsg.EventKindFindingBegan, Finding{ID: brokerDownID, Subject: "broker 1"})
	add(2, kctlmsg.EventKindFindingBegan, Finding{ID: "disk-full", Subject: "broker 12"})
	for topic := range strings.FieldsSeq("a b c d e") {
		add(3, kctlmsg.EventKindFindingBegan, late(topic))
	}
	add(9, kctlmsg.EventKindFindingEnded, late("a"))
	add(900, kctlmsg.EventKindFindingBegan, late("f"))
	var got []string
	for _, in := range slices.Backward(MergeEvents(events)) {
		got = append(got, in.Subject)
		for _, e := range in.Effects {
			got = append(got, "- "+e.Subject)
		}
	}
	want := []string{"broker 12", "- 5 topics: a, b, c and 2 more", "broker 1", "broker 12", "a", "f"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRedactEventsHidesUnauthorizedResources(t *testing.T) {
	viewer := func(op acl.Operation, _ acl.ResourceType, name string) acl.Decision {
		return acl.Decision{Allowed: op == acl.Describe && name != "secret"}
	}
	const change, began = kctlmsg.EventKindUserChange, kctlmsg.EventKindFindingBegan
	names := []kctlmsg.EventResource{{Type: int8(acl.Topic), Name: "secret"}}
	for i, c := range []struct {
		shown bool
		kctlmsg.Event
	}{
		{false, kctlmsg.Event{Kind: change, Topic: "secret"}},
		{false, kctlmsg.Event{Kind: change, Topic: "t", Group: "secret"}},
		{false, kctlmsg.Event{Kind: change, Topic: "secret", Group: "g"}},
		{false, kctlmsg.Event{Kind: change, Setting: true}},
		{false, kctlmsg.Event{Kind: "of a later release"}},
		{true, kctlmsg.Event{Kind: change, Topic: "t", Setting: true}},
		{true, kctlmsg.Event{Kind: change, Mirror: "m", Setting: true}},
		{true, kctlmsg.Event{Kind: change, Mirror: "m", Names: names}},
		{true, kctlmsg.Event{Kind: began, Name: leaderlessID, Subject: "secret", Topic: "secret", Fix: "secret"}},
		{true, kctlmsg.Event{Kind: began, Name: brokerDownID, Subject: "broker 1", Names: names}},
	} {
		c.Text = "it has changed: secret"
		got := RedactEvents([]kctlmsg.Event{c.Event}, viewer)
		if len(got) == 1 != c.shown || strings.Contains(fmt.Sprint(got), "secret") {
			t.Errorf("case %d: %+v", i, got)
		}
	}
}
