package ops

import (
	"context"
	"slices"
	"strings"

	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// GroupPrincipals turns texts of the form NAME or Group:NAME into principals. It skips empty ones.
func GroupPrincipals(names []string) (principals []string) {
	for _, name := range names {
		if name = strings.TrimSpace(name); name != "" {
			principals = append(principals, acl.GroupPrefix+strings.TrimPrefix(name, acl.GroupPrefix))
		}
	}
	return principals
}

// WarnOfIdleGroupACLs warns if some of the bindings are for groups of users, and do not apply. It
// says nothing to Apache Kafka, where a plug-in may know groups.
func (c Client) WarnOfIdleGroupACLs(ctx context.Context, bindings []acl.Binding) {
	misspelled := func(b acl.Binding) bool {
		return !b.ForGroup() && strings.HasPrefix(strings.ToLower(b.Principal), "group:")
	}
	if !slices.ContainsFunc(bindings, acl.Binding.ForGroup) && !slices.ContainsFunc(bindings, misspelled) {
		return
	}
	q := private.ACLQuestion{
		Principal: acl.Everyone, Operation: int8(acl.Describe), ResourceType: int8(acl.Cluster), Resource: acl.ClusterName,
	}
	d, err := private.CheckACL.Call(ctx, c.Kafka, q)
	if err != nil || d.Err() != nil {
		return
	}
	if i := slices.IndexFunc(bindings, misspelled); i >= 0 {
		c.Warn("the principal %q never matches: a group is written Group:NAME", bindings[i].Principal)
	}
	c.WarnIfGroupsIdle(d)
}

// WarnIfGroupsIdle warns if the broker that has decided does not apply all ACLs of groups.
func (c Client) WarnIfGroupsIdle(d private.ACLDecision) {
	switch {
	case !d.ReadsGroups:
		c.Warn("the ACLs of groups do not apply, not even a Deny: " +
			"set karst.sasl.oauthbearer.groups.claim.name on every broker")
	case d.GroupsWait:
		c.Warn("until the cluster is at level 4, a group allows nothing, and only upgraded brokers apply its Deny")
	}
}
