package ops

import (
	"context"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/security/acl"
)

// GroupPrincipals turns texts of the form NAME or Group:NAME into principals. It skips empty ones.
func GroupPrincipals(names []string) (principals []string) {
	for _, name := range names {
		if name = strings.TrimSpace(name); name != "" {
			principals = append(principals, acl.GroupPrincipalPrefix+strings.TrimPrefix(name, acl.GroupPrincipalPrefix))
		}
	}
	return principals
}

// WarnOfPrincipalTypos warns of each principal that is probably spelled differently from the name
// under which its user authenticates.
func (c Client) WarnOfPrincipalTypos(principals ...string) {
	for _, p := range slices.Compact(slices.Sorted(slices.Values(principals))) {
		if meant := acl.NormalizePrincipal(p); meant != p {
			c.Warn("%q does not match %q: names are compared exactly", p, meant)
		}
		// A certificate's subject has commas too.
		if strings.Contains(p, ",") && !strings.Contains(p, "=") || strings.Contains(p, ",User:") {
			c.Warn("%q is treated as a single principal, not a list; specify each principal separately", p)
		}
	}
}

// WarnOfIneffectiveACLs warns of bindings that never match, because of a typo or because the
// brokers do not enforce ACLs for Group principals. With Apache Kafka it does not warn of Group
// principals, because an authorizer plug-in may support them.
func (c Client) WarnOfIneffectiveACLs(ctx context.Context, bindings []acl.Binding) {
	var principals []string
	for _, b := range bindings {
		principals = append(principals, b.Principal)
	}
	c.WarnOfPrincipalTypos(principals...)
	c.warnOfIneffectiveNames(bindings)
	unknown := slices.IndexFunc(bindings, func(b acl.Binding) bool { return !b.HasKnownPrincipalType() })
	forGroups := slices.ContainsFunc(bindings, acl.Binding.HasGroupPrincipal)
	if unknown < 0 && !forGroups {
		return
	}
	support := c.groupSupport(ctx)
	if unknown >= 0 && support.responded {
		c.Warn("the principal %q will never match; use User:NAME or Group:NAME", bindings[unknown].Principal)
	}
	if forGroups {
		support.warn(c.Warn)
	}
}

// warnOfIneffectiveNames warns of each Deny ACL whose resource name is probably meant as a pattern
// or a list. An Allow ACL with the same mistake is noticed anyway, because a client is denied
// access.
func (c Client) warnOfIneffectiveNames(bindings []acl.Binding) {
	warned := map[string]bool{}
	for _, b := range bindings {
		switch {
		case b.Permission != acl.Deny, warned[b.Name], b.Name == acl.Wildcard && b.Pattern == acl.Literal:
		case strings.Contains(b.Name, acl.Wildcard):
			warned[b.Name] = true
			c.Warn("the * in %s:%s:%s is not a wildcard, so the Deny ACL matches only names that contain that "+
				"character; to match a prefix, omit the * and use the pattern type PREFIXED", b.Type, b.Pattern, b.Name)
		case metadata.ACL(b).HasInvalidTopicName():
			warned[b.Name] = true
			c.Warn("%q is not a valid topic name, so the Deny ACL does not protect any topic", b.Name)
		}
	}
}

// WarnIfGroupACLsIgnored warns unless every broker enforces the ACLs of Group principals.
func (c Client) WarnIfGroupACLsIgnored(ctx context.Context) { c.groupSupport(ctx).warn(c.Warn) }

// groupSupport records which brokers enforce the ACLs of Group principals. Each broker has its own
// setting for that.
type groupSupport struct {
	responded              bool // any broker; Apache Kafka never responds
	ignoring, unresponsive []int32
}

func (c Client) groupSupport(ctx context.Context) (s groupSupport) {
	ids, _ := c.Brokers(ctx) // the caller's own requests report an unreachable cluster
	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()
	for i, d := range c.askAuthorizers(ctx, ids, acl.WildcardPrincipal) {
		if d == nil {
			s.unresponsive = append(s.unresponsive, ids[i])
			continue
		}
		s.responded = true
		if !d.HasGroupClaims {
			s.ignoring = append(s.ignoring, ids[i])
		}
	}
	return s
}

func (s groupSupport) warn(warn func(format string, args ...any)) {
	if len(s.ignoring) > 0 {
		warn("ACLs for Group principals, including Deny ACLs, are not enforced on %s; set "+
			"karst.sasl.oauthbearer.groups.claim.name on every broker", health.FormatBrokerIDs(s.ignoring))
	}
	if s.responded && len(s.unresponsive) > 0 {
		warn("%s did not respond, so it is unknown whether ACLs for Group principals are enforced there",
			health.FormatBrokerIDs(s.unresponsive))
	}
}
