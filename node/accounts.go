package node

import (
	"context"
	"errors"
	"slices"

	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/node/accounts"
)

// openAccounts creates the initial users before clients are served.
func (n *Node) openAccounts(ctx context.Context, parts *components) error {
	n.enterPhase("creating the initial users")
	c := n.o.Config
	if c.Authorization.AllowIfNoACL && slices.ContainsFunc(c.FirstUsers, func(u config.FirstUser) bool { return u.Admin }) {
		n.log.Warn("the ACLs of karst.admin.user cover every resource, so allow.everyone.if.no.acl.found grants no " +
			"access to other users; delete these ACLs and add the user to super.users instead")
	}
	k := &accounts.Manager{
		Config: c, InMemory: n.o.InMemory, Store: n.cluster.Security(), IsController: n.quorum.IsLeader,
		Now: n.expiry.Now, Logger: n.log, Audit: n.audit, Failures: n.failures,
	}
	if err := k.Start(ctx); err != nil {
		return errors.Join(err, n.server.Close())
	}
	parts.start("accounts", k.Run, nil)
	return nil
}
