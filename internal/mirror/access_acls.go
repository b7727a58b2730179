package mirror

import (
	"fmt"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
)

// This file plans a mirror's ACLs. A Deny overrides every Allow, so omitting a Deny can give a user
// more access locally than at the source. A Deny that is not copied unchanged, for whatever reason,
// is therefore still copied for the names on which it overlaps a copied Allow. If the Deny cannot
// be stored, that Allow is not copied either.

// skippedACL is an ACL of the source that is not copied unchanged.
type skippedACL struct {
	acl.Binding
	why string // completes the note about the ACL; empty if no note is needed
}

func (p *accessPlanner) planACLs() {
	wanted, left := p.chooseACLs()
	for _, l := range left {
		if l.Permission == acl.Deny {
			p.preserveDeny(l.Binding, &wanted)
		}
	}
	for _, l := range left {
		switch a := metadata.ACL(l.Binding); {
		case wanted.has[a]:
			l.why = "would normally be skipped, but is copied anyway, because it restricts another copied ACL"
		case l.why != "" && p.managed.has[a] && p.here.ACLs.Has(l.Binding):
			l.why = "was copied earlier and remains in effect, although it covers more than the mirror's topics and groups"
		}
		if l.why != "" {
			p.skip(metadata.ACL(l.Binding), l.why)
		}
	}
	for _, b := range FilterACLs(p.managed.list) {
		switch a := metadata.ACL(b); {
		case wanted.has[a] || p.sourceRule(a).Err() != nil || isCutOver(p.mirror, b):
			p.nextManaged.add(a)
		case !p.here.ACLs.Has(b):
		case p.atSource.has[a] && p.filter.settings.ACLs.Match(b.Name): // clients may depend on it
			p.nextManaged.add(a)
			p.ACLs++
		default:
			p.Change.Delete = append(p.Change.Delete, a)
		}
	}
	for _, b := range FilterACLs(wanted.list) {
		if !wanted.has[metadata.ACL(b)] {
			continue
		}
		p.ACLs++
		p.addUser(b.Principal)
		if b.Permission == acl.Allow {
			p.allowed[b.Principal] = true
		}
		if !p.here.ACLs.Has(b) {
			p.addRule(metadata.ACL(b))
			p.noteEffectOfACL(b)
		}
	}
}

// chooseACLs returns the ACLs that this cluster should have, and the source's ACLs that are not
// copied unchanged.
func (p *accessPlanner) chooseACLs() (wanted ruleSet, left []skippedACL) {
	unrelated := 0
	for _, b := range FilterACLs(p.atSource.list) {
		a, why := metadata.ACL(b), ""
		switch err := b.Check(); {
		case p.fromHere[a] || isCutOver(p.mirror, b) || p.withheld.has[a] && p.hasWiderACL(b):
			continue
		case !p.filter.settings.ACLs.Match(b.Name):
		case err != nil:
			why = "is not copied: " + err.Error()
		case p.withheld.has[a]:
			why = withheldText
		case p.filter.inScope(b):
			wanted.add(a)
			continue
		default:
			if why = p.narrow(b, &wanted); why == "" {
				unrelated++
			}
		}
		left = append(left, skippedACL{b, why})
	}
	if unrelated > 0 {
		p.Skipped = append(p.Skipped, fmt.Sprintf("The mirror skips %s for topics and groups that are not mirrored.",
			humanize.Count(unrelated, "ACL")))
	}
	return wanted, left
}

// narrow adds to wanted a literal ACL for each of the mirror's topics or groups that b covers. It
// returns the text that completes the note about b, or "" if b applies only to names that the
// filters do not select.
func (p *accessPlanner) narrow(b acl.Binding, wanted *ruleSet) string {
	const advice = "; to copy the ACL unchanged, add its resource name to " + ACLsInclude
	literal := p.filter.narrowed(b)
	for _, n := range literal {
		if !isCutOver(p.mirror, n) {
			wanted.add(metadata.ACL(n))
		}
	}
	switch {
	case len(literal) > 0:
		return "is copied only for " +
			humanize.Count(len(literal), "mirrored "+strings.ToLower(b.Type.String())) + advice
	case p.filter.coversLocalTopic(b):
		return "is not copied, because it covers a local topic of this cluster" + advice
	case b.Type == acl.Group && !isWide(b) && p.filter.settings.Groups.Match(b.Name):
		return "is not copied, because the group has no offsets in the mirror's topics; add the group to " + GroupsInclude
	case !isWide(b) && (b.Type == acl.Topic || b.Type == acl.Group):
		return ""
	}
	return "is not copied, because it covers more than the mirror's topics and groups" + advice
}

