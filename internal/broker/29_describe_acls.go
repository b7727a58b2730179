package broker

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// ACLStore keeps ACLs in the metadata log. cluster.SecurityAdmin implements it.
type ACLStore interface {
	WaitForLatest(ctx context.Context) error
	CreateACLs(ctx context.Context, acls []acl.Binding) error
	Alter(ctx context.Context, decide func(*metadata.Security) (metadata.AlterSecurity, error)) error
}

// aclAPI lists and changes ACLs. A change is in effect by the time its response is sent.
type aclAPI struct{ authz *Authorizer }

var errNoAuthorizer = errors.New("no authorizer is configured on the broker")

func (h aclAPI) apis() []protocol.API {
	return []protocol.API{protocol.NewAPI(0, 3, h.describeACLs), protocol.NewAPI(0, 3, h.createACLs), protocol.NewAPI(0, 3, h.deleteACLs)}
}

// syncMetadata waits until this broker has applied the ACL changes that other brokers have
// acknowledged. Without a quorum it times out, and the caller responds with the ACLs that this
// broker enforces.
func (h aclAPI) syncMetadata(c *protocol.Call) {
	const timeoutMillis = 3000
	ctx, cancel := adminContext(c, timeoutMillis)
	defer cancel()
	_ = h.authz.Store.WaitForLatest(ctx)
}

// authorizeACLRequest checks that ACLs are enabled and that the caller has the given permission on
// the cluster.
func (h aclAPI) authorizeACLRequest(c *protocol.Call, op acl.Operation, detail string) error {
	if !h.authz.enforcesACLs() {
		return errNoAuthorizer
	}
	return h.authz.checkChange(c, op, acl.Cluster, acl.ClusterResourceName, detail)
}

// DescribeAcls, key 29, versions 0-3 (KIP-140).
// v0 literal patterns only
// v1 pattern types (KIP-290)
// v3 users as resources (KIP-373)
func (h aclAPI) describeACLs(c *protocol.Call, req *kmsg.DescribeACLsRequest) {
	f := acl.Filter{
		Type: acl.ResourceType(req.ResourceType), Name: req.ResourceName, Pattern: acl.PatternType(req.ResourcePatternType),
		Principal: req.Principal, Host: req.Host, Operation: acl.Operation(req.Operation), Permission: acl.Permission(req.PermissionType),
	}
	resp := kmsg.NewPtrDescribeACLsResponse()
	if err := cmp.Or(h.authorizeACLRequest(c, acl.Describe, ""), f.Check()); err != nil {
		resp.ErrorCode, resp.ErrorMessage = codeOf(err), errorMessage(err)
		c.Reply(resp)
		return
	}
	h.syncMetadata(c)
	var last acl.Binding
	for b := range h.authz.ACLs().Find(f) {
		if b.Type != last.Type || b.Name != last.Name || b.Pattern != last.Pattern {
			resp.Resources = append(resp.Resources, kmsg.DescribeACLsResponseResource{
				ResourceType: kmsg.ACLResourceType(b.Type), ResourceName: b.Name,
				ResourcePatternType: kmsg.ACLResourcePatternType(b.Pattern),
			})
		}
		r := &resp.Resources[len(resp.Resources)-1]
		r.ACLs = append(r.ACLs, kmsg.DescribeACLsResponseResourceACL{
			Principal: b.Principal, Host: b.Host,
			Operation: kmsg.ACLOperation(b.Operation), PermissionType: kmsg.ACLPermissionType(b.Permission),
		})
		last = b
	}
	c.Reply(resp)
}
