package mirror

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/security/acl"
	"github.com/karstlog/karst/security/quota"
)

// A mirror adds the source's ACLs and quotas to this cluster, and removes them when the source
// does. Making the two clusters equal would delete the rules that this cluster has of its own. So
// the mirror stores a list of the rules that it has created (Made), and changes or removes no
// others: a rule that was here before, or a quota that somebody has changed here, belongs to the
// operator. If the source does not list its ACLs or quotas, as when a permission is missing, the
// copied ones stay as they are.

// SourceAccess is what the source says about its ACLs, quotas and users.
type SourceAccess struct {
	ACLs        []acl.Binding
	ACLsKnown   bool // false if the source did not list its ACLs
	Quotas      []quota.Rule
	QuotasKnown bool
	Users       []string // the users that have a SCRAM credential
}

// AccessPlan is the change that brings this cluster's ACLs and quotas up to date with the source.
type AccessPlan struct {
	Change  metadata.AlterSecurity
	Made    []metadata.Record // the rules that the mirror has created, after the change
	Differs bool              // Change is not empty or Made has changed, so the plan must be proposed

	ACLs, Quotas int      // how many of the source's rules exist here after the change
	Users        []string // the source's users that have no SCRAM credential here, sorted
	Skipped      []string // a sentence for each rule that is not copied
}

// PlanAccess compares the source's ACLs and quotas with this cluster's. For a mirror that does not
// exist yet, m is the zero Mirror.
func PlanAccess(source SourceAccess, filter Filter, m *metadata.Mirror, here *metadata.Security) AccessPlan {
	p := accessPlanner{mirror: m, here: here, users: map[string]bool{}}
	for _, user := range source.Users {
		p.users[user] = true
	}
	p.planACLs(source, filter)
	p.planQuotas(source)
	for c := range here.Users.All() {
		delete(p.users, c.User)
	}
	p.Users = slices.Sorted(maps.Keys(p.users))
	p.Differs = len(p.Change.Put)+len(p.Change.Delete) > 0 || len(p.Made) != len(m.Made)
	return p.AccessPlan
}

type accessPlanner struct {
	AccessPlan
	mirror *metadata.Mirror
	here   *metadata.Security
	users  map[string]bool
}

func (p *accessPlanner) planACLs(source SourceAccess, filter Filter) {
	wanted, made := map[acl.Binding]bool{}, map[acl.Binding]bool{}
	for _, b := range source.ACLs {
		wanted[b] = filter.Match(b.Name)
	}
	for _, r := range p.mirror.Made {
		a, ok := r.(metadata.ACL)
		switch b := acl.Binding(a); {
		case !ok:
		case wanted[b] || !source.ACLsKnown || p.isCutOver(b):
			p.Made, made[b] = append(p.Made, a), true
		case p.here.ACLs.Has(b):
			p.Change.Delete = append(p.Change.Delete, a)
		}
	}
	for _, b := range source.ACLs {
		if !wanted[b] || p.isCutOver(b) {
			continue
		}
		wanted[b] = false // the source may list an ACL twice
		if err := b.Check(); err != nil {
			p.Skipped = append(p.Skipped, fmt.Sprintf("The ACL %.200q is not copied: %s.", b, err))
			continue
		}
		p.ACLs++
		p.addUser(b.Principal)
		if !p.here.ACLs.Has(b) {
			p.addRule(metadata.ACL(b), made[b])
		}
	}
}

// isCutOver reports whether an ACL names exactly one topic, and that topic's copy has ended. Such
// an ACL no longer follows the source, so that cleaning up there does not lock out the clients that
// have moved here.
func (p *accessPlanner) isCutOver(b acl.Binding) bool {
	t, ok := p.mirror.Topic(b.Name)
	return ok && b.Type == acl.Topic && b.Pattern == acl.Literal && t.State.Ended()
}

// addUser notes the user of an ACL as one who may need a password here. It leaves out the
// principals that have none: the wildcard, the anonymous user, and the subjects of certificates.
func (p *accessPlanner) addUser(principal string) {
	name, ok := strings.CutPrefix(principal, "User:")
	if ok && name != acl.Wildcard && name != "ANONYMOUS" && !strings.Contains(name, "=") {
		p.users[name] = true
	}
}

// addRule creates an ACL or quota in this cluster. listed says that the rule is already on the
// mirror's list of the rules that it has created.
func (p *accessPlanner) addRule(r metadata.Record, listed bool) {
	p.Change.Put, p.Change.IfAbsent = append(p.Change.Put, r), append(p.Change.IfAbsent, r)
	if !listed {
		p.Made = append(p.Made, r)
	}
}

func (p *accessPlanner) planQuotas(source SourceAccess) {
	keyOf := func(q quota.Rule) quota.Rule { return quota.Rule{Entity: q.Entity, Key: q.Key} }
	wanted, made := map[quota.Rule]bool{}, map[quota.Rule]bool{}
	for _, q := range source.Quotas {
		wanted[keyOf(q)] = quota.Check(q) == nil
	}
	for _, r := range p.mirror.Made {
		q, ok := r.(metadata.Quota)
		switch now, _ := p.here.Quotas.Get(q); {
		case !ok || now != q: // not a quota, or somebody has changed or removed it here
		case !source.QuotasKnown:
			p.Made = append(p.Made, q)
		case wanted[keyOf(quota.Rule(q))]:
			made[keyOf(quota.Rule(q))] = true
		default:
			p.Change.Delete = append(p.Change.Delete, q)
		}
	}
	for _, q := range source.Quotas {
		p.planQuota(metadata.Quota(q), made[keyOf(q)])
	}
}

func (p *accessPlanner) planQuota(q metadata.Quota, made bool) {
	skip := func(why string) {
		p.Skipped = append(p.Skipped, fmt.Sprintf("The quota %.100s of %.200s is not copied: %s.",
			q.Key, quota.Describe(quota.Parts(q.Entity)), why))
	}
	now, exists := p.here.Quotas.Get(q)
	switch err := quota.Check(quota.Rule(q)); {
	case err != nil:
		skip(err.Error())
		return
	case !exists:
		p.addRule(q, false)
	case made:
		p.Made = append(p.Made, q)
		if now != q {
			p.Change.Put = append(p.Change.Put, q)
		}
	case now != q:
		skip(fmt.Sprintf("it was set to %.15g here, and is %.15g at the source", now.Value, q.Value))
		return
	}
	p.Quotas++
}
