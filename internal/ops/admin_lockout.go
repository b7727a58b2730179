package ops

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// AccessChange lists the changes to ACLs and users that one command or form makes.
type AccessChange struct {
	Add, Remove            []acl.Binding
	NewUsers, DeletedUsers []string
}

// ConfirmLockout makes ch prompt for the word "lockout" if it leaves the cluster without an
// administrator, and returns the description of that lockout. An administrator is a principal with
// Alter on the cluster, which is the permission to manage users and ACLs.
//
// self returns the caller, or nil. It is called only without an authorizer, because brokers then do
// not report who the caller is. With Apache Kafka's authorizer, no lockout is detected.
func (c Client) ConfirmLockout(ctx context.Context, ch *Change, change AccessChange, self func() *kctlmsg.Caller,
) string {
	lockout := c.findLockout(ctx, change, self)
	if lockout == "" {
		return ""
	}
	others := ch.Losses
	ch.ApprovalWord, ch.Losses = "lockout", func(ctx context.Context) ([]string, error) {
		lines, err := others(ctx)
		return append([]string{lockout}, lines...), err
	}
	return lockout
}

func (c Client) findLockout(ctx context.Context, change AccessChange, self func() *kctlmsg.Caller) string {
	ofCluster := func(b acl.Binding) bool { return b.Type == acl.Cluster }
	if len(change.DeletedUsers) == 0 && !slices.ContainsFunc(slices.Concat(change.Add, change.Remove), ofCluster) {
		return ""
	}
	a := adminAccess{AccessChange: change, caller: c.CallerIdentity(ctx)}
	var err error
	if a.acls, err = c.BestEffort().ACLs(ctx); errors.Is(err, kerr.SecurityDisabled) {
		a.caller, err = self(), nil
		if a.caller != nil {
			a.caller.AllowIfNoACL = true // every user is an administrator
		}
	}
	if err != nil || a.caller == nil {
		return ""
	}
	maps.DeleteFunc(a.acls, func(b acl.Binding, _ bool) bool { return !ofCluster(b) })
	a.Add = slices.DeleteFunc(slices.Clone(a.Add), func(b acl.Binding) bool { return !ofCluster(b) })
	a.superUsers, a.methods = c.configuredSuperUsers(ctx), map[string][]string{}
	asked := slices.Concat(a.superUsers, principalsOf(append(a.acls.Sorted(), a.Add...), acl.Allow))
	for _, name := range change.DeletedUsers {
		asked = append(asked, "User:"+name)
	}
	users, _ := c.Users(ctx) // an unknown user does not count as a remaining administrator
	for name := range users {
		a.methods["User:"+name] = []string{kctlmsg.AuthByPassword}
	}
	ctx, cancel := c.withShortTimeout(ctx)
	defer cancel()
	for _, s := range c.userStatuses(ctx, asked...) {
		a.methods[s.principal] = append(a.methods[s.principal], s.authMethods...)
		if s.superUser {
			a.superUsers = append(a.superUsers, s.principal)
		}
	}
	return a.lockout()
}

// configuredSuperUsers returns super.users of one broker, or nil if the caller may not read it.
func (c Client) configuredSuperUsers(ctx context.Context) (principals []string) {
	ids, _ := c.Brokers(ctx) // the change itself reports an unreachable cluster
	if len(ids) == 0 {
		return nil
	}
	for p := range strings.SplitSeq(c.BrokerConfigValues(ctx, ids[0], "super.users")["super.users"], ";") {
		if p = strings.TrimSpace(p); p != "" {
			principals = append(principals, p)
		}
	}
	return principals
}

// adminAccess holds the data that determines who can manage users and ACLs before and after a
// change.
type adminAccess struct {
	AccessChange
	acls       ACLs // of the cluster resource
	caller     *kctlmsg.Caller
	superUsers []string
	methods    map[string][]string // how each principal can authenticate
}

// lockout describes the loss of the last administrator, or returns "". Brokers do not know for
// which names certificates and tokens are issued, so a principal that has only those is mentioned,
// but does not suppress the prompt.
func (a adminAccess) lockout() string {
	before, after := ACLReplacement{Have: a.acls, Add: a.Add, Remove: a.Remove}.sets()
	candidates := slices.AppendSeq([]string{a.caller.Principal}, maps.Keys(a.methods))
	for b := range after.All() {
		if b.HasGroupPrincipal() {
			candidates = append(candidates, b.Principal)
		}
	}
	for _, name := range a.NewUsers {
		candidates = append(candidates, "User:"+name)
	}
	var lost, possible []string
	for _, p := range slices.Compact(slices.Sorted(slices.Values(candidates))) {
		name, methods := strings.TrimPrefix(p, "User:"), slices.Clone(a.methods[p])
		exists := p == a.caller.Principal || slices.ContainsFunc(methods, kctlmsg.AuthImpliesUserExists)
		if exists && a.administers(before, p) {
			lost = append(lost, p)
		}
		if slices.Contains(a.DeletedUsers, name) {
			methods = slices.DeleteFunc(methods, func(kind string) bool { return kind == kctlmsg.AuthByPassword })
			exists = slices.ContainsFunc(methods, kctlmsg.AuthImpliesUserExists)
		}
		switch {
		case !a.administers(after, p):
		case exists || slices.Contains(a.NewUsers, name):
			return ""
		case len(methods) > 0 || strings.HasPrefix(p, acl.GroupPrincipalPrefix):
			possible = append(possible, p)
		}
	}
	if len(lost) == 0 {
		return ""
	}
	text := fmt.Sprintf("lockout: this removes the access of %s, and the cluster has no other known administrator, so "+
		"nobody will be able to manage users or ACLs", strings.Join(lost, ", "))
	if len(possible) > 0 {
		text += ", except with a certificate or an OAuth token for " + strings.Join(possible, " or ")
	}
	return text
}

// administers reports whether a principal may alter the cluster from some host.
func (a adminAccess) administers(set *acl.Set, principal string) bool {
	q := acl.Request{Principal: principal, Operation: acl.Alter, Type: acl.Cluster, Name: acl.ClusterResourceName}
	if strings.HasPrefix(principal, acl.GroupPrincipalPrefix) {
		q.Groups = []string{principal}
	} else if principal == a.caller.Principal {
		q.Groups = a.caller.Groups
	}
	if slices.Contains(a.superUsers, principal) || principal == a.caller.Principal && a.caller.SuperUser {
		return true
	}
	hosts := []netip.Addr{a.caller.Host}
	for b := range set.All() {
		if b.Host != acl.Wildcard {
			hosts = append(hosts, requestWithin(b, b).Host)
		}
	}
	policy := acl.Policy{AllowIfNoACL: a.caller.AllowIfNoACL}
	return slices.ContainsFunc(hosts, func(host netip.Addr) bool {
		q.Host = host
		return policy.Decide(set, q).Allowed
	})
}
