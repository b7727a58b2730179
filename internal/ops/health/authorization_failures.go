package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const requestsDeniedID = "requests-denied"

// IsAuthorizationFailure reports whether the finding is about a recent authorization failure. Any
// user can cause one with a single request, so alerts, the event history and support bundles omit
// these findings.
func (f Finding) IsAuthorizationFailure() bool { return f.ID == requestsDeniedID }

// requestsDenied returns a finding for each user and missing permission, over all brokers.
func requestsDenied(s *Snapshot) (out []Finding) {
	byKey := map[string]mergedStreak{}
	for _, m := range s.RegisteredBrokers() {
		for _, r := range cmp.Or(m.Node.Refusals, &kctlmsg.ClientErrors{}).Denied {
			k := mergedStreak{ErrorStreak: r}
			op, on := k.missingPermission()
			key := fmt.Sprintf("%q %d %q %d", streakUser(r), on.Type, on.Name, op)
			earlier, seen := byKey[key]
			if seen && earlier.AgoMs < r.AgoMs {
				k = earlier
			}
			k.Count, k.brokers = earlier.Count+r.Count, append(earlier.brokers, m.ID)
			byKey[key] = k
		}
	}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		if k := byKey[key]; k.Lacks != nil && len(k.Clients) > 0 {
			out = append(out, denialFinding(k))
		}
	}
	return out
}

func denialFinding(k mergedStreak) Finding {
	op, on := k.missingPermission()
	resource := theCluster
	if on.Type != acl.Cluster {
		resource = resourceSpellings[on.Type].noun + " " + displayName(on.Name)
	}
	f := Finding{
		Severity: Info, Subject: displayName(streakUser(k.ErrorStreak)) + " on " + resource, Kind: op.String(),
		Topic: k.Topic, Group: k.Group, Names: k.names(), Fix: k.grantAdvice(),
		Evidence: fmt.Sprintf("%s denied the %s permission %s; the latest denied request was %s, %s ago, from %s",
			FormatBrokerIDs(k.brokers), op, humanize.Count(k.Count, "time"), k.Request, millisText(k.AgoMs),
			clientText(k.Clients[0])),
	}
	if k.Lacks.DenyACL != "" {
		f.Evidence += "; the request matches the ACL " + strconv.Quote(k.Lacks.DenyACL)
	}
	return f
}

// resourceSpellings has the name of each resource type in a sentence and in `kctl acl create`.
var resourceSpellings = map[acl.ResourceType]struct{ noun, flag, placeholder string }{
	acl.Topic:           {"topic", "--topic", "TOPIC"},
	acl.Group:           {"group", "--group", "GROUP"},
	acl.TransactionalID: {"transactional id", "--txn-id", "ID"},
	acl.User:            {"the tokens of", "--token-owner", "OWNER"},
}

var wordBoundary = lazyregexp.New(`([a-z])([A-Z])`)

// missingPermission returns the permission that was denied. The operation is 0 and the name is
// empty if they are unknown.
func (k mergedStreak) missingPermission() (op acl.Operation, on Resource) {
	if p := k.Lacks; p != nil {
		op, on.Type = acl.Operation(p.Operation), acl.ResourceType(p.ResourceType)
	} else { // a request for several groups or transactional ids reports the permission for only one
		on.Type = map[string]acl.ResourceType{
			"TOPIC": acl.Topic, "GROUP": acl.Group, "TRANSACTIONAL_ID": acl.TransactionalID, "CLUSTER": acl.Cluster,
			"DELEGATION_TOKEN": acl.User,
		}[strings.TrimSuffix(k.Error, "_AUTHORIZATION_FAILED")]
	}
	switch {
	case on.Type == acl.Topic:
		on.Name = k.Topic
	case on.Type == acl.Group:
		on.Name = k.Group
	case on.Type == acl.TransactionalID:
		on.Name = k.TxnID
	case on.Type == acl.User && k.Lacks != nil:
		on.Name = k.Name
	}
	return op, on
}

// grantAdvice returns the advice on how to allow requests that failed authorization.
func (k mergedStreak) grantAdvice() string {
	if k.Lacks != nil && k.Lacks.DenyACL != "" {
		return "if the user should have the permission, find the matching Deny ACL with `kctl acl list` and " +
			"delete it; a Deny ACL overrides every Allow ACL"
	}
	advice := "if the user should have the permission, run " + k.grantCommand()
	switch op, on := k.missingPermission(); {
	case op == acl.Describe && k.Request == "Metadata":
		advice += "; a consumer will also need Read, and a producer will need Write"
	case op == acl.Describe && k.Request == "FindCoordinator" && on.Type == acl.Group:
		advice += "; a member of the group will also need Read"
	case op == acl.Describe && k.Request == "FindCoordinator":
		advice += "; a producer will also need Write"
	case op == acl.IdempotentWrite:
		advice += "; Write permission on any topic also grants IdempotentWrite"
	case op == acl.Alter && on.Type == acl.Cluster:
		advice += "; note that this permission also lets the user change all ACLs and passwords"
	}
	return advice
}

// grantCommand returns the command that allows exactly the operation that was denied.
func (k mergedStreak) grantCommand() string {
	op, on := k.missingPermission()
	operation, resource := "OPERATION", "--cluster"
	if op != 0 {
		operation = strings.ToLower(wordBoundary().ReplaceAllString(op.String(), "$1-$2"))
	}
	if on.Type == acl.Topic && metadata.CheckTopicName(on.Name) != nil { // --topic would split it at commas
		on.Name = ""
	}
	if on.Type != acl.Cluster {
		spelling := resourceSpellings[on.Type]
		resource = spelling.flag + " " + exactACLName(on.Name, spelling.placeholder)
	}
	return fmt.Sprintf("`kctl acl create --allow %s --op %s %s`", exactACLName(streakUser(k.ErrorStreak), "USER"), operation,
		resource)
}

// exactACLName quotes a name that a client has chosen. It returns the placeholder if the ACL would
// apply to other names: because of a wildcard, because kctl trims spaces around a flag's value, or
// because the broker has truncated the name or replaced some of its characters.
func exactACLName(name, placeholder string) string {
	if name == "" || name != strings.TrimSpace(name) || len(name) >= kctlmsg.MaxErrorNameBytes ||
		strings.ContainsAny(name, "*\x00"+string(utf8.RuneError)) {
		return placeholder
	}
	return humanize.ShellQuote(name)
}
