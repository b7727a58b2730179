package broker

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/quota"
	"github.com/karstlog/karst/protocol"
)

// AlterClientQuotas, key 49, versions 0-1 (KIP-546). Each entity changes entirely or not at all. Removing a quota that is
// not set is not an error.
func (h *accountsAPI) alterQuotas(c *protocol.Call, req *kmsg.AlterClientQuotasRequest) {
	changes, errs := make([]quotaChange, len(req.Entries)), make([]error, len(req.Entries))
	first := map[metadata.QuotaEntity]int{}
	for i, e := range req.Entries {
		h.authz.setAuditEntry(c, entryAt(i))
		if changes[i], errs[i] = h.readQuotaChange(c, e, req.ValidateOnly); errs[i] != nil {
			continue
		}
		if j, duplicate := first[changes[i].entity]; duplicate {
			errs[i] = fmt.Errorf("%w: the entity appears twice in the request", quota.ErrInvalid)
			errs[j] = errs[i]
		}
		first[changes[i].entity] = i
	}
	var failed error
	if !req.ValidateOnly && slices.Contains(errs, nil) {
		failed = h.alterSecurity(c, func(s *metadata.Security, cmd *metadata.AlterSecurity) error {
			for i, change := range changes {
				if errs[i] == nil {
					change.addTo(cmd, s)
				}
			}
			return nil
		})
	}
	resp := kmsg.NewPtrAlterClientQuotasResponse()
	for i, e := range req.Entries {
		err := cmp.Or(errs[i], failed)
		out := kmsg.AlterClientQuotasResponseEntry{ErrorCode: codeOf(err), ErrorMessage: errorMessage(err)}
		for _, p := range e.Entity {
			out.Entity = append(out.Entity, kmsg.AlterClientQuotasResponseEntryEntity{Type: p.Type, Name: p.Name})
		}
		resp.Entries = append(resp.Entries, out)
	}
	c.Reply(resp)
}

// quotaChange is the validated change of one entity.
type quotaChange struct {
	entity metadata.QuotaEntity
	set    []metadata.SecurityRecord
	remove map[string]bool // for each key in the request, whether it is removed
}

func (ch quotaChange) addTo(cmd *metadata.AlterSecurity, s *metadata.Security) {
	cmd.Put = append(cmd.Put, ch.set...)
	for k := quota.KindProduce; k <= quota.KindConnection; k++ {
		if q, exists := s.Quotas.Get(metadata.Quota{Entity: ch.entity, Key: k.String()}); exists && ch.remove[q.Key] {
			cmd.Delete = append(cmd.Delete, q)
		}
	}
}

func (h *accountsAPI) readQuotaChange(c *protocol.Call, e kmsg.AlterClientQuotasRequestEntry, dry bool) (ch quotaChange, err error) {
	var parts []quota.Part
	for _, p := range e.Entity {
		parts = append(parts, quota.Part{Type: p.Type, Name: p.Name})
	}
	detail := markIfDryRun(dry, quota.FormatEntity(parts)+": "+describeQuotaOps(e.Ops))
	if err := h.authz.checkChange(c, acl.AlterConfigs, acl.Cluster, acl.ClusterResourceName, detail); err != nil {
		return ch, err
	}
	if ch.entity, err = quota.NewEntity(parts); err != nil {
		return ch, err
	}
	ch.remove = map[string]bool{}
	for _, op := range e.Ops {
		if _, duplicate := ch.remove[op.Key]; duplicate {
			return ch, fmt.Errorf("%w: key %.100q appears twice", quota.ErrInvalid, op.Key)
		}
		ch.remove[op.Key] = op.Remove
		if op.Remove {
			continue
		}
		q := metadata.Quota{Entity: ch.entity, Key: op.Key, Value: op.Value}
		if err := quota.ValidateRule(quota.Rule(q)); err != nil {
			return ch, err
		}
		ch.set = append(ch.set, q)
	}
	return ch, nil
}

func describeQuotaOps(ops []kmsg.AlterClientQuotasRequestEntryOp) string {
	words := make([]string, len(ops))
	for i, op := range ops {
		words[i] = "remove " + op.Key
		if !op.Remove {
			words[i] = fmt.Sprintf("set %s=%.15g", op.Key, op.Value)
		}
	}
	return strings.Join(words, ", ")
}
