package broker

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/quota"
	"github.com/karstlog/karst/protocol"
)

// DescribeClientQuotas, key 48, versions 0-1 (KIP-546).
func (h *accountsAPI) describeQuotas(c *protocol.Call, req *kmsg.DescribeClientQuotasRequest) {
	match, err := h.quotaFilter(c, req)
	if err != nil {
		c.Reply(&kmsg.DescribeClientQuotasResponse{ErrorCode: codeOf(err), ErrorMessage: errorMessage(err)})
		return
	}
	entries := []kmsg.DescribeClientQuotasResponseEntry{} // the Java client fails on null
	var last metadata.QuotaEntity
	for q := range h.currentSecurity(c).Quotas.All() { // sorted by entity
		if !match(q.Entity) {
			continue
		}
		if len(entries) == 0 || q.Entity != last {
			var e kmsg.DescribeClientQuotasResponseEntry
			for _, p := range quota.EntityParts(q.Entity) {
				e.Entity = append(e.Entity, kmsg.DescribeClientQuotasResponseEntryEntity{Type: p.Type, Name: p.Name})
			}
			entries, last = append(entries, e), q.Entity
		}
		e := &entries[len(entries)-1]
		e.Values = append(e.Values, kmsg.DescribeClientQuotasResponseEntryValue{Key: q.Key, Value: q.Value})
	}
	c.Reply(&kmsg.DescribeClientQuotasResponse{Entries: entries})
}

func (h *accountsAPI) quotaFilter(c *protocol.Call, req *kmsg.DescribeClientQuotasRequest) (func(metadata.QuotaEntity) bool, error) {
	if err := h.authz.checkCluster(c, acl.DescribeConfigs); err != nil {
		return nil, err
	}
	var components []quota.FilterComponent
	for _, r := range req.Components {
		if r.MatchType < kmsg.QuotasMatchTypeExact || r.MatchType > kmsg.QuotasMatchTypeAny {
			return nil, fmt.Errorf("%w: unknown match type %d in the filter", quota.ErrInvalid, r.MatchType)
		}
		if (r.MatchType == kmsg.QuotasMatchTypeExact) != (r.Match != nil) {
			return nil, fmt.Errorf("%w: an exact match requires a name, and other match types must not specify one",
				quota.ErrInvalid)
		}
		components = append(components, quota.FilterComponent{
			Type: r.EntityType, Name: r.Match, AnyName: r.MatchType == kmsg.QuotasMatchTypeAny,
		})
	}
	return quota.NewEntityFilter(components, req.Strict)
}
