package broker

import (
	"cmp"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// CreateAcls, key 30, versions 0-3. The valid ACLs of a request take effect together; an existing one is not an error.
func (h aclAPI) createACLs(c *protocol.Call, req *kmsg.CreateACLsRequest) {
	ctx, cancel := adminContext(c, 0)
	defer cancel()
	failure := h.authorizeACLRequest(c, acl.Alter, fmt.Sprintf("%d ACLs", len(req.Creations)))
	invalid := make([]error, len(req.Creations))
	var valid []acl.Binding
	for i := 0; i < len(req.Creations) && failure == nil; i++ {
		b := bindingOf(&req.Creations[i])
		if invalid[i] = b.Check(); invalid[i] == nil {
			valid = append(valid, b)
		}
	}
	if len(valid) > 0 {
		failure = h.authz.Store.CreateACLs(ctx, valid)
		h.audit(c, valid, failure)
	}
	resp := kmsg.NewPtrCreateACLsResponse()
	for _, err := range invalid {
		err = cmp.Or(err, failure)
		resp.Results = append(resp.Results,
			kmsg.CreateACLsResponseResult{ErrorCode: codeOf(err), ErrorMessage: errorMessage(err)})
	}
	c.Reply(resp)
}

// audit records each ACL of a change. It does so after an error too, because a change that timed out may still commit.
func (h aclAPI) audit(c *protocol.Call, changed []acl.Binding, err error) {
	outcome := ""
	if err != nil {
		outcome = "; error: " + err.Error()
	}
	for _, b := range changed {
		h.authz.auditResult(c, b.Type, b.Name, b.String()+outcome, err)
	}
}

func bindingOf(in *kmsg.CreateACLsRequestCreation) acl.Binding {
	return acl.Binding{
		Type: acl.ResourceType(in.ResourceType), Name: in.ResourceName, Pattern: acl.PatternType(in.ResourcePatternType),
		Principal: in.Principal, Host: in.Host, Operation: acl.Operation(in.Operation), Permission: acl.Permission(in.PermissionType),
	}
}
