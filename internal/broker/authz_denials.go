package broker

import (
	"fmt"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/errorstats"
)

// deniedError is an authorization failure. Its text omits the resource's name, because a client that
// sent a topic id must not learn it.
type deniedError struct {
	principal string
	missing   errorstats.Permission
}

func (e *deniedError) Error() string {
	return fmt.Sprintf("%v: %.256s lacks the %s permission", e.Unwrap(), e.principal, acl.Operation(e.missing.Operation))
}

func (e *deniedError) Unwrap() error { return authorizationErrors[e.missing.ResourceType] }

// concerns reports whether the error is about the resource of f. A call keeps only one reason for
// all of its groups, and one for all of its transactional ids.
func (e *deniedError) concerns(f protocol.ResponseError) bool {
	name := ""
	switch acl.ResourceType(e.missing.ResourceType) {
	case acl.Group:
		name = f.Group
	case acl.TransactionalID:
		name = f.TxnID
	}
	return name == "" || name == e.missing.Resource
}

func missingPermission(q acl.Request, d acl.Decision) errorstats.Permission {
	return errorstats.Permission{Operation: int8(q.Operation), ResourceType: int8(q.Type), Resource: q.Name, DenyACL: d.DenyRule()}
}

// denialError turns a denial into an error, and records it for `kctl doctor`. It returns nil if the
// request is allowed.
func (g *Authorizer) denialError(c *protocol.Call, q acl.Request, d acl.Decision) error {
	if d.Allowed {
		return nil
	}
	err, topic := &deniedError{q.Principal, missingPermission(q, d)}, ""
	if q.Type == acl.Topic {
		topic = q.Name
	}
	topicResponseCode(c, topic, err)
	if request := permissions[c.Key()].name; q.Principal != HealthCheckPrincipal && !isToolProbe(c, request) {
		g.ErrorStats.AddDenial(errorstats.ACLDenial{Caller: c.Caller(), Groups: q.Groups, Request: request, Permission: err.missing})
	}
	return err
}

// UnresolvedDenials lists the recent authorization failures that the current ACLs would cause
// again.
func (g *Authorizer) UnresolvedDenials() (open []errorstats.ACLDenial) {
	if !g.enforcesACLs() {
		return nil
	}
	for _, denial := range g.ErrorStats.Denials() {
		q := acl.Request{
			Principal: denial.Principal, Groups: denial.Groups, Host: denial.Host,
			Operation: acl.Operation(denial.Operation), Type: acl.ResourceType(denial.ResourceType), Name: denial.Resource,
		}
		d := g.Decide(q)
		switch {
		case q.Operation == acl.Create && q.Type == acl.Topic:
			d = g.decideCreateTopic(q)
		case q.Operation == acl.IdempotentWrite && g.writesAnyTopic(q):
			continue
		}
		if !d.Allowed {
			denial.Permission = missingPermission(q, d)
			open = append(open, denial)
		}
	}
	return open
}
