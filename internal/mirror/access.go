package mirror

import (
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/quota"
)

// A mirror adds the source's ACLs and quotas to this cluster, and removes them when the source
// does. Making the two clusters identical would delete this cluster's own rules. The mirror
// therefore stores the list of rules that it has created or taken over (its managed rules), and
// never changes or removes any other. A rule that already existed locally, or a quota that somebody
// has changed locally, belongs to the operator. If the source does not list its ACLs or quotas, for
// example because a permission is missing, the copied rules remain unchanged.

// SourceAccess holds the ACLs and quotas that the source reports.
type SourceAccess struct {
	ACLs, Quotas Fact[[]metadata.SecurityRecord]
	Origins      Origins // what the source has copied from this cluster
}

// AccessPlan is the change that brings this cluster's ACLs and quotas up to date with the source.
type AccessPlan struct {
	Change metadata.AlterSecurity
	// Command applies Change, and stores what the mirror must remember. It is empty if nothing
	// differs.
	Command metadata.AlterMirror
	Managed []metadata.SecurityRecord // the mirror's managed rules after the change

	ACLs, Quotas int      // how many of the source's rules exist locally after the change
	Users        []string // users in the copied ACLs without a local SCRAM credential, sorted
	Skipped      []string // a message for each rule that is not copied unchanged, or is local only
	// Effects has a message for each rule that Change removes, and for each new rule that applies
	// to the whole cluster, to a wildcard, or to a local topic or user.
	Effects []string
}

// PlanAccess compares the source's ACLs and quotas with this cluster's. For a mirror that does not
// exist yet, m has only its Settings.
func PlanAccess(source SourceAccess, scope AccessScope, m *metadata.Mirror, here *metadata.Security) AccessPlan {
	p := newAccessPlanner(source, scope, m, here)
	p.planOrigins(ruleKind{
		matches: isACL, known: source.ACLs.IsPresent(), adopting: scope.AdoptACLs,
		inScope: func(r metadata.SecurityRecord) bool { return p.filter.inScope(acl.Binding(r.(metadata.ACL))) },
	})
	p.planACLs()
	p.findQuotaUsers()
	p.planOrigins(ruleKind{
		matches: isQuota, known: source.Quotas.IsPresent(), adopting: scope.AdoptQuotas,
		inScope: func(r metadata.SecurityRecord) bool { return p.quotaInScope(r.(metadata.Quota)) },
	})
	p.planQuotas()
	if scope.Adopted {
		p.noteLocalOnlyRules()
	}
	for _, r := range p.Change.Delete {
		p.noteEffect(r, "is removed from this cluster, because it no longer exists on the source")
	}
	maps.DeleteFunc(p.users, func(name string, _ bool) bool { return p.usersHere[name] })
	p.Users, p.Managed, p.Command = slices.Sorted(maps.Keys(p.users)), p.nextManaged.list, p.command()
	return p.AccessPlan
}

type accessPlanner struct {
	AccessPlan
	source SourceAccess
	scope  AccessScope
	mirror *metadata.Mirror
	here   *metadata.Security
	filter ruleFilter

	atSource  ruleSet
	quotaKeys map[metadata.Quota]bool          // the keys of the source's valid quotas
	fromHere  map[metadata.SecurityRecord]bool // see rulesMirroredFromHere

	managed, nextManaged ruleSet                   // the mirror's managed rules before and after the change
	withheld             ruleSet                   // as in metadata.MirrorHeader, after the change
	inheritable          []metadata.SecurityRecord // the rules of deleted mirrors that this one does not inherit

	users, usersHere map[string]bool // the users in copied ACLs, and those with a SCRAM credential here
	allowed          map[string]bool // the principals of the mirror's Allow rules
}

func newAccessPlanner(source SourceAccess, scope AccessScope, m *metadata.Mirror, here *metadata.Security,
) *accessPlanner {
	if scope.AdoptACLs { // a group that was deleted at the source may have lost its ACLs there too
		for _, name := range scope.Topics {
			t, _ := source.Origins.Topic(name)
			scope.Groups = append(slices.Clip(scope.Groups), t.Groups...)
		}
	}
	p := &accessPlanner{
		source: source, scope: scope, mirror: m, here: here, filter: newRuleFilter(m, scope),
		quotaKeys: map[metadata.Quota]bool{}, fromHere: rulesMirroredFromHere(source.Origins), inheritable: slices.Clone(scope.Past.Managed),
		users: map[string]bool{}, usersHere: SCRAMUsers(here), allowed: map[string]bool{},
	}
	for _, r := range slices.Concat(source.ACLs.Value(), source.Quotas.Value()) {
		p.atSource.add(r)
		if q, ok := r.(metadata.Quota); ok {
			p.quotaKeys[quotaKey(q)] = quota.ValidateRule(quota.Rule(q)) == nil
		}
	}
	for _, r := range m.Managed {
		p.managed.add(r)
	}
	return p
}