// preserveDeny changes wanted so that none of its Allow rules permits what deny forbids.
func (p *accessPlanner) preserveDeny(deny acl.Binding, wanted *ruleSet) {
	storable := deny.Check() == nil
	for _, r := range wanted.list {
		allow, _ := r.(metadata.ACL) // wanted has only ACLs
		if allow.Permission != acl.Allow || !wanted.has[r] {
			continue
		}
		switch limit, meets := intersectDeny(deny, acl.Binding(allow)); {
		case !meets || isCutOver(p.mirror, limit):
		case storable:
			wanted.add(metadata.ACL(limit))
		default:
			wanted.has[r] = false
			p.skip(r, "is not copied, because a Deny ACL that restricts it cannot be stored")
		}
	}
}

// intersectDeny returns deny, restricted to the names that both ACLs cover. It returns false if
// they have no name or no user in common.
func intersectDeny(deny, allow acl.Binding) (acl.Binding, bool) {
	isOneUser := func(principal string) bool {
		return principal != acl.WildcardPrincipal && strings.HasPrefix(principal, "User:")
	}
	switch {
	case deny.Type != allow.Type,
		deny.Principal != allow.Principal && isOneUser(deny.Principal) && isOneUser(allow.Principal):
		return deny, false
	case deny.Pattern != acl.Literal && deny.Pattern != acl.Prefixed: // its names are unknown
		return deny, true
	case includes(deny, allow):
		deny.Pattern, deny.Name = allow.Pattern, allow.Name
		return deny, true
	}
	return deny, includes(allow, deny)
}

// includes reports whether outer covers every name that inner covers.
func includes(outer, inner acl.Binding) bool {
	isAll := func(b acl.Binding) bool { return b.Pattern == acl.Literal && b.Name == acl.Wildcard }
	return isAll(outer) || !isAll(inner) && outer.MatchesResourceName(inner.Name) && (isWide(outer) || !isWide(inner))
}

// hasWiderACL reports whether this cluster has an ACL of which b is a narrowed copy.
func (p *accessPlanner) hasWiderACL(b acl.Binding) bool {
	for wider := range p.here.ACLs.Find(acl.Filter{
		Type: b.Type, Name: &b.Name, Pattern: acl.Match, Principal: &b.Principal, Host: &b.Host,
		Operation: b.Operation, Permission: b.Permission,
	}) {
		if includes(wider, b) {
			return true
		}
	}
	return false
}

// isCutOver reports whether an ACL applies to exactly one topic, and mirroring of that topic has
// ended. Such an ACL no longer follows the source, so that a cleanup at the source does not lock
// out the clients that have migrated.
func isCutOver(m *metadata.Mirror, b acl.Binding) bool {
	t, ok := m.Topic(b.Name)
	return ok && b.Type == acl.Topic && b.Pattern == acl.Literal && t.State.MirroringEnded()
}

// addUser records the user of an ACL as one who may need a local password. It skips the principals
// that have no password: the wildcard, the anonymous user and certificate subjects.
func (p *accessPlanner) addUser(principal string) {
	name, ok := strings.CutPrefix(principal, "User:")
	if ok && name != acl.Wildcard && name != "ANONYMOUS" && !strings.Contains(name, "=") {
		p.users[name] = true
	}
}

func (p *accessPlanner) noteEffectOfACL(b acl.Binding) {
	a := metadata.ACL(b)
	switch {
	case b.Type == acl.Cluster:
		p.noteEffect(a, "is copied, and applies to this entire cluster")
	case p.filter.coversLocalTopic(b):
		p.noteEffect(a, "is copied, and covers this cluster's own topic "+covered(b, p.filter.localTopics)[0])
	case b.Pattern == acl.Literal && b.Name == acl.Wildcard:
		p.noteEffect(a, "is copied, and matches every resource name in this cluster")
	case b.Principal == acl.WildcardPrincipal:
		p.noteEffect(a, "is copied, and applies to every user of this cluster")
	}
}
