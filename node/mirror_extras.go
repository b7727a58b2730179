package node

import (
	"context"

	"github.com/karstlog/karst/broker"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/mirror/link/extras"
)

// newMetadataSync builds the service that copies a mirror's offsets, ACLs and quotas. The groups
// must exist first.
func (n *Node) newMetadataSync() *extras.Service {
	c := n.o.Config
	o := extras.Options{
		ID: n.id, Image: n.quorum.Image, Replicas: n.set, Wall: n.expiry.Timestamp,
		Propose: func(ctx context.Context, cmd metadata.Command) error { return n.quorum.Propose(ctx, cmd) },
		View:    n.cluster.View,
		Groups:  n.groups, Share: n.share.Admin, Retention: c.Groups.Retention,
		EnsureTopic: func() { broker.EnsureGroupTopic(n.cluster, c.Groups) },
		Audit:       n.audit, Authorization: c.Authorization, HasUser: n.authn.HasUser,
	}
	if n.member != nil {
		o.Link = n.member.Transport()
	}
	return extras.New(o)
}
