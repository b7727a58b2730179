package mirror

import (
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/quota"
)

// This file plans a mirror's quotas. A quota throttles a client regardless of which topics it uses.
// A mirror with a filter therefore copies only the quotas of users who appear in its ACLs and have
// no other local permission.

// quotaKey returns a quota without its value.
func quotaKey(q metadata.Quota) metadata.Quota { return metadata.Quota{Entity: q.Entity, Key: q.Key} }

// findQuotaUsers reduces p.allowed to the principals whose quotas are in the mirror's scope. The
// ACLs must have been planned first.
func (p *accessPlanner) findQuotaUsers() {
	for _, b := range FilterACLs(p.managed.list) {
		if b.Permission == acl.Allow {
			p.allowed[b.Principal] = true
		}
	}
	for b := range p.here.ACLs.All() {
		if b.Permission == acl.Allow && !p.managed.has[metadata.ACL(b)] && !p.filter.inScope(b) {
			delete(p.allowed, b.Principal)
		}
	}
	for _, principal := range p.scope.SuperUsers {
		delete(p.allowed, principal)
	}
}

func (p *accessPlanner) quotaInScope(q metadata.Quota) bool {
	user := q.Entity.User
	return p.filter.allQuotas || user.Scope == quota.ScopeExact && p.allowed["User:"+user.Name]
}

func (p *accessPlanner) planQuotas() {
	managed := map[metadata.Quota]bool{} // by key
	for _, r := range p.managed.list {
		switch q, ok := r.(metadata.Quota); {
		case !ok || !hasRule(p.here, q): // not a quota, or somebody has changed or removed it here
		case p.sourceRule(q).IsAbsent():
			p.Change.Delete = append(p.Change.Delete, q)
		case p.sourceRule(q).IsPresent():
			managed[quotaKey(q)] = true
		default:
			p.nextManaged.add(q)
		}
	}
	for _, r := range p.atSource.list {
		if q, ok := r.(metadata.Quota); ok {
			p.planQuota(q, managed[quotaKey(q)])
		}
	}
}

func (p *accessPlanner) planQuota(q metadata.Quota, managed bool) {
	now, exists := p.here.Quotas.Get(q)
	why := ""
	switch err := quota.ValidateRule(quota.Rule(q)); {
	case err != nil:
		why = "is not copied: " + err.Error()
	case managed:
		p.nextManaged.add(q)
		if now != q {
			p.Change.Put = append(p.Change.Put, q)
		}
	case now == q:
	case p.fromHere[q]:
		return
	case p.withheld.has[q]:
		why = withheldText
	case !p.quotaInScope(q):
		why = "is not copied, because it may throttle clients of other topics; set " + ACLsInclude + "=.* to copy " +
			"all ACLs and quotas"
	case exists:
		why = fmt.Sprintf("is not copied, because it is already set to %.15g in this cluster; the source has %.15g",
			now.Value, q.Value)
	default:
		p.addRule(q)
		p.noteEffectOfQuota(q)
	}
	if why != "" {
		p.skip(q, why)
		return
	}
	p.Quotas++
}

func (p *accessPlanner) noteEffectOfQuota(q metadata.Quota) {
	switch user := q.Entity.User; {
	case user.Scope != quota.ScopeExact:
		p.noteEffect(q, "is copied, and can throttle any user of this cluster")
	case p.usersHere[user.Name] || slices.Contains(p.scope.SuperUsers, "User:"+user.Name):
		p.noteEffect(q, "is copied, and throttles an existing user of this cluster")
	}
}
