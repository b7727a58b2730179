package broker

import (
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/errorstats"
)

// Authorizer enforces ACLs, and writes denials and changes to the audit log. A nil Authorizer
// allows everything and records nothing. Handlers call it before they validate a request, so that a
// denial does not reveal whether a resource exists.
type Authorizer struct {
	Policy     *acl.Policy     // nil: ACLs are disabled
	ACLs       func() *acl.Set // returns the current ACLs; takes no lock
	Store      ACLStore
	Audit      *audit.Logger
	ErrorStats *errorstats.Counters // records denied requests; may be nil

	HasGroupClaims bool // this broker reads group claims from OAuth tokens
	// AuthMethods returns the authentication methods that can yield a principal. It may be nil.
	AuthMethods func(principal string) []string
}

// The authorization errors, one for each error code.
var (
	errTopicDenied   = errors.New("topic authorization failed")
	errGroupDenied   = errors.New("group authorization failed")
	errClusterDenied = errors.New("cluster authorization failed")
	errTxnIDDenied   = errors.New("transactional id authorization failed")
	errTokenDenied   = errors.New("delegation token authorization failed")

	authorizationErrors = [...]error{
		acl.Topic: errTopicDenied, acl.Group: errGroupDenied, acl.Cluster: errClusterDenied, acl.TransactionalID: errTxnIDDenied,
		acl.DelegationToken: errTokenDenied, acl.User: errTokenDenied,
	}
)

// enforcesACLs reports whether ACLs are enabled, which corresponds to Kafka having an authorizer
// configured.
func (g *Authorizer) enforcesACLs() bool { return g != nil && g.Policy != nil }

// HealthCheckPrincipal is the principal with which the controller checks the cluster for findings.
// It may describe everything, but can neither read records nor change anything. No client can
// authenticate as it, because it does not have the prefix "User:". It arrives only on connections
// relayed by a broker, which is trusted to assert any principal anyway.
const HealthCheckPrincipal = protocol.HealthCheckPrincipal

// Decide evaluates a request against the current ACLs. It writes nothing to the audit log.
func (g *Authorizer) Decide(q acl.Request) acl.Decision {
	if !g.enforcesACLs() {
		return acl.Decision{Allowed: true, Reason: acl.ReasonNoAuthorizer}
	}
	if q.Principal == HealthCheckPrincipal {
		describes := q.Operation == acl.Describe || q.Operation == acl.DescribeConfigs
		return acl.Decision{Allowed: describes, Reason: HealthCheckPrincipal}
	}
	return g.Policy.Decide(g.ACLs(), q)
}

// AllowsAnyResource reports whether Decide allows a request for some resource name.
func (g *Authorizer) AllowsAnyResource(q acl.Request) bool {
	return !g.enforcesACLs() || g.Policy.AllowsAnyResource(g.ACLs(), q)
}

// PrincipalsGainingRead returns the principals that may read the topic to, but not the topic from.
// It never returns nil.
func (g *Authorizer) PrincipalsGainingRead(from, to string) []string {
	if !g.enforcesACLs() {
		return []string{}
	}
	return g.Policy.PrincipalsGainingRead(g.ACLs(), from, to)
}

func aclRequestOf(who *protocol.Identity, op acl.Operation, t acl.ResourceType, name string) acl.Request {
	return acl.Request{Principal: who.Principal, Groups: who.Groups, Host: who.Host, Operation: op, Type: t, Name: name}
}

// allows reports whether the caller has a permission, without writing to the audit log. It is for
// resources that the client did not name, such as the entries of a list.
func (g *Authorizer) allows(c *protocol.Call, op acl.Operation, t acl.ResourceType, name string) bool {
	return !g.enforcesACLs() || g.Decide(aclRequestOf(c.Identity(), op, t, name)).Allowed
}

// filter returns a function that reports whether the caller may perform op on a named resource. The
// function writes nothing to the audit log, always uses the current ACLs, and may be used after the
// call has ended.
func (g *Authorizer) filter(c *protocol.Call, op acl.Operation, t acl.ResourceType) func(name string) bool {
	who := c.Identity()
	return func(name string) bool { return g.Decide(aclRequestOf(who, op, t, name)).Allowed }
}

// check returns an error unless the caller has the permission. It audits a denial, and also an
// allowed change.
func (g *Authorizer) check(c *protocol.Call, op acl.Operation, t acl.ResourceType, name string) error {
	return g.checkChange(c, op, t, name, "")
}

// checkCluster calls check for the cluster resource.
func (g *Authorizer) checkCluster(c *protocol.Call, op acl.Operation) error {
	return g.check(c, op, acl.Cluster, acl.ClusterResourceName)
}

// checkAlterCluster requires Alter on the cluster, and describes the change for the audit log.
func (g *Authorizer) checkAlterCluster(c *protocol.Call, format string, args ...any) error {
	if g == nil {
		return nil
	}
	return g.checkChange(c, acl.Alter, acl.Cluster, acl.ClusterResourceName, fmt.Sprintf(format, args...))
}

// checkChange is check with a description of the change for the audit log.
func (g *Authorizer) checkChange(c *protocol.Call, op acl.Operation, t acl.ResourceType, name, detail string) error {
	if g == nil {
		return nil
	}
	q := aclRequestOf(c.Identity(), op, t, name)
	return g.enforce(c, q, g.Decide(q), detail)
}

