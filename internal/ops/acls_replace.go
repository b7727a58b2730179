package ops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ACLReplacement adds some ACLs to those that a cluster has, and removes others.
type ACLReplacement struct {
	Have        ACLs
	Add, Remove []acl.Binding
}

// ACLStep is the input of one ACLChange.
type ACLStep struct {
	Bindings []acl.Binding
	Create   bool
}

// Steps orders the replacement: add Deny ACLs, add Allow ACLs, remove Allow ACLs, remove Deny ACLs.
// If the replacement stops at any step, the ACLs allow nothing that is denied both before and after
// it, and everything that is allowed both before and after it. The ACLs of the cluster resource
// come last, because they determine whether the caller may continue.
func (r ACLReplacement) Steps() (steps []ACLStep) {
	for _, ofCluster := range []bool{false, true} {
		pick := func(from []acl.Binding, p acl.Permission) []acl.Binding {
			return slices.DeleteFunc(slices.Clone(from), func(b acl.Binding) bool {
				return b.Permission != p || (b.Type == acl.Cluster) != ofCluster
			})
		}
		add := ACLStep{append(pick(r.Add, acl.Deny), pick(r.Add, acl.Allow)...), true}
		remove := ACLStep{append(pick(r.Remove, acl.Allow), pick(r.Remove, acl.Deny)...), false}
		steps = append(steps, add, remove)
	}
	return slices.DeleteFunc(steps, func(s ACLStep) bool { return len(s.Bindings) == 0 })
}

func (r ACLReplacement) sets() (before, after *acl.Set) {
	before = before.With(r.Have.Select(func(b acl.Binding) bool { return b.Check() == nil })...)
	return before, before.With(r.Add...).Without(r.Remove...)
}

// LocksOut reports whether the caller can manage ACLs now, and cannot afterwards.
func (r ACLReplacement) LocksOut(caller *kctlmsg.Caller) bool {
	if caller == nil || caller.SuperUser {
		return false
	}
	before, after := r.sets()
	policy := acl.Policy{AllowIfNoACL: caller.AllowIfNoACL}
	return slices.ContainsFunc([]acl.Operation{acl.Alter, acl.Describe}, func(op acl.Operation) bool {
		q := acl.Request{
			Principal: caller.Principal, Groups: caller.Groups, Host: caller.Host,
			Operation: op, Type: acl.Cluster, Name: acl.ClusterResourceName,
		}
		return policy.Decide(before, q).Allowed && !policy.Decide(after, q).Allowed
	})
}

// Admins returns the users and groups that have an ACL for All on the cluster, and may alter it.
func (r ACLReplacement) Admins() (before, after []string) {
	admins := func(set *acl.Set) (principals []string) {
		for b := range set.All() {
			if b.Type != acl.Cluster || b.Operation != acl.All || b.Principal == acl.WildcardPrincipal {
				continue
			}
			q := requestWithin(b, b)
			q.Operation, q.Name = acl.Alter, acl.ClusterResourceName
			if new(acl.Policy).Decide(set, q).Allowed {
				principals = append(principals, b.Principal)
			}
		}
		return principals
	}
	was, is := r.sets()
	return admins(was), admins(is)
}

// RemovedACLsNeededBy returns the removed ACLs without which the caller loses a permission to
// manage something. They may be those of its groups or of User:*. Reading and writing records do
// not count.
func (r ACLReplacement) RemovedACLsNeededBy(caller *kctlmsg.Caller) (needed []acl.Binding) {
	_, after := r.sets()
	managing := []acl.Operation{acl.Create, acl.Alter, acl.Describe, acl.AlterConfigs, acl.DescribeConfigs}
	for _, b := range r.Remove {
		q := acl.Request{Principal: caller.Principal, Groups: caller.Groups, Host: caller.Host, Type: b.Type, Name: b.Name}
		isLost := func(op acl.Operation) bool {
			q.Operation = op
			var policy acl.Policy
			return (b.Operation == op || b.Operation == acl.All) &&
				!policy.Decide(after, q).Allowed && policy.Decide(after.With(b), q).Allowed
		}
		if !caller.SuperUser && slices.ContainsFunc(managing, isLost) {
			needed = append(needed, b)
		}
	}
	return needed
}

