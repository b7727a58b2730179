package health

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func newPermission(op acl.Operation, t acl.ResourceType) *kctlmsg.Permission {
	return &kctlmsg.Permission{Operation: int8(op), ResourceType: int8(t)}
}

func denied(user string, op acl.Operation, t acl.ResourceType, name string) kctlmsg.ErrorStreak {
	r := kctlmsg.ErrorStreak{Request: "Metadata", Count: 1, Lacks: newPermission(op, t), Clients: []kctlmsg.Client{{User: user}}}
	*map[acl.ResourceType]*string{
		acl.Topic: &r.Topic, acl.Group: &r.Group, acl.TransactionalID: &r.TxnID, acl.User: &r.Name, acl.Cluster: new(""),
	}[t] = name
	return r
}

// denialsOf returns the findings for the denials of brokers 1, 2 and so on.
func denialsOf(byBroker ...kctlmsg.ErrorStreak) []Finding {
	s := healthySnapshot()
	for i, r := range byBroker {
		s.Nodes[int32(i+1)].Refusals.Denied = []kctlmsg.ErrorStreak{r}
	}
	return RunChecks(s, Checks())
}

func TestGrantCommandAllowsOnlyWhatWasDenied(t *testing.T) {
	for want, r := range map[string]kctlmsg.ErrorStreak{
		"User:a --op describe-configs --topic t":      denied("User:a", acl.DescribeConfigs, acl.Topic, "t"),
		"User:a --op idempotent-write --cluster":      denied("User:a", acl.IdempotentWrite, acl.Cluster, ""),
		"User:a --op create-tokens --token-owner U:b": denied("User:a", acl.CreateTokens, acl.User, "U:b"),
		`'User:CN=a b' --op read --group '$(x);'\'''`: denied("User:CN=a b", acl.Read, acl.Group, "$(x);'"),
		`User:a --op read --group $'\x60\x0a\x61'`:    denied("User:a", acl.Read, acl.Group, "`\na"),
		"User:a --op read --group GROUP":              denied("User:a", acl.Read, acl.Group, " g"),
		"USER --op write --txn-id ID":                 denied("User:*", acl.Write, acl.TransactionalID, "pay*"),
		"User:a --op read --topic TOPIC":              denied("User:a", acl.Read, acl.Topic, "mine,salaries"),
		"User:a --op write --topic TOPIC":             denied("User:a", acl.Write, acl.Topic, "sala ries"),
		"User:a --op describe --group GROUP":          denied("User:a", acl.Describe, acl.Group, strings.Repeat("g", 256)),
		"User:a --op delete --group GROUP":            denied("User:a", acl.Delete, acl.Group, "g\ufffd"),
		"User:a --op describe-configs --group GROUP":  denied("User:a", acl.DescribeConfigs, acl.Group, "g\x00"),
	} {
		found := denialsOf(r)
		if len(found) != 1 || found[0].Severity != Info || !strings.Contains(found[0].Fix, "`kctl acl create --allow "+want+"`") {
			t.Errorf("want %s, got %+v", want, found)
		}
	}
}

func TestACLDenialsAreMergedAcrossBrokersAndShowLatestClient(t *testing.T) {
	older, newer := denied("User:a", acl.Read, acl.Topic, "t"), denied("User:a", acl.Read, acl.Topic, "t")
	older.AgoMs, newer.AgoMs, newer.Clients[0].ClientID = 9000, 2000, "new"
	found := denialsOf(newer, older, denied("User:b", acl.Read, acl.Topic, "t"))
	const want = `brokers 1 and 2 denied the Read permission 2 times; the latest denied request was Metadata, 2s ago, from client "new"`
	if len(found) != 2 || !strings.HasPrefix(found[0].Evidence, want) {
		t.Errorf("got %+v", found)
	}
}

func TestACLDenialIsHiddenFromUsersWhoCannotDescribeItsResource(t *testing.T) {
	for _, kind := range []acl.ResourceType{acl.Topic, acl.Group, acl.TransactionalID, acl.Cluster} {
		f := denialsOf(denied("User:a", acl.Describe, kind, "secret"))[0]
		for _, allowed := range []bool{true, false} {
			_, shown := RedactFinding(f, func(op acl.Operation, on acl.ResourceType, _ string) acl.Decision {
				return acl.Decision{Allowed: allowed || on != kind || on == acl.Cluster && op == acl.Describe}
			})
			if shown != allowed {
				t.Errorf("%s: shown %t, want %t", kind, shown, allowed)
			}
		}
	}
}

func TestGrantCommandTakesTheResourceTypeFromTheErrorIfNeeded(t *testing.T) {
	k := mergedStreak{Request: "DeleteGroups", Error: "GROUP_AUTHORIZATION_FAILED", Group: "g"}
	if got := k.grantCommand(); !strings.HasSuffix(got, "--op OPERATION --group g`") {
		t.Error(got)
	}
}
