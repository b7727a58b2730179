// Package acl stores access control lists and makes authorization decisions by the rules of Kafka's
// StandardAuthorizer. A Binding is one ACL, a Set is an index of bindings, and Policy.Decide
// evaluates a Request against a Set. The package does no I/O. A Set is immutable, so a decision
// takes no lock and allocates nothing.
package acl

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strings"
)

const (
	// ClusterResourceName is the only name that a resource of type Cluster has.
	ClusterResourceName = "kafka-cluster"
	// Wildcard matches every name as a literal pattern, and every address as a host.
	Wildcard = "*"
	// WildcardPrincipal is the principal that matches every user.
	WildcardPrincipal = "User:*"
	// GroupPrincipalPrefix begins the principal of a group of users. It is unrelated to the
	// resource type Group, which is a group of consumers.
	GroupPrincipalPrefix = "Group:"
	// AnyGroupPrincipal is the principal that matches every user who is in a group.
	AnyGroupPrincipal = GroupPrincipalPrefix + Wildcard

	// maxStringBytes is the longest string that every version of the protocol can carry.
	maxStringBytes = 1<<15 - 1
)

// ErrInvalid is wrapped by the errors of Binding.Check and Filter.Check.
var ErrInvalid = errors.New("invalid ACL")

// Binding is one ACL. Equal bindings are the same ACL.
type Binding struct {
	Type       ResourceType
	Name       string
	Pattern    PatternType
	Principal  string // "User:alice", "Group:sales" or WildcardPrincipal
	Host       string // an address, a network in CIDR form or Wildcard; other text never matches
	Operation  Operation
	Permission Permission
}

func (b Binding) String() string {
	return fmt.Sprintf("%s %s from %s to %s %s:%s:%s", b.Permission, b.Principal, b.Host, b.Operation, b.Type, b.Pattern, b.Name)
}

// Check returns an error if the binding cannot be stored. Like Kafka, it accepts every operation on every type.
func (b Binding) Check() error {
	switch {
	case b.Type < Topic || b.Type > User:
		return fmt.Errorf("%w: resource type %s is not allowed in an ACL", ErrInvalid, b.Type)
	case b.Pattern != Literal && b.Pattern != Prefixed:
		return fmt.Errorf("%w: pattern type must be LITERAL or PREFIXED, got %s", ErrInvalid, b.Pattern)
	case b.Operation < All || b.Operation > TwoPhaseCommit:
		return fmt.Errorf("%w: operation %s is not allowed in an ACL", ErrInvalid, b.Operation)
	case b.Permission != Allow && b.Permission != Deny:
		return fmt.Errorf("%w: permission must be Allow or Deny, got %s", ErrInvalid, b.Permission)
	case max(len(b.Name), len(b.Principal), len(b.Host)) > maxStringBytes:
		return fmt.Errorf("%w: the name, principal or host is longer than %d bytes", ErrInvalid, maxStringBytes)
	case b.Name == "":
		return fmt.Errorf("%w: the resource name is empty", ErrInvalid)
	case b.Type == Cluster && b.Name != ClusterResourceName:
		return fmt.Errorf("%w: the name of the cluster resource must be %s", ErrInvalid, ClusterResourceName)
	case !strings.Contains(b.Principal, ":"):
		return fmt.Errorf("%w: principal %q has no type; use User:NAME", ErrInvalid, b.Principal)
	case b.Host == "":
		return fmt.Errorf("%w: the host is empty; use * for all hosts", ErrInvalid)
	case strings.Contains(b.Host, "/") && !hostNetwork(b.Host).IsValid():
		return fmt.Errorf("%w: host %q is not a valid CIDR range, such as 10.0.0.0/8 or 2001:db8::/32",
			ErrInvalid, b.Host)
	}
	return nil
}

// hostNetwork returns the range of addresses that an ACL's host (an IP address or a CIDR network)
// matches. For any other text it returns an invalid prefix, which contains no address.
func hostNetwork(host string) netip.Prefix {
	if a, err := netip.ParseAddr(host); err == nil {
		return netip.PrefixFrom(a, a.BitLen())
	}
	if p, err := netip.ParsePrefix(host); err == nil && !p.Addr().Is4In6() {
		return p
	}
	return netip.Prefix{}
}

// HasGroupPrincipal reports whether the binding's principal is a group of users.
func (b Binding) HasGroupPrincipal() bool {
	return strings.HasPrefix(b.Principal, GroupPrincipalPrefix)
}

// HasKnownPrincipalType reports whether the principal is of a type that an authenticated client can
// have.
func (b Binding) HasKnownPrincipalType() bool {
	return b.HasGroupPrincipal() || strings.HasPrefix(b.Principal, "User:")
}

// MatchesResourceName reports whether the binding's pattern includes a resource name.
func (b Binding) MatchesResourceName(name string) bool {
	if b.Pattern == Prefixed {
		return strings.HasPrefix(name, b.Name)
	}
	return b.Name == name || b.Name == Wildcard
}

// compareEntries orders the bindings of one resource pattern.
func compareEntries(a, b *Binding) int {
	return cmp.Or(strings.Compare(a.Principal, b.Principal), strings.Compare(a.Host, b.Host),
		cmp.Compare(a.Operation, b.Operation), cmp.Compare(a.Permission, b.Permission))
}

// Filter selects bindings. A nil string matches any value. Values are compared exactly: Read does
// not find All, and a user's name does not find WildcardPrincipal. Only the pattern type Match
// considers which names a binding covers.
type Filter struct {
	Type       ResourceType
	Name       *string
	Pattern    PatternType
	Principal  *string
	Host       *string
	Operation  Operation
	Permission Permission
}

// Check returns an error if a field has the value that the protocol calls UNKNOWN.
func (f Filter) Check() error {
	if f.Type == 0 || f.Pattern == 0 || f.Operation == 0 || f.Permission == 0 {
		return fmt.Errorf("%w: the filter's resource type, pattern type, operation or permission is UNKNOWN", ErrInvalid)
	}
	return nil
}

// Matches reports whether the filter selects b.
func (f Filter) Matches(b Binding) bool {
	is := func(want *string, got string) bool { return want == nil || *want == got }
	named := (f.Pattern == AnyPattern || f.Pattern == b.Pattern) && is(f.Name, b.Name)
	if f.Pattern == Match {
		named = f.Name == nil || b.MatchesResourceName(*f.Name)
	}
	return named && (f.Type == AnyResourceType || f.Type == b.Type) && is(f.Principal, b.Principal) && is(f.Host, b.Host) &&
		(f.Operation == AnyOperation || f.Operation == b.Operation) && (f.Permission == AnyPermission || f.Permission == b.Permission)
}
