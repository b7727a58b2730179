package broker

import (
	"cmp"
	"fmt"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Caller is the sender of one of kctl's own requests. A permission on the cluster only allows
// sending the request. The handler uses the Caller to omit from its response whatever the
// corresponding Kafka request would hide. A Caller is valid until the response is sent.
type Caller struct {
	authz *Authorizer
	call  *protocol.Call
}

// Caller returns the sender of a call.
func (g *Authorizer) Caller(c *protocol.Call) Caller { return Caller{g, c} }

// HasPermission reports whether the caller has a permission, without writing to the audit log. It
// is for resources that the request does not name.
func (c Caller) HasPermission(op acl.Operation, t acl.ResourceType, name string) bool {
	return c.authz.allows(c.call, op, t, name)
}

// MayDescribe reports whether the caller may describe a resource.
func (c Caller) MayDescribe(t acl.ResourceType, name string) bool {
	return c.HasPermission(acl.Describe, t, name)
}

// IsExplicitlyDenied reports whether an ACL denies a permission, as opposed to none allowing it.
func (c Caller) IsExplicitlyDenied(op acl.Operation, t acl.ResourceType, name string) bool {
	d := c.Decide(op, t, name)
	return !d.Allowed && d.Reason == acl.ReasonMatchingACL
}

// Authorize returns an error, and audits the denial, unless the caller has a permission. It is for
// a resource that the request names.
func (c Caller) Authorize(op acl.Operation, t acl.ResourceType, name string) error {
	return c.authz.check(c.call, op, t, name)
}

// AuthorizeChange is Authorize for a change. It writes one audit log line for each detail.
func (c Caller) AuthorizeChange(op acl.Operation, t acl.ResourceType, name string, details ...string) error {
	return c.authz.checkAppChange(c.call, op, t, name, details...)
}

// DecideForReader implements health.AuthorizeFunc. It is like Decide, but an empty name stands for all
// names.
func (c Caller) DecideForReader(op acl.Operation, t acl.ResourceType, name string) acl.Decision {
	q := aclRequestOf(c.call.Identity(), op, t, name)
	q.AllNames = name == ""
	return c.authz.Decide(q)
}

// Decide is like HasPermission, but returns the decision with its reason.
func (c Caller) Decide(op acl.Operation, t acl.ResourceType, name string) acl.Decision {
	return c.authz.Decide(aclRequestOf(c.call.Identity(), op, t, name))
}

// AuthorizeUndelete authorizes the restore of a deleted topic, which needs Read on its old name and
// Create on its new one. A request for the status is not audited as a change.
func (c Caller) AuthorizeUndelete(q kctlmsg.UndeleteRequest) error {
	if err := c.Authorize(acl.Read, acl.Topic, q.Topic.Name); err != nil {
		return fmt.Errorf("topic %.249s: %w", q.Topic.Name, err)
	}
	name := cmp.Or(q.As, q.Topic.Name)
	if q.Status && (c.HasPermission(acl.Create, acl.Cluster, acl.ClusterResourceName) || c.HasPermission(acl.Create, acl.Topic, name)) {
		return nil
	}
	if err := c.authz.checkCreateTopic(c.call, name, markIfDryRun(q.DryRun, "undelete of "+q.Topic.Name)); err != nil {
		return fmt.Errorf("topic %.249s: %w", name, err)
	}
	return nil
}

// AuthorizePurge authorizes the permanent removal of a deleted topic's retained logs.
func (c Caller) AuthorizePurge(t kctlmsg.TopicRef, dryRun bool) error {
	return c.authz.checkChange(c.call, acl.Delete, acl.Topic, t.Name, markIfDryRun(dryRun, "purge"))
}
