package broker

import (
	"cmp"
	"fmt"

	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/security/acl"
)

// RequireUndelete authorizes the restore of a deleted topic, which needs Read on its old name and
// Create on its new one. A request for the status is not audited as a change.
func (c Caller) RequireUndelete(q private.UndeleteRequest) error {
	if err := c.Require(acl.Read, acl.Topic, q.Topic.Name); err != nil {
		return fmt.Errorf("topic %.249s: %w", q.Topic.Name, err)
	}
	name := cmp.Or(q.As, q.Topic.Name)
	if q.Status && (c.May(acl.Create, acl.Cluster, acl.ClusterName) || c.May(acl.Create, acl.Topic, name)) {
		return nil
	}
	if err := c.authz.checkCreateTopic(c.call, name, markIfDryRun(q.DryRun, "undelete of "+q.Topic.Name)); err != nil {
		return fmt.Errorf("topic %.249s: %w", name, err)
	}
	return nil
}

// RequirePurge authorizes the erasure of a deleted topic.
func (c Caller) RequirePurge(t private.TopicRef, dryRun bool) error {
	return c.authz.checkChange(c.call, acl.Delete, acl.Topic, t.Name, markIfDryRun(dryRun, "purge"))
}