// checkCreateTopic authorizes the creation of a topic. It accepts Create on the cluster or on the
// topic.
func (g *Authorizer) checkCreateTopic(c *protocol.Call, name, detail string) error {
	if g == nil {
		return nil
	}
	q := aclRequestOf(c.Identity(), acl.Create, acl.Topic, name)
	return g.enforce(c, q, g.decideCreateTopic(q), detail)
}

func (g *Authorizer) decideCreateTopic(q acl.Request) acl.Decision {
	onCluster := q
	onCluster.Type, onCluster.Name = acl.Cluster, acl.ClusterResourceName
	if d := g.Decide(onCluster); d.Allowed {
		return d
	}
	return g.Decide(q)
}

// checkIdempotentWrite authorizes an idempotent producer. It accepts IdempotentWrite on the cluster
// or Write on any topic (KIP-679).
func (g *Authorizer) checkIdempotentWrite(c *protocol.Call) error {
	q := aclRequestOf(c.Identity(), acl.IdempotentWrite, acl.Cluster, acl.ClusterResourceName)
	if g.Decide(q).Allowed || g.writesAnyTopic(q) {
		return nil
	}
	return g.checkCluster(c, acl.IdempotentWrite)
}

// writesAnyTopic reports whether the sender of q may write to at least one topic.
func (g *Authorizer) writesAnyTopic(q acl.Request) bool {
	q.Operation, q.Type = acl.Write, acl.Topic
	return g.AllowsAnyResource(q)
}

// checkAppChange is checkChange for a change that needs only a permission that ordinary
// applications have, such as an offset reset, which needs Read on the group. Each of the details
// gets a line in the audit log. Without details, it is the same as check.
func (g *Authorizer) checkAppChange(c *protocol.Call, op acl.Operation, t acl.ResourceType, name string, details ...string,
) error {
	if g == nil || len(details) == 0 {
		return g.check(c, op, t, name)
	}
	q := aclRequestOf(c.Identity(), op, t, name)
	d := g.Decide(q)
	for _, detail := range details {
		g.auditDecision(c, q, d, true, detail)
	}
	return g.denialError(c, q, d)
}

// enforce audits a decision and turns a denial into an error.
func (g *Authorizer) enforce(c *protocol.Call, q acl.Request, d acl.Decision, detail string) error {
	g.auditDecision(c, q, d, isAdminChange(c.Key(), q), detail)
	return g.denialError(c, q, d)
}

// isAdminChange reports whether a request uses the permission for an administrative change.
func isAdminChange(key int16, q acl.Request) bool {
	switch q.Operation {
	case acl.Create, acl.Delete, acl.Alter, acl.AlterConfigs, acl.CreateTokens:
		return true
	}
	return key == int16(kmsg.WriteTxnMarkers)
}

const validateOnlyMark = "validate only: "

// markIfDryRun marks the description of a change that is only validated.
func markIfDryRun(validateOnly bool, detail string) string {
	if validateOnly {
		return validateOnlyMark + detail
	}
	return detail
}

// operationsOmitted is the value of an authorized-operations field that the client did not request.
const operationsOmitted = -1 << 31

var operationsOf = [...][]acl.Operation{
	acl.Topic:   {acl.Read, acl.Write, acl.Create, acl.Delete, acl.Alter, acl.Describe, acl.DescribeConfigs, acl.AlterConfigs},
	acl.Group:   {acl.Read, acl.Delete, acl.Describe, acl.DescribeConfigs, acl.AlterConfigs},
	acl.Cluster: {acl.Create, acl.Alter, acl.Describe, acl.ClusterAction, acl.DescribeConfigs, acl.AlterConfigs, acl.IdempotentWrite},
}

// authorizedOperations returns the caller's authorized operations as a bit set (KIP-430). It is
// empty without Describe.
func (g *Authorizer) authorizedOperations(c *protocol.Call, asked bool, t acl.ResourceType, name string) (bits int32) {
	if !asked {
		return operationsOmitted
	}
	for _, op := range operationsOf[t] {
		if g.allows(c, op, t, name) {
			bits |= 1 << op
		} else if op == acl.Describe {
			return 0
		}
	}
	return bits
}

// topicAccess authorizes the partitions of a Produce or Fetch. Consecutive partitions of one topic
// share one ACL decision.
type topicAccess struct {
	authz *Authorizer
	set   *replica.Set
	op    acl.Operation

	decided bool
	name    string
	err     error
}

// check authorizes a partition that the request gave by name or by id; part is nil if it was not found. An unknown id
// has no name to check, and keeps the error of the lookup.
func (a *topicAccess) check(c *protocol.Call, part *replica.Partition, name string, id uuid.UUID) error {
	switch {
	case !a.authz.enforcesACLs():
		return nil
	case part != nil:
		name = part.Topic()
	case !id.IsZero():
		t, ok := a.set.Image().TopicByID(id)
		if !ok {
			return nil
		}
		name = t.Name
	}
	if !a.decided || name != a.name {
		a.decided, a.name, a.err = true, name, a.authz.check(c, a.op, acl.Topic, name)
	}
	return a.err
}
