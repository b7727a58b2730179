package mirror

import (
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
)

// A revocation at the live site must hold at both sites, whichever of them has made the rule. This
// file decides which rules a mirror counts as its own although it has not created them, and which
// of the source's rules it must not copy because they came from here.
//
// A mirror inherits the rules of deleted mirrors of its source. When it has adopted topics, it also
// takes over the rules that both sites have, and those that the source had copied from here. The
// ordinary plan then removes the ones that the source has revoked. A rule that the source had
// copied from here, and that was revoked here, is withheld until the source drops it. All this is
// done once for each adoption, because the source's record of an ended mirror never changes: at a
// later poll it would make a new grant of the same rule look like the old copy. The record of a
// running mirror is current, so the rules in it are left alone at every poll. They are stored as
// withheld, because that mirror may end in a failover before it has seen a revocation here.
//
// Between two active sites, a failover turns the lost site's rules into copies of the other site's,
// and the return cannot tell that site's mirror to let go of them. So an adoption also takes over
// such copies. Both sites then count the rule as a copy, and a revocation at either of them holds.
// A Deny is not taken over in this way, because dropping its copy there would open this cluster.
//
// A returning site has two mirrors of the other one, and the one that stays inherits the rules of
// the return. The other site may adopt such a rule first. So a rule is inherited even if the source
// counts it as a copy, and one that is revoked here while it waits for its heir there is withheld.

// ruleKind is what planOrigins needs to know about either the ACLs or the quotas.
type ruleKind struct {
	matches  func(metadata.SecurityRecord) bool
	inScope  func(metadata.SecurityRecord) bool // whether a rule of this kind is within the mirror's reach
	known    bool                               // the source has listed its rules of this kind
	adopting bool
}

// maxOriginsTries is how often ReadRulesWithOrigins reads the rules while the source's mirrors change.
const maxOriginsTries = 5

// ReadRulesWithOrigins calls readRules, and returns the source's origins as they were during that call. A
// mirror there may copy a rule from here, or remove its copy, between any two requests, and the
// copy would then pass for a rule of the source's own. So the rules are read again until the
// origins before and after have the same version. If that does not happen, a rule in any of the
// answers counts as a copy.
func ReadRulesWithOrigins(readOrigins func() (Origins, error), readRules func()) (Origins, error) {
	before, err := readOrigins()
	var seen []OriginRule
	for try := 0; err == nil && try < maxOriginsTries; try++ {
		readRules()
		var after Origins
		if after, err = readOrigins(); err == nil && after.Version == before.Version {
			return after, nil
		}
		seen, before = append(seen, before.Rules...), after
	}
	before.Rules = append(before.Rules, seen...)
	return before, err
}

// rulesMirroredFromHere returns the source's rules that a running mirror there has copied from this cluster.
func rulesMirroredFromHere(o Origins) map[metadata.SecurityRecord]bool {
	fromHere := map[metadata.SecurityRecord]bool{}
	for _, r := range o.Rules {
		if r.Running {
			fromHere[r.SecurityRecord] = true
		}
	}
	return fromHere
}

// planOrigins adds to the mirror's own rules, and works out the withheld rules, for one kind.
func (p *accessPlanner) planOrigins(k ruleKind) {
	adopting := k.adopting && k.known
	own := func(r metadata.SecurityRecord) {
		if k.matches(r) && hasRule(p.here, r) && k.inScope(r) {
			p.managed.add(r)
		}
	}
	take := func(r metadata.SecurityRecord) {
		if !p.fromHere[r] || adopting && !isDeny(r) {
			own(r)
		}
	}
	p.inheritable = slices.DeleteFunc(p.inheritable, func(r metadata.SecurityRecord) bool {
		inherits := k.matches(r) && k.inScope(r) && !p.namesLocalTopic(r)
		if inherits {
			own(r)
		}
		return inherits
	})
	recordIsCurrent := len(p.source.Origins.RunningTopics()) > 0
	var cameFromHere, recorded ruleSet
	for _, r := range p.mirror.Withheld {
		cameFromHere.add(r)
	}
	for _, r := range p.source.Origins.Rules {
		recorded.add(r.SecurityRecord)
		followsHere := r.Running || recordIsCurrent && p.managed.has[r.SecurityRecord]
		newerThanBackup := p.source.Origins.Restored && !hasKey(p.here, r.SecurityRecord)
		revokedHere := p.scope.Adopted && p.managed.has[r.SecurityRecord] && !hasKey(p.here, r.SecurityRecord)
		if adopting && !newerThanBackup || followsHere || revokedHere {
			cameFromHere.add(r.SecurityRecord)
		}
	}
	if adopting {
		for _, r := range slices.Concat(p.atSource.list, p.restoredRules(k)) {
			take(r)
		}
	}
	for _, r := range cameFromHere.list {
		if recorded.has[r] {
			take(r)
		} else if recordIsCurrent {
			continue // the source has removed its copy, so such a rule there is a new grant
		}
		if k.matches(r) && (p.fromHere[r] || !hasKey(p.here, r) && (!k.known || p.atSource.has[r])) {
			p.withheld.add(r)
		}
	}
}

// namesLocalTopic reports whether a rule is about one topic that is not the mirror's. An earlier
// mirror may have moved that topic here, so its ACLs must outlive a clean-up at the source.
func (p *accessPlanner) namesLocalTopic(r metadata.SecurityRecord) bool {
	a, ok := r.(metadata.ACL)
	return ok && !isWide(acl.Binding(a)) && p.filter.coversLocalTopic(acl.Binding(a))
}

// noteLocalOnlyRules lists the rules of this cluster that the source of adopted topics lacks, and that
// stay because the source never had them. That includes a wide ACL whose narrowed copy was revoked
// at the source, since it also applies to other topics or groups here.
func (p *accessPlanner) noteLocalOnlyRules() {
	const onlyHere = "exists only in this cluster, and is kept"
	note := func(r metadata.SecurityRecord, text string) {
		if p.sourceRule(r).IsAbsent() && !p.managed.has[r] {
			p.skip(r, text)
		}
	}
	revoked := map[metadata.SecurityRecord]bool{}
	for _, r := range p.source.Origins.Rules {
		revoked[r.SecurityRecord] = !p.atSource.has[r.SecurityRecord]
	}
	for b := range p.here.ACLs.All() {
		literal := p.filter.narrowed(b)
		switch i := slices.IndexFunc(literal, func(n acl.Binding) bool { return revoked[metadata.ACL(n)] }); {
		case i >= 0 && isWide(b):
			note(metadata.ACL(b), fmt.Sprintf("is kept and still applies to %q, although the source has revoked "+
				"its ACL for that name; to match the source, delete this cluster's ACL or replace it with "+
				"narrower ACLs",
				literal[i].Name))
		case p.filter.inScope(b) || len(literal) > 0:
			note(metadata.ACL(b), onlyHere)
		}
	}
	for q := range p.here.Quotas.All() {
		if p.quotaInScope(q) {
			note(q, onlyHere)
		}
	}
}