// sourceRule looks up an ACL at the source, or a quota with the same key and any valid value.
func (p *accessPlanner) sourceRule(r metadata.SecurityRecord) Fact[metadata.SecurityRecord] {
	if q, ok := r.(metadata.Quota); ok {
		return entryOf(p.source.Quotas, r, p.quotaKeys[quotaKey(q)])
	}
	return entryOf(p.source.ACLs, r, p.atSource.has[r])
}

// SCRAMUsers returns the set of the users that have a SCRAM credential.
func SCRAMUsers(s *metadata.Security) map[string]bool {
	users := map[string]bool{}
	for c := range s.Users.All() {
		users[c.User] = true
	}
	return users
}

// command returns one command that updates both the rules and the mirror's list of them, so that a
// crash cannot leave the two inconsistent.
func (p *accessPlanner) command() metadata.AlterMirror {
	c := p.mirror.NewAlterCommand()
	if len(p.Change.Put)+len(p.Change.Delete) > 0 {
		c.With = []metadata.Command{p.Change}
	}
	if !p.nextManaged.equals(p.mirror.Managed) || !p.withheld.equals(p.mirror.Withheld) {
		head := p.mirror.MirrorHeader
		head.Managed, head.Withheld, c.Header = p.nextManaged.list, p.withheld.list, &head
	}
	if len(p.inheritable) < len(p.scope.Past.Managed) {
		past := p.scope.Past
		past.Managed, c.History = p.inheritable, &past
	}
	for mt := range p.mirror.Topics() {
		acls := p.source.ACLs.IsPresent() && !mt.Adopted.ACLsCompared
		quotas := p.source.Quotas.IsPresent() && !mt.Adopted.QuotasCompared
		if isActiveAdoption(mt) && (acls || quotas) {
			next := *mt
			next.Adopted.ACLsCompared = acls || mt.Adopted.ACLsCompared
			next.Adopted.QuotasCompared = quotas || mt.Adopted.QuotasCompared
			c.Put = append(c.Put, next)
		}
	}
	return c
}

// addRule creates an ACL or quota in this cluster.
func (p *accessPlanner) addRule(r metadata.SecurityRecord) {
	p.Change.Put, p.Change.IfAbsent = append(p.Change.Put, r), append(p.Change.IfAbsent, r)
	p.nextManaged.add(r)
}

const withheldText = "is not copied back, because it originated in this cluster and was later removed here; recreate " +
	"it here if it should apply"

func (p *accessPlanner) skip(r metadata.SecurityRecord, text string) {
	p.Skipped = append(p.Skipped, fmt.Sprintf("The %s %s.", describeRule(r), text))
}

func (p *accessPlanner) noteEffect(r metadata.SecurityRecord, text string) {
	p.Effects = append(p.Effects, fmt.Sprintf("The %s %s.", describeRule(r), text))
}

// describeRule describes an ACL or a quota for a message, without a leading article.
func describeRule(r metadata.SecurityRecord) string {
	if q, ok := r.(metadata.Quota); ok {
		return fmt.Sprintf("quota %.100s for %.200s", q.Key, quota.FormatEntity(quota.EntityParts(q.Entity)))
	}
	return fmt.Sprintf("ACL %.200q", acl.Binding(r.(metadata.ACL)))
}

// ruleSet is a set of ACLs and quotas that keeps their order. The zero value is empty.
type ruleSet struct {
	list []metadata.SecurityRecord
	has  map[metadata.SecurityRecord]bool
}

func (s *ruleSet) add(r metadata.SecurityRecord) {
	if s.has == nil {
		s.has = map[metadata.SecurityRecord]bool{}
	}
	if !s.has[r] {
		s.list, s.has[r] = append(s.list, r), true
	}
}

// equals reports whether the set has exactly these rules, in any order.
func (s *ruleSet) equals(rules []metadata.SecurityRecord) bool {
	return len(rules) == len(s.list) && !slices.ContainsFunc(rules, func(r metadata.SecurityRecord) bool { return !s.has[r] })
}

func isACL(r metadata.SecurityRecord) bool {
	_, ok := r.(metadata.ACL)
	return ok
}

func isDeny(r metadata.SecurityRecord) bool {
	a, ok := r.(metadata.ACL)
	return ok && a.Permission == acl.Deny
}

func isQuota(r metadata.SecurityRecord) bool { return !isACL(r) }

// FilterACLs returns the ACLs among rules, and omits the quotas.
func FilterACLs(rules []metadata.SecurityRecord) (acls []acl.Binding) {
	for _, r := range rules {
		if a, ok := r.(metadata.ACL); ok {
			acls = append(acls, acl.Binding(a))
		}
	}
	return acls
}

// hasRule reports whether a cluster has an ACL, or a quota with the same value.
func hasRule(s *metadata.Security, r metadata.SecurityRecord) bool {
	if q, ok := r.(metadata.Quota); ok {
		now, _ := s.Quotas.Get(q)
		return now == q
	}
	return hasKey(s, r)
}

// hasKey reports whether a cluster has an ACL, or a quota with any value.
func hasKey(s *metadata.Security, r metadata.SecurityRecord) bool {
	if q, ok := r.(metadata.Quota); ok {
		_, exists := s.Quotas.Get(q)
		return exists
	}
	return s.ACLs.Has(acl.Binding(r.(metadata.ACL)))
}
