package kctlapi

import (
	"context"
	"slices"

	"github.com/karstlog/karst/broker"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// compareMirror shows values of settings and quotas, so it needs the permissions of the Kafka
// requests that show them.
func (h *Handlers) compareMirror(ctx context.Context, c *protocol.Call, q private.CompareRequest) private.CompareResponse {
	who := h.o.Authorizer.Caller(c)
	var err error
	if q.QuotasKnown {
		err = who.Require(acl.DescribeConfigs, acl.Cluster, acl.ClusterName)
	}
	for i := 0; err == nil && i < len(q.Topics); i++ {
		err = who.Require(acl.DescribeConfigs, acl.Topic, q.Topics[i].Name)
	}
	for i := 0; err == nil && i < len(q.Groups); i++ {
		err = who.Require(acl.DescribeConfigs, acl.Group, q.Groups[i].Name)
	}
	var found []private.MirrorFinding
	if err == nil {
		found, err = h.o.Mirrors.Compare(ctx, q)
	}
	var missing []private.MissingItem
	if err == nil && q.Missing {
		missing, err = h.o.Mirrors.FindMissing(ctx, q.Name, q.Patterns)
		missing = hideMissing(missing, who)
	}
	return private.CompareResponse{Failure: broker.KctlFailure(err), Findings: found, Missing: missing}
}

// hideMissing empties the entries with names that the caller's ACLs hide. It never returns nil.
func hideMissing(all []private.MissingItem, who caller) []private.MissingItem {
	hides := func(t acl.ResourceType, names []string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return !who.Sees(t, name) })
	}
	shown := []private.MissingItem{}
	for _, m := range all {
		if hides(acl.Topic, m.Topics) || hides(acl.Group, m.Groups) || hides(acl.TransactionalID, m.TransactionalIDs) {
			m = private.MissingItem{
				Kind: m.Kind, Unknown: m.Unknown, BlocksCutover: m.BlocksCutover,
				Text: "details are hidden because you are not authorized to describe the resource",
				Advice: "run the command as a user " +
					"with the Describe permission",
			}
		}
		shown = append(shown, m)
	}
	return shown
}
