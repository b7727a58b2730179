package acl

import (
	"net/netip"
	"slices"
	"strings"
)

// Policy is the part of authorization that comes from a broker's settings.
type Policy struct {
	SuperUsers   []string // super.users
	AllowIfNoACL bool     // allow.everyone.if.no.acl.found
}

// Request asks whether a principal may perform an operation on a resource.
type Request struct {
	Principal string
	Groups    []string   // the principal's groups, each with GroupPrincipalPrefix
	Host      netip.Addr // the zero value matches only bindings for every host
	Operation Operation
	Type      ResourceType
	Name      string
	// AllNames asks about every resource of the type instead of Name. The request is then denied if
	// the operation is denied on any name.
	AllNames bool
}

// Reason is the basis of a decision.
type Reason string

// The reasons. The first four are named as in Kafka's authorizer log.
const (
	ReasonSuperUser    Reason = "SuperUser"
	ReasonMatchingACL  Reason = "MatchingAcl"
	ReasonDefaultAllow Reason = "DefaultAllow" // no ACL covers the resource, and Policy.AllowIfNoACL is set
	ReasonDefaultDeny  Reason = "DefaultDeny"
	ReasonNoAuthorizer Reason = "NoAuthorizer"
)

// Decision is the result of evaluating a Request.
type Decision struct {
	Allowed bool
	Reason  Reason
	ACL     *Binding // set for ReasonMatchingACL; read only
}

// Rule returns the deciding ACL as text, or the reason if no ACL decided.
func (d Decision) Rule() string {
	if d.ACL != nil {
		return d.ACL.String()
	}
	return string(d.Reason)
}

// DenyRule returns the Deny ACL that decided as text, or "" if there is none.
func (d Decision) DenyRule() string {
	if d.Allowed || d.ACL == nil {
		return ""
	}
	return d.ACL.String()
}

// GroupPrincipal returns the principal of the deciding ACL if that is a group, and "" otherwise.
func (d Decision) GroupPrincipal() string {
	if d.ACL != nil && d.ACL.HasGroupPrincipal() {
		return d.ACL.Principal
	}
	return ""
}

// Decide evaluates a request. A super user is always allowed. Otherwise a Deny for the user or for
// any of their groups wins over every Allow.
func (p *Policy) Decide(s *Set, q Request) Decision {
	if slices.Contains(p.SuperUsers, q.Principal) {
		return Decision{Allowed: true, Reason: ReasonSuperUser}
	}
	if q.AllNames {
		return p.decideAllNames(s, q)
	}
	var decisive *rule
	covered := false
	s.visitPatternsCovering(q.Type, q.Name, func(rs rules) {
		covered = true
		decisive = winningRule(decisive, rs.match(&q))
	})
	switch {
	case decisive != nil:
		return Decision{Allowed: decisive.Permission == Allow, Reason: ReasonMatchingACL, ACL: &decisive.Binding}
	case p.AllowIfNoACL && !covered:
		return Decision{Allowed: true, Reason: ReasonDefaultAllow}
	}
	return Decision{Reason: ReasonDefaultDeny}
}

// AllowsAnyResource reports whether the operation is allowed on at least one name of the resource
// type. It ignores q.Name.
func (p *Policy) AllowsAnyResource(s *Set, q Request) bool {
	q.Name = unusedNameSuffix
	allowed := p.Decide(s, q).Allowed
	if allowed {
		return true
	}
	s.each(q.Type, func(rs rules) {
		if allowed || rs.match(&q) == nil {
			return
		}
		q.Name = rs.sampleName()
		allowed = p.Decide(s, q).Allowed
	})
	return allowed
}

func (p *Policy) decideAllNames(s *Set, q Request) Decision {
	q.AllNames, q.Name = false, unusedNameSuffix
	d := p.Decide(s, q)
	s.each(q.Type, func(rs rules) {
		if d.Allowed {
			q.Name = rs.sampleName()
			d = p.Decide(s, q)
		}
	})
	return d
}

// unusedNameSuffix occurs in no real name, so only prefixes and the wildcard cover a name that ends
// with it.
const unusedNameSuffix = "\x00"

// sampleName returns a name that the rules' pattern covers, and that no narrower pattern covers.
func (rs rules) sampleName() string {
	if rs[0].Pattern == Prefixed {
		return rs[0].Name + unusedNameSuffix
	}
	return rs[0].Name
}

// match returns the strongest rule that applies to the request's principal or groups, host and
// operation, or nil.
func (rs rules) match(q *Request) *rule {
	best := winningRule(rs.matchPrincipal(q, q.Principal), rs.matchPrincipal(q, WildcardPrincipal))
	for _, group := range q.Groups {
		best = winningRule(best, rs.matchPrincipal(q, group))
	}
	if len(q.Groups) > 0 {
		best = winningRule(best, rs.matchPrincipal(q, AnyGroupPrincipal))
	}
	return best
}

func (rs rules) matchPrincipal(q *Request, principal string) (best *rule) {
	i, _ := slices.BinarySearchFunc(rs, principal, func(r *rule, p string) int { return strings.Compare(r.Principal, p) })
	for ; i < len(rs) && rs[i].Principal == principal; i++ {
		if rs[i].applies(q) {
			best = winningRule(best, rs[i])
		}
	}
	return best
}

func (r *rule) applies(q *Request) bool {
	return (r.Operation == All || r.Operation == q.Operation || r.Permission == Allow && r.Operation.implies(q.Operation)) &&
		(r.Host == Wildcard || r.network.Contains(q.Host.Unmap().WithZone("")))
}

// winningRule returns the rule that wins: a Deny wins over an Allow, and otherwise the first rule
// wins. Either may be nil.
func winningRule(first, second *rule) *rule {
	if first == nil || second != nil && first.Permission == Allow && second.Permission == Deny {
		return second
	}
	return first
}
