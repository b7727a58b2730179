package kctlapi

import (
	"context"

	"github.com/karstlog/karst/broker"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// compareMirror shows values of settings and quotas, so it needs the permissions of the Kafka
// requests that show them.
func (h *Handlers) compareMirror(ctx context.Context, c *protocol.Call, q private.CompareRequest) private.Comparison {
	who := h.o.Guard.Caller(c)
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
	return private.Comparison{Failure: broker.PrivateFailure(err), Findings: found}
}
