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

// Redaction depends on the punctuation of a text and on how the text spells a name. These tests fail
// if a change of wording exposes something, either in new findings or in stored events.

func describesAllButSecrets(op acl.Operation, _ acl.ResourceType, name string) acl.Decision {
	return acl.Decision{Allowed: op == acl.Describe && !strings.Contains(name, "secret"), Reason: acl.ReasonMatchingACL}
}

func TestWithoutUsersHidesTheClientsOfNewFindings(t *testing.T) {
	for _, r := range []kctlmsg.ErrorStreak{
		{Request: "Produce", Error: "KAFKA_STORAGE_ERROR", Topic: "t", ByCluster: true, Current: true},
		{Request: "Produce", Error: "TOPIC_AUTHORIZATION_FAILED", Topic: "t", AgoMs: 4000},
		{Request: "JoinGroup", Error: "GROUP_AUTHORIZATION_FAILED", Group: "g", Current: true},
		{Request: "DescribeUserScramCredentials", Error: "RESOURCE_NOT_FOUND", Name: "secret"},
		{Error: "LOGIN_FAILED", BeforeLogin: true},
	} {
		r.Reason = "the secret reason (a secret detail)"
		s := healthySnapshot()
		withClientErrors(r)(s)
		onBroker2(func(n *kctlmsg.Node) { n.Accepted = []string{} })(s)
		found := s.clientErrorFindings(findingForStreak(r).ID)
		if len(found) != 1 {
			t.Fatalf("%s: got findings %+v", r.Error, found)
		}
		f := RedactClientDetails(found[0])
		shown := fmt.Sprint(f.Subject, f.Kind, f.Evidence, f.Fix)
		for _, hidden := range []string{"secret", "alice", "shop", "192.0.2.1"} {
			if !strings.Contains(found[0].Evidence, hidden) || strings.Contains(shown, hidden) {
				t.Errorf("%q must be only in the first of %q and %q", hidden, found[0].Evidence, shown)
			}
		}
		if !strings.Contains(f.Evidence, r.Error) || !strings.Contains(f.Evidence, "250") {
			t.Errorf("the error or the count is missing from %q", f.Evidence)
		}
	}
}

// The texts are those that release bd831148 stored. Do not reword them.
func TestWithoutUsersHidesTheClientsOfStoredFindings(t *testing.T) {
	const clients = ` (secret), most recently from client "secret" as "User:secret" at 192.0.2.1`
	for _, c := range []struct{ id, subject, kept, rest string }{
		{"requests-failing", "t", "broker 2 refused 250 Produce requests in 1m with KAFKA_STORAGE_ERROR", ""},
		{
			"clients-refused", "group g",
			"brokers 1 and 2 refused 9 JoinGroup requests in 1m with GROUP_AUTHORIZATION_FAILED, the last 4s ago",
			"; broker 1 refused 1 Heartbeat request in 1m with GROUP_AUTHORIZATION_FAILED" + clients + " (and 2 more)",
		},
		{
			"connections-refused", "new connections of User:secret",
			"broker 2 refused 250 connections in 1m with LOGIN_FAILED", ", for secret",
		},
	} {
		f := RedactClientDetails(Finding{
			ID: c.id, Subject: c.subject, Evidence: c.kept + clients + c.rest,
			Fix: "stop the client, or grant the permission if the user should have it: " +
				"`kctl acl create --allow User:secret --op read --group g`",
		})
		if f.Evidence != c.kept || strings.Contains(fmt.Sprint(f), "secret") {
			t.Errorf("%s: got %+v", c.id, f)
		}
	}
}

// The texts are those that release bd831148 stored. Do not reword them.
func TestRedactEventsHidesDetailsOfStoredChanges(t *testing.T) {
	names := []kctlmsg.EventResource{{Type: int8(acl.Topic), Name: "secret"}}
	for _, c := range []struct {
		kept, details string
		kctlmsg.Event
	}{
		{"mirror m got new settings", "topics.include=secret", kctlmsg.Event{Mirror: "m", Setting: true}},
		{"mirror m was created", "bootstrap.servers=secret:9092", kctlmsg.Event{Mirror: "m", Setting: true}},
		{"mirror m was failed over", "t, secret", kctlmsg.Event{Mirror: "m", Names: names}},
		{"topic t was created", "retention.ms=secret", kctlmsg.Event{Topic: "t", Setting: true}},
	} {
		c.Kind, c.Text = kctlmsg.EventKindUserChange, c.kept+": "+c.details
		got := RedactEvents([]kctlmsg.Event{c.Event}, describesAllButSecrets)
		if len(got) != 1 || got[0].Text != c.kept || strings.Contains(fmt.Sprint(got), "secret") {
			t.Errorf("%s: got %+v", c.Text, got)
		}
	}
}

func TestRedactHidesTopicsAndTxnIDsInGroupFindings(t *testing.T) {
	heldBy := func(txn string) kctlmsg.GroupProgress {
		return progressOf(with(lagging(0, 0), func(t *topic) {
			t.Held = kctlmsg.LongestStalledPartition{Partitions: 1, SinceMs: ago(time.Hour), Txn: txn}
			t.Throttled = 1 // so that there is a finding even without a stall
		}))
	}
	discarding := progressOf(topic{}, topic{})
	discarding.Topics[0].Topic = "secret"
	for i := range discarding.Topics {
		discarding.Topics[i].Queue.Dropped = map[int32]kctlmsg.DiscardStreak{0: {Records: 1}}
	}
	groups := []kctlmsg.GroupProgress{heldBy("secret"), heldBy("a \"secret\"\n" + strings.Repeat("x", 200)), discarding}
	for _, fault := range []kctlmsg.DeadLetterFault{
		kctlmsg.DLQInvalidName, kctlmsg.DLQMissingPrefix, kctlmsg.DLQNotFound, kctlmsg.DLQDisabled,
		kctlmsg.DLQLoop, kctlmsg.DLQCompacted, kctlmsg.DLQMaxBytesTooSmall,
	} {
		p := progressOf(topic{})
		p.Letters = kctlmsg.DeadLetterTopic{Name: "secret", Fault: fault}
		groups = append(groups, p)
	}
	for i, p := range groups {
		s := healthySnapshot()
		s.Groups = []kctlmsg.GroupProgress{p}
		found := RunChecks(s, Checks())
		if !slices.ContainsFunc(found, func(f Finding) bool { return strings.Contains(f.Evidence+f.Fix, "secret") }) {
			t.Errorf("case %d: no finding has the name: %+v", i, found)
		}
		for _, f := range found {
			events := RedactEvents([]kctlmsg.Event{f.ToEvent(kctlmsg.Event{Kind: kctlmsg.EventKindFindingBegan})}, describesAllButSecrets)
			if got, _ := RedactFinding(f, describesAllButSecrets); strings.Contains(fmt.Sprint(got, events), "secret") {
				t.Errorf("case %d: got %+v and %+v", i, got, events)
			}
		}
	}
}
