package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func withClientErrors(all ...kctlmsg.ErrorStreak) fault {
	return onBroker2(func(n *kctlmsg.Node) {
		n.Refusals = &kctlmsg.ClientErrors{}
		for _, r := range all {
			r.Count, r.ForMs, r.Reason = 250, 60_000, cmp.Or(r.Reason, "why")
			r.Clients = []kctlmsg.Client{{ClientID: "shop", User: "User:alice", Host: "192.0.2.1"}}
			n.Refusals.Lasting = append(n.Refusals.Lasting, r)
		}
	})
}

func failedWrites(name string) kctlmsg.ErrorStreak {
	return kctlmsg.ErrorStreak{Request: "Produce", Error: name, Topic: "t", ByCluster: true, Current: true}
}

var clientErrorFaults = []faultCase{
	{
		id: "requests-failing", cause: withClientErrors(failedWrites("ERROR_999")), unhealthy: true,
		text: `ERROR_999 (why), most recently from client "shop" as "User:alice" at 192.0.2.1`,
	},
	{
		id: "requests-failing", text: ", the last one 4s ago, with",
		cause: withClientErrors(kctlmsg.ErrorStreak{Request: "Fetch", Error: "ERROR_999", ByCluster: true, AgoMs: 4000}),
	},
	{
		id: "clients-refused", text: "`kctl config set topic __consumer_offsets max.message.bytes=BYTES`",
		cause: withClientErrors(kctlmsg.ErrorStreak{
			Request: "SyncGroup", Error: "MESSAGE_TOO_LARGE", Group: "g", Current: true,
			Cause: kctlmsg.CauseBatchTooLarge,
		}),
	},
	{
		id: "connections-refused", text: "250 connections",
		cause: withClientErrors(kctlmsg.ErrorStreak{Error: "CONNECTION_LIMIT", BeforeLogin: true, Current: true}),
	},
	{
		id: "connections-refused", text: "both certificates are valid",
		cause: withClientErrors(kctlmsg.ErrorStreak{Error: "LOGIN_FAILED", BeforeLogin: true, Handshake: true, Reason: "bad record MAC"}),
	},
	{
		id: "clients-refused", text: "`kctl acl create --allow User:alice --op write --topic t`",
		cause: withClientErrors(kctlmsg.ErrorStreak{
			Request: "Produce", Error: "TOPIC_AUTHORIZATION_FAILED", Topic: "t", Lacks: newPermission(acl.Write, acl.Topic),
		}),
	},
	{
		id: "clients-refused", text: "--op read --group GROUP`",
		cause: withClientErrors(kctlmsg.ErrorStreak{
			Request: "JoinGroup", Error: "GROUP_AUTHORIZATION_FAILED", Group: "*", Lacks: newPermission(acl.Read, acl.Group),
		}),
	},
	{
		id: "clients-refused", text: "--op create --topic u`",
		cause: withClientErrors(kctlmsg.ErrorStreak{
			Request: "Metadata", Error: "TOPIC_AUTHORIZATION_FAILED", Topic: "u", Lacks: newPermission(acl.Create, acl.Topic),
		}),
	},
	{
		id: "requests-denied", text: "--op describe --topic t`; a consumer will also need Read",
		cause: onBroker2(func(n *kctlmsg.Node) {
			n.Refusals = &kctlmsg.ClientErrors{Denied: []kctlmsg.ErrorStreak{denied("User:alice", acl.Describe, acl.Topic, "t")}}
		}),
	},
}

func TestClientErrorsAreGroupedOnlyUnderMatchingCause(t *testing.T) {
	full := func(id int32) fault {
		return func(s *Snapshot) {
			n := s.Nodes[id]
			n.DirProblems = []kctlmsg.DirProblem{{Path: "/d", Kind: kctlmsg.DirProblemFull}}
			s.Nodes[id] = n
		}
	}
	storage := failedWrites("KAFKA_STORAGE_ERROR")
	for i, c := range []struct {
		faults []fault
		want   string
	}{
		{[]fault{full(2), withClientErrors(storage)}, "dir-full<, requests-failing<dir-full"},
		{[]fault{full(1), withClientErrors(storage)}, "dir-full<, requests-failing<"},
		{[]fault{full(2), withClientErrors(storage, failedWrites("ERROR_999"))}, "dir-full<, requests-failing<"},
		{
			[]fault{deadBroker3, placed(2, all[1:], all[1:2]), withClientErrors(failedWrites("NOT_ENOUGH_REPLICAS"))},
			"broker-down<, under-min-isr<broker 3, requests-failing<broker 3",
		},
	} {
		s := healthySnapshot()
		for _, cause := range c.faults {
			cause(s)
		}
		var got []string
		for _, f := range slices.DeleteFunc(RunChecks(s, Checks()), func(f Finding) bool { return f.Severity == Info }) {
			got = append(got, fmt.Sprint(f.ID, "<", f.Cause))
		}
		if !strings.HasPrefix(strings.Join(got, ", ")+",", c.want+",") {
			t.Errorf("case %d: got %q, want %s", i, got, c.want)
		}
	}
}

func TestClientErrorsThatMoveToAnotherBrokerAreNotResolved(t *testing.T) {
	before, after := healthySnapshot(), healthySnapshot()
	withClientErrors(failedWrites("ERROR_999"))(before)
	f := RunAllChecks(before).Findings[0]
	if !RunAllChecks(after).WasChecked(f) {
		t.Error("refusals that have stopped do not end")
	}
	after.Nodes[1].Refusals.Begun = []kctlmsg.ErrorStreak{failedWrites("ERROR_999")}
	if r := RunAllChecks(after); len(r.Findings) > 0 || r.WasChecked(f) {
		t.Errorf("findings: %v, checked: %t", r.Findings, r.WasChecked(f))
	}
}
