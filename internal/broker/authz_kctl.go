package broker

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// WithKctlAuthorization wraps kctl's own APIs so that each checks its permission on the cluster,
// and adds kctlmsg.CheckACL.
func (g *Authorizer) WithKctlAuthorization(apis []protocol.API) []protocol.API {
	apis = append(slices.Clone(apis), kctlmsg.CheckACL.API(aclAPI{g}.checkACL))
	for i, api := range apis {
		op, ok := mustHavePermissions(api.Key)[acl.Cluster]
		if !ok { // the handler authorizes each group and topic
			continue
		}
		apis[i].Serve = func(c *protocol.Call) {
			if err := g.checkKctlRequest(c, op); err != nil {
				kctlmsg.ReplyDenied(c, err)
				return
			}
			api.Serve(c)
		}
	}
	return apis
}

// checkKctlRequest authorizes one of kctl's own requests. For a change, the audit log gets the
// request's JSON as the detail.
func (g *Authorizer) checkKctlRequest(c *protocol.Call, op acl.Operation) error {
	const maxDetail = 512
	body := kctlmsg.RedactForAudit(c.Key(), c.Body())
	if len(body) <= maxDetail && kctlmsg.IsDecommissionPoll(c.Key(), body) {
		op = acl.Describe
	}
	var intent kctlmsg.RequestEffect
	// Do not spend time decoding a long request that will be denied.
	if g.audits() && op == acl.Alter && (len(body) <= maxDetail || g.allows(c, op, acl.Cluster, acl.ClusterResourceName)) {
		intent = kctlmsg.RequestEffectOf(c.Key(), c.Body())
		g.pendingAuditOf(c).intent = intent
	}
	if intent.FirstRequest != nil {
		body = intent.FirstRequest
	}
	detail := markIfDryRun(intent.ReadOnly, string(body[:min(len(body), maxDetail)]))
	return g.checkChange(c, op, acl.Cluster, acl.ClusterResourceName, detail)
}

func (h aclAPI) checkACL(c *protocol.Call, question kctlmsg.CheckACLRequest) {
	q, err := parseACLQuery(question)
	if err != nil {
		kctlmsg.CheckACL.Reply(c, kctlmsg.ACLDecision{Failure: ToKctlFailure(err)})
		return
	}
	if h.authz.enforcesACLs() {
		h.syncMetadata(c)
	}
	readsGroups := h.authz != nil && h.authz.HasGroupClaims
	if !readsGroups { // no principal has groups on this broker
		q.Groups = nil
	}
	d := h.authz.Decide(q)
	resp := kctlmsg.ACLDecision{
		Allowed: d.Allowed, Basis: string(d.Reason), Group: d.GroupPrincipal(),
		HasGroupClaims: readsGroups,
	}
	if h.authz != nil && h.authz.AuthMethods != nil {
		resp.AuthMethods = h.authz.AuthMethods(q.Principal)
	}
	if d.ACL != nil {
		resp.ACL = d.ACL.String()
	}
	if h.authz.enforcesACLs() {
		me := aclRequestOf(c.Identity(), acl.Alter, acl.Cluster, acl.ClusterResourceName)
		resp.Caller = &kctlmsg.Caller{
			Principal: me.Principal, Groups: me.Groups, Host: me.Host,
			SuperUser: h.authz.Decide(me).Reason == acl.ReasonSuperUser, AllowIfNoACL: h.authz.Policy.AllowIfNoACL,
		}
	}
	kctlmsg.CheckACL.Reply(c, resp)
}

func parseACLQuery(in kctlmsg.CheckACLRequest) (q acl.Request, err error) {
	q = acl.Request{
		Principal: in.Principal, Operation: acl.Operation(in.Operation), Type: acl.ResourceType(in.ResourceType), Name: in.Resource,
	}
	q.Groups = in.Groups
	if slices.ContainsFunc(q.Groups, func(g string) bool { return !strings.HasPrefix(g, acl.GroupPrincipalPrefix) }) {
		return q, fmt.Errorf("%w: a group must have the form Group:NAME", errInvalidRequest)
	}
	if strings.HasPrefix(q.Principal, acl.GroupPrincipalPrefix) { // any member who has no ACLs of their own
		q.Principal, q.Groups = acl.WildcardPrincipal, append(q.Groups, q.Principal)
	}
	if q.Host, err = netip.ParseAddr(in.Host); err != nil && in.Host != "" && in.Host != acl.Wildcard {
		return q, fmt.Errorf("%w: host %q is not an IP address", errInvalidRequest, in.Host)
	}
	if q.Operation == acl.All {
		return q, fmt.Errorf("%w: the operation All cannot be checked; specify a single operation", errInvalidRequest)
	}
	return q, acl.Binding{
		Type: q.Type, Name: q.Name, Pattern: acl.Literal, Principal: q.Principal, Host: acl.Wildcard, Operation: q.Operation,
		Permission: acl.Allow,
	}.Check()
}