// Risks describes the effects of the replacement that are not apparent from any single ACL. caller
// is nil if it is unknown.
func (r ACLReplacement) Risks(caller *kctlmsg.Caller) (lines []string) {
	ofCluster := func(b acl.Binding) bool { return b.Type == acl.Cluster }
	switch {
	case caller == nil && slices.ContainsFunc(slices.Concat(r.Add, r.Remove), ofCluster):
		lines = append(lines, "this changes ACLs on the cluster resource; cannot determine whether that locks you out")
	case r.LocksOut(caller):
		lines = append(lines, "this locks you out: "+caller.Principal+" will no longer be able to manage ACLs or "+
			"undo this change")
	}
	return append(lines, r.openedResources(caller)...)
}

// openedResources describes the resources that become accessible to everyone because they lose
// their last ACL.
func (r ACLReplacement) openedResources(caller *kctlmsg.Caller) (lines []string) {
	if caller == nil || !caller.AllowIfNoACL {
		return nil
	}
	_, after := r.sets()
	policy := acl.Policy{AllowIfNoACL: true}
	for _, b := range r.Remove {
		q := acl.Request{Type: b.Type, Name: b.Name}
		if b.Pattern == acl.Prefixed {
			q.Name += "\x00" // a name that only prefixes cover
		}
		if policy.Decide(after, q).Reason == acl.ReasonDefaultAllow {
			lines = append(lines, fmt.Sprintf("%s:%s:%s will have no ACLs left, so allow.everyone.if.no.acl.found "+
				"opens it to everyone", b.Type, b.Pattern, b.Name))
		}
	}
	return slices.Compact(lines)
}

// stillAllowed describes the remaining ACLs that allow all or part of what a removed ACL allows. It
// ignores Group principals, because it cannot know to which groups a user belongs.
func (r ACLReplacement) stillAllowed() []string {
	_, after := r.sets()
	byPrincipal, lines := map[string][]acl.Binding{}, map[string]bool{}
	for b := range after.All() {
		byPrincipal[b.Principal] = append(byPrincipal[b.Principal], b)
	}
	for _, gone := range r.Remove {
		for _, principal := range []string{gone.Principal, acl.WildcardPrincipal} {
			for _, other := range byPrincipal[principal] {
				if gone.Permission != acl.Allow || other.Type != gone.Type ||
					!other.MatchesResourceName(gone.Name) && !gone.MatchesResourceName(other.Name) {
					continue
				}
				if d := new(acl.Policy).Decide(after, requestWithin(gone, other)); d.Allowed {
					lines[fmt.Sprintf("%q still has access through the ACL %s", gone.Principal, d.ACL)] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(lines))
}

// requestWithin returns a request that the binding b covers. Where b has a wildcard or a prefix,
// the request uses the value from other.
func requestWithin(b, other acl.Binding) acl.Request {
	q := acl.Request{Principal: b.Principal, Type: b.Type, Name: b.Name, Operation: b.Operation}
	if b.MatchesResourceName(other.Name) {
		q.Name = other.Name
	}
	if b.Operation == acl.All {
		q.Operation = other.Operation
	}
	firstAddress := func(host string) netip.Addr {
		text, _, _ := strings.Cut(host, "/")
		a, _ := netip.ParseAddr(text) // the wildcard has none
		return a
	}
	q.Host = firstAddress(other.Host)
	if network, _ := netip.ParsePrefix(b.Host); b.Host != acl.Wildcard && !network.Contains(q.Host) {
		q.Host = firstAddress(b.Host)
	}
	return q
}

// CallerIdentity returns this client's identity as the authorizer sees it, or nil if the broker
// does not report it.
func (c Client) CallerIdentity(ctx context.Context) *kctlmsg.Caller {
	d, err := kctlmsg.CheckACL.Call(ctx, BestEffortRequestor(c.Kafka), kctlmsg.CheckACLRequest{
		Principal: acl.WildcardPrincipal, Operation: int8(acl.Alter), ResourceType: int8(acl.Cluster), Resource: acl.ClusterResourceName,
	})
	if cmp.Or(err, d.Err()) != nil {
		return nil
	}
	return d.Caller
}
