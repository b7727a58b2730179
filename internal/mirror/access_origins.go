package mirror

import (
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
)

// A rule that is revoked at the active site must be revoked at both sites, whichever of them
// created it. This file decides which rules a mirror manages although it did not create them, and
// which of the source's rules it must not copy because they originated in this cluster.
//
// A mirror inherits the rules of deleted mirrors of the same source. When it has adopted topics, it
// also takes over the rules that both sites have, and those that the source had copied from this
// cluster. The normal plan then removes the ones that the source has revoked. A rule that the
// source had copied from this cluster, and that has been revoked locally, is withheld (not copied
// back) until the source deletes it.
//
// This takeover happens only once per adoption, because the source's origins for an ended mirror
// never change: in a later poll, they would make a new grant of the same rule look like the old
// copy. The origins of a running mirror are current, so every poll skips the rules in them. Those
// rules are also stored as withheld, because the source's mirror may fail over before it has seen a
// local revocation.
//
// In an active-active setup, a failover turns the lost site's rules into copies of the other site's
// rules, and the failback cannot make that site's mirror release them. An adoption therefore takes
// over such copies too. Both sites then treat the rule as a copy, and a revocation at either site
// takes effect. A Deny is not taken over in this way, because deleting its copy at the other site
// would grant access to this cluster.
//
// A site that is failing back has two mirrors of the other site, and the permanent one inherits the
// rules of the failback mirror. The other site may adopt such a rule first. A rule is therefore
// inherited even if the source treats it as a copy, and a rule that is revoked locally before a
// mirror at the source has inherited it is withheld.

// ruleKind is what planOrigins needs to know about either the ACLs or the quotas.
type ruleKind struct {
	matches  func(metadata.SecurityRecord) bool
	inScope  func(metadata.SecurityRecord) bool // whether a rule of this kind is in the mirror's scope
	known    bool                               // the source has listed its rules of this kind
	adopting bool
}

// maxOriginsTries limits how often ReadRulesWithOrigins reads the rules while the source's mirrors
// keep changing.
const maxOriginsTries = 5

// ReadRulesWithOrigins calls readRules, and returns the source's origins as they were during that
// call. A mirror at the source may copy a rule from this cluster, or remove its copy, between any
// two requests, and the copy would then be mistaken for one of the source's own rules. The rules
// are therefore read again until the origins have the same version before and after the read. If
// that does not happen, a rule that appears in any of the responses counts as a copy.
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

// planOrigins extends the mirror's managed rules and determines the withheld rules, for either ACLs
// or quotas.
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

// namesLocalTopic reports whether a rule applies to a single topic that does not belong to the
// mirror. An earlier mirror may have migrated that topic to this cluster, so its ACLs must survive
// a cleanup at the source.
func (p *accessPlanner) namesLocalTopic(r metadata.SecurityRecord) bool {
	a, ok := r.(metadata.ACL)
	return ok && !isWide(acl.Binding(a)) && p.filter.coversLocalTopic(acl.Binding(a))
}

// noteLocalOnlyRules reports the local rules that the source of adopted topics does not have, and
// that are kept because the source never had them. This includes a wide ACL whose narrowed copy was
// revoked at the source, because the wide ACL also applies to other local topics or groups.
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
