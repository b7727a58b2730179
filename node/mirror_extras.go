package node

import (
	"context"

	"github.com/karstlog/karst/broker"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/mirror/link/extras"
)

// newMirrorExtras builds the service that copies a mirror's offsets, ACLs and quotas. The groups
// must exist first.
func (n *Node) newMirrorExtras() *extras.Service {
	c := n.o.Config
	o := extras.Options{
		ID: n.id, Image: n.quorum.Image, Replicas: n.set, Wall: n.agreement.Stamp,
		Propose: func(ctx context.Context, cmd metadata.Command) error { return n.quorum.Propose(ctx, cmd) },
		View:    n.cluster.View,
		Groups:  n.groups, Share: n.share.Admin, Retention: c.Groups.Retention,
		EnsureTopic: func() { broker.EnsureGroupTopic(n.cluster, c.Groups) },
		Audit:       n.audit, Authorization: c.Authorization, HasUser: n.logins.HasUser,
	}
	if n.member != nil {
		o.Link = n.member.Link()
	}
	return extras.New(o)
}
