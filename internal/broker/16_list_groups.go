package broker

import (
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// ListGroups, key 16, versions 0-5: the groups that this broker coordinates, sorted by id. Filters
// are case-insensitive.
// v4 states (KIP-518)
// v5 types (KIP-848)
func (h *groupAPI) listGroups(c *protocol.Call, req *kmsg.ListGroupsRequest) {
	resp := kmsg.NewPtrListGroupsResponse()
	wantsState, wantsType := groupFilter(req.StatesFilter), groupFilter(req.TypesFilter)
	err := h.groups.EachGroup(func(g *group.Group) {
		state, typ := g.State().String(), g.Type().String()
		if !wantsState(state) || !wantsType(typ) {
			return
		}
		out := kmsg.NewListGroupsResponseGroup()
		out.Group, out.ProtocolType, out.GroupState, out.GroupType = g.ID(), g.ProtocolType(), state, typ
		resp.Groups = append(resp.Groups, out)
	})
	if !h.authz.allows(c, acl.Describe, acl.Cluster, acl.ClusterResourceName) {
		visible := h.authz.filter(c, acl.Describe, acl.Group)
		resp.Groups = slices.DeleteFunc(resp.Groups, func(g kmsg.ListGroupsResponseGroup) bool { return !visible(g.Group) })
	}
	slices.SortFunc(resp.Groups, func(a, b kmsg.ListGroupsResponseGroup) int { return cmp.Compare(a.Group, b.Group) })
	resp.ErrorCode = responseCode(c, err)
	c.Reply(resp)
}

// groupFilter returns a function that reports whether a group's state or type is among names,
// ignoring case. An empty list matches everything. The check takes constant time.
func groupFilter(names []string) func(value string) bool {
	wanted := map[string]bool{}
	for _, name := range names {
		wanted[strings.ToLower(name)] = true
	}
	return func(value string) bool { return len(wanted) == 0 || wanted[strings.ToLower(value)] }
}
