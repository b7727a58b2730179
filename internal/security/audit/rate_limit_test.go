package audit

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

// The volume of denials in the audit log is bounded.
func TestFailedAuthenticationsCannotRotateOutOldEvents(t *testing.T) {
	var out bytes.Buffer
	record(t, func() io.Writer { return &out }, func(l *Logger) {
		for i := range 4000 {
			l.Log(Event{Kind: KindAuthentication, Principal: fmt.Sprint(i), Request: strings.Repeat("\x01", 2*maxField)})
			time.Sleep(time.Millisecond)
		}
		l.Log(Event{Kind: KindAccess, Resource: "another kind"})
		time.Sleep(time.Minute)
		l.Log(Event{Kind: KindAuthentication, Principal: "after the flood"})
	})
	if out.Len() > 5<<20 {
		t.Errorf("%d bytes in four seconds", out.Len())
	}
	for _, text := range []string{`"dropped"`, `..."`, "another kind", "after the flood"} {
		if !bytes.Contains(out.Bytes(), []byte(text)) {
			t.Errorf("no line has %s", text)
		}
	}
}

func TestOnePrincipalCannotRotateOutOldEvents(t *testing.T) {
	testkit.Slow(t)
	for _, c := range []eventClass{
		changes, {KindChange, true, true}, {KindChange, false, false}, {KindAuthentication, true, false}, {KindAccess, true, false},
	} {
		var out bytes.Buffer
		event := func(principal, request, resource string) Event {
			return Event{
				Kind: c.kind, Allowed: c.allowed, ValidateOnly: c.validateOnly, Principal: principal, Request: request, Resource: resource,
			}
		}
		record(t, func() io.Writer { return &out }, func(l *Logger) {
			for i := range 4000 { // 24 MiB
				e := event("User:flood", "AlterConfigs", fmt.Sprint(i))
				e.ClientID = strings.Repeat("<", maxField)
				l.Log(e)
				time.Sleep(time.Millisecond)
			}
			l.Log(event("User:flood", "DeleteTopics", "hidden"))
			l.Log(event("User:other", "AlterConfigs", "during the flood"))
			time.Sleep(time.Minute)
			l.Log(event("User:flood", "AlterConfigs", "after the flood"))
		})
		if most := c.budget().burst + 64<<10; out.Len() > most {
			t.Errorf("%+v: %d bytes in four seconds, more than %d", c, out.Len(), most)
		}
		gap := `"principal":"User:flood","dropped"`
		if c == changes {
			gap = `"principal":"User:flood","request":"DeleteTopics"`
		}
		for _, text := range []string{gap, "during the flood", "after the flood"} {
			if !bytes.Contains(out.Bytes(), []byte(text)) {
				t.Errorf("%+v: no line has %s", c, text)
			}
		}
	}
}

func TestFailuresFromOneAddressDoNotSuppressOthers(t *testing.T) {
	lines := recordLines(t, func(l *Logger) {
		for i := range 3000 {
			name := fmt.Sprint(i, strings.Repeat("x", maxField))
			l.Log(Event{Kind: KindAuthentication, Principal: name + name, Mechanism: name, Host: fmt.Sprintf("2001:db8::%x", i)})
			time.Sleep(time.Millisecond)
		}
		l.Log(Event{Kind: KindAuthentication, Principal: "User:ann", Host: "192.0.2.1"})
	})
	var ann, gap bool
	for _, l := range lines {
		ann, gap = ann || l.Principal == "User:ann", gap || l.Dropped > 0 && l.Host == "2001:db8::/64"
	}
	if !ann || !gap {
		t.Errorf("the other address is recorded: %v; the gap names the network: %v", ann, gap)
	}
}

func TestValidateOnlyRequestLogsOneLine(t *testing.T) {
	lines := recordLines(t, func(l *Logger) {
		for i := range 100 {
			l.Log(Event{Kind: KindChange, Allowed: true, Call: CallID{Conn: 1}, ValidateOnly: true, Resource: fmt.Sprint(i)})
			l.Log(Event{Kind: KindChange, Allowed: true, Call: CallID{Conn: 2}, Resource: "repeated"})
			l.Log(Event{Kind: KindChange, Allowed: true, Call: CallID{Conn: 3}, Resource: fmt.Sprint(i)})
		}
	})
	if len(lines) != 102 {
		t.Errorf("%d lines, want 1 for the trial, 1 for the repeated name and 100 for the changes", len(lines))
	}
}
