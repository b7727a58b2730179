package broker

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// maxACLMatches bounds the ACLs in a DeleteAcls response. Kafka's limit is 10,000.
const maxACLMatches = 100_000

// DeleteAcls, key 31, versions 0-3. The response lists a deleted ACL under every filter that
// matches it.
func (h aclAPI) deleteACLs(c *protocol.Call, req *kmsg.DeleteACLsRequest) {
	ctx, cancel := adminContext(c, 0)
	defer cancel()
	d := aclDeletion{filters: make([]acl.Filter, len(req.Filters))}
	for i, f := range req.Filters {
		d.filters[i] = acl.Filter{
			Type: acl.ResourceType(f.ResourceType), Name: f.ResourceName, Pattern: acl.PatternType(f.ResourcePatternType),
			Principal: f.Principal, Host: f.Host, Operation: acl.Operation(f.Operation), Permission: acl.Permission(f.PermissionType),
		}
	}
	failure := h.authorizeACLRequest(c, acl.Alter, fmt.Sprintf("%d filters", len(req.Filters)))
	if failure == nil {
		failure = h.authz.Store.Alter(ctx, d.buildDeleteCommand)
		h.audit(c, d.deleted, failure)
	}
	resp := kmsg.NewPtrDeleteACLsResponse()
	for i, f := range d.filters {
		err := cmp.Or(failure, f.Check())
		out := kmsg.DeleteACLsResponseResult{ErrorCode: codeOf(err), ErrorMessage: errorMessage(err)}
		if err == nil {
			out.MatchingACLs = matchingACLs(d.matches[i])
		}
		resp.Results = append(resp.Results, out)
	}
	c.Reply(resp)
}

// aclDeletion holds the filters of a DeleteAcls request, and the ACLs that they matched in the
// latest attempt to delete.
type aclDeletion struct {
	filters []acl.Filter
	matches [][]acl.Binding // by filter
	deleted []acl.Binding   // without duplicates
}

func (d *aclDeletion) buildDeleteCommand(state *metadata.Security) (cmd metadata.AlterSecurity, _ error) {
	d.matches, d.deleted = make([][]acl.Binding, len(d.filters)), nil
	total := 0
	for i, f := range d.filters {
		d.matches[i] = slices.Collect(state.ACLs.Find(f))
		if total += len(d.matches[i]); total > maxACLMatches {
			return cmd, fmt.Errorf("%w: the filters match more than %d ACLs; use several requests", errInvalidRequest, maxACLMatches)
		}
	}
	seen := make(map[acl.Binding]bool, total)
	for _, b := range slices.Concat(d.matches...) {
		if !seen[b] {
			seen[b] = true
			cmd.Delete, d.deleted = append(cmd.Delete, metadata.ACL(b)), append(d.deleted, b)
		}
	}
	return cmd, nil
}

func matchingACLs(bindings []acl.Binding) []kmsg.DeleteACLsResponseResultMatchingACL {
	out := make([]kmsg.DeleteACLsResponseResultMatchingACL, len(bindings))
	for i, b := range bindings {
		out[i] = kmsg.DeleteACLsResponseResultMatchingACL{
			ResourceType: kmsg.ACLResourceType(b.Type), ResourceName: b.Name, ResourcePatternType: kmsg.ACLResourcePatternType(b.Pattern),
			Principal: b.Principal, Host: b.Host,
			Operation: kmsg.ACLOperation(b.Operation), PermissionType: kmsg.ACLPermissionType(b.Permission),
		}
	}
	return out
}
