package broker

import (
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/security/acl"
)

// Caller lets the handler of a private request filter its answer as the related Kafka request
// would. The right on the cluster only admits the request. A Caller is valid until the reply.
type Caller struct {
	guard *Guard
	call  *protocol.Call
}

// Caller returns the sender of a call.
func (g *Guard) Caller(c *protocol.Call) Caller { return Caller{g, c} }

// May is for resources that the request does not name. It records nothing.
func (c Caller) May(op acl.Operation, t acl.ResourceType, name string) bool {
	return c.guard.allows(c.call, op, t, name)
}

// Sees is May for Describe.
func (c Caller) Sees(t acl.ResourceType, name string) bool { return c.May(acl.Describe, t, name) }

// Denied reports whether an ACL denies a right, as opposed to none allowing it.
func (c Caller) Denied(op acl.Operation, t acl.ResourceType, name string) bool {
	d := c.guard.Decide(accessBy(c.call.Identity(), op, t, name))
	return !d.Allowed && d.Reason == acl.MatchingACL
}

// Require is for a resource that the request names. It audits a refusal.
func (c Caller) Require(op acl.Operation, t acl.ResourceType, name string) error {
	return c.guard.check(c.call, op, t, name)
}
