package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

func refusing(all ...private.Refused) fault {
	return onBroker2(func(n *private.Node) {
		n.Refusals = &private.Refusals{}
		for _, r := range all {
			r.Count, r.ForMs, r.Reason = 250, 60_000, cmp.Or(r.Reason, "why")
			r.Clients = []private.Client{{ClientID: "shop", User: "User:alice", Host: "192.0.2.1"}}
			n.Refusals.Lasting = append(n.Refusals.Lasting, r)
		}
	})
}

func failedWrites(name string) private.Refused {
	return private.Refused{Request: "Produce", Error: name, Topic: "t", ByCluster: true, Current: true}
}

var refusalFaults = []example{
	{id: "requests-failing", cause: refusing(failedWrites("ERROR_999")), unhealthy: true, text: `ERROR_999 (why), most recently from client "shop" as "User:alice" at 192.0.2.1`},
	{
		id: "requests-failing", text: ", the last one 4s ago, with",
		cause: refusing(private.Refused{Request: "Fetch", Error: "ERROR_999", ByCluster: true, AgoMs: 4000}),
	},
	{
		id: "clients-refused", text: "`kctl config set topic __consumer_offsets max.message.bytes=BYTES`",
		cause: refusing(private.Refused{
			Request: "SyncGroup", Error: "MESSAGE_TOO_LARGE", Group: "g", Current: true,
			Cause: private.CauseBatchTooLarge,
		}),
	},
	{
		id: "connections-refused", text: "250 connections",
		cause: refusing(private.Refused{Error: "CONNECTION_LIMIT", BeforeLogin: true, Current: true}),
	},
	{
		id: "connections-refused", text: "both certificates are valid",
		cause: refusing(private.Refused{Error: "LOGIN_FAILED", BeforeLogin: true, Handshake: true, Reason: "bad record MAC"}),
	},
	{
		id: "clients-refused", text: "`kctl acl create --allow User:alice --op write --topic t`",
		cause: refusing(private.Refused{Request: "Produce", Error: "TOPIC_AUTHORIZATION_FAILED", Topic: "t", Lacks: lacking(acl.Write, acl.Topic)}),
	},
	{
		id: "clients-refused", text: "--op read --group GROUP`",
		cause: refusing(private.Refused{
			Request: "JoinGroup", Error: "GROUP_AUTHORIZATION_FAILED", Group: "*", Lacks: lacking(acl.Read, acl.Group),
		}),
	},
	{
		id: "clients-refused", text: "--op create --topic u`",
		cause: refusing(private.Refused{
			Request: "Metadata", Error: "TOPIC_AUTHORIZATION_FAILED", Topic: "u", Lacks: lacking(acl.Create, acl.Topic),
		}),
	},
	{
		id: "requests-denied", text: "--op describe --topic t`; a consumer will also need Read",
		cause: onBroker2(func(n *private.Node) {
			n.Refusals = &private.Refusals{Denied: []private.Refused{denied("User:alice", acl.Describe, acl.Topic, "t")}}
		}),
	},
}

func TestRefusalsStandBelowOnlyTheCauseThatExplainsThem(t *testing.T) {
	full := func(id int32) fault {
		return func(s *Snapshot) {
			n := s.Nodes[id]
			n.DirProblems = []private.Dir{{Path: "/d", Kind: private.DirFull}}
			s.Nodes[id] = n
		}
	}
	storage := failedWrites("KAFKA_STORAGE_ERROR")
	for i, c := range []struct {
		faults []fault
		want   string
	}{
		{[]fault{full(2), refusing(storage)}, "dir-full<, requests-failing<dir-full"},
		{[]fault{full(1), refusing(storage)}, "dir-full<, requests-failing<"},
		{[]fault{full(2), refusing(storage, failedWrites("ERROR_999"))}, "dir-full<, requests-failing<"},
		{
			[]fault{deadBroker3, placed(2, all[1:], all[1:2]), refusing(failedWrites("NOT_ENOUGH_REPLICAS"))},
			"broker-down<, under-min-isr<broker 3, requests-failing<broker 3",
		},
	} {
		s := sound()
		for _, cause := range c.faults {
			cause(s)
		}
		var got []string
		for _, f := range slices.DeleteFunc(Examine(s, Checks()), func(f Finding) bool { return f.Severity == Info }) {
			got = append(got, fmt.Sprint(f.ID, "<", f.Cause))
		}
		if !strings.HasPrefix(strings.Join(got, ", ")+",", c.want+",") {
			t.Errorf("case %d: got %q, want %s", i, got, c.want)
		}
	}
}

func TestRefusalsThatMoveToAnotherBrokerHaveNotEnded(t *testing.T) {
	before, after := sound(), sound()
	refusing(failedWrites("ERROR_999"))(before)
	f := ResultOf(before).Findings[0]
	if !ResultOf(after).Checked(f) {
		t.Error("refusals that have stopped do not end")
	}
	after.Nodes[1].Refusals.Begun = []private.Refused{failedWrites("ERROR_999")}
	if r := ResultOf(after); len(r.Findings) > 0 || r.Checked(f) {
		t.Errorf("findings: %v, checked: %t", r.Findings, r.Checked(f))
	}
}
