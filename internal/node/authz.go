package node

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/util/taskhealth"
)

// openAuthorizer sets up the authorizer and the audit log. If neither is configured, n.authorizer
// stays nil and costs nothing.
func (n *Node) openAuthorizer(_ context.Context, parts *components) (err error) {
	if n.audit, err = startAudit(n.o, n.failures, parts); err != nil {
		return fmt.Errorf("cannot open the audit log (karst.audit.log): %w", err)
	}
	n.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "karst_audit_events_lost_total", Help: "Audit events that were dropped because they exceeded a rate " +
			"limit or could not be written.",
	}, func() float64 { return float64(n.audit.DroppedEvents()) }))

	// Use the quorum's metadata image, which is the newest, so that revoking a permission does not
	// wait for a slow log directory.
	acls := func() *acl.Set { return n.quorum.Image().Security().ACLs }
	c := n.o.Config.Authorization
	var policy *acl.Policy
	if c.Enabled {
		policy = &acl.Policy{SuperUsers: c.SuperUsers, AllowIfNoACL: c.AllowIfNoACL}
	} else if stored := acls().Len(); stored > 0 {
		n.log.Warn("the cluster has ACLs, but this broker does not enforce them; set authorizer.class.name=karst", "acls", stored)
	}
	if stored := countGroupACLs(acls()); stored > 0 && c.Enabled && !c.Groups {
		n.log.Warn("ACLs for principals of type Group are not enforced on this broker; set "+
			"karst.sasl.oauthbearer.groups.claim.name", "acls", stored)
	}
	if policy != nil || n.audit != nil {
		n.authorizer = &broker.Authorizer{Policy: policy, ACLs: acls, Store: n.cluster.Security(), Audit: n.audit}
		n.authorizer.ErrorStats, n.authorizer.HasGroupClaims = n.errorStats, c.Groups
		n.authorizer.AuthMethods = func(principal string) []string { return n.authn.AuthMethodsFor(principal) } // opened later
	}
	return nil
}

// startAudit starts the audit log. It returns nil if none is configured.
func startAudit(o Options, failures *taskhealth.Tracker, parts *components) (*audit.Logger, error) {
	byDefault := config.AuditLogOff
	if !o.InMemory && (o.Config.Authorization.Enabled || o.Config.AuthenticatesClients()) {
		byDefault = filepath.Join(o.Config.Data, "audit.log")
	}
	var out io.Writer = os.Stderr
	switch target := cmp.Or(o.Config.Authorization.AuditLog, byDefault); target {
	case config.AuditLogOff:
		return nil, nil
	case config.AuditLogStderr:
	default:
		file, err := audit.OpenFile(target)
		if err != nil {
			return nil, err
		}
		parts.onStop("audit file", file.Close)
		out = file
	}
	log := audit.New(out, o.Logger, o.Wall)
	log.Failures = failures
	parts.start("audit log", func(ctx context.Context) error { log.Run(ctx); return nil }, nil)
	return log, nil
}
