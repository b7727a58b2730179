package mirror

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// `kctl mirror verify` reads the source's settings, ACLs and quotas, and a broker compares them
// with this cluster's. Requiring equality would report everything that a mirror omits
// intentionally, and kctl cannot see the mirror's stored state. The comparison therefore plans a
// poll without applying it: whatever the poll would change is a difference, and any other
// inequality is only a note. After mirroring has ended, clients may change anything locally, so
// nothing counts as a difference any more.

// Compare compares the parts of the source that q contains with this cluster, and returns the
// results. It ignores p.Source. superUsers is AccessScope.SuperUsers.
func (p SourceSnapshot) Compare(q kctlmsg.CompareMirrorRequest, superUsers []string) (found []kctlmsg.MirrorFinding) {
	for _, t := range q.Topics {
		for _, f := range p.compareSettings(t) {
			f.Topic = t.Name
			found = append(found, f)
		}
	}
	for _, g := range q.Groups {
		found = append(found, p.compareGroupSettings(g)...)
	}
	if q.ACLsKnown || q.QuotasKnown {
		found = append(found, p.compareAccess(q, superUsers)...)
	}
	return found
}

func (p SourceSnapshot) compareSettings(t kctlmsg.SourceTopicSettings) (found []kctlmsg.MirrorFinding) {
	mt, known := p.Mirror.Topic(t.Name)
	topic, exists := p.View.Image.Topic(t.Name)
	if !known || !exists || topic.ID != mt.ID {
		return []kctlmsg.MirrorFinding{kctlmsg.MirrorFindingIncomplete.NewFinding("not compared: the topic is not mirrored")}
	}
	source := withTimestampLimits(t.Settings)
	plan, local := p.planSettings(source, mt, nil), p.topicLayers(t.Name)
	for _, reason := range plan.skipped {
		found = append(found, kctlmsg.MirrorFindingIntended.NewFinding("topic %s: %s", t.Name, reason))
	}
	for _, name := range slices.Sorted(maps.Keys(source)) {
		s := source[name]
		have, known := local.TopicValue(name)
		if !known || isFreeze(name, s.Value) || local.TopicValueEquals(name, s.Value) {
			continue
		}
		_, isPending := findSetting(plan.pending, name)
		isDue := !plan.after.TopicValueEquals(name, have.Value)
		carry, harm := config.CopyPolicyOf(config.ScopeTopic, name), have.Option.DescribeLostGuarantee(have.Value, s.Value)
		unequal := fmt.Sprintf("%s is %s on the source and %s in this cluster", name, s.Value, cmp.Or(have.Value, "not set"))
		switch {
		case mt.State.MirroringEnded() && (isDue || isPending):
			found = append(found, kctlmsg.MirrorFindingChanged.NewFinding("%s", unequal))
		case isDue:
			found = append(found, kctlmsg.MirrorFindingDiffers.NewFinding("%s", unequal))
		case isPending:
			found = append(found, kctlmsg.MirrorFindingIntended.NewFinding(
				"%s; the mirror applies the change after karst.mirror.delete.delay.ms", unequal))
		case harm != "":
			found = append(found, kctlmsg.MirrorFindingIntended.NewFinding("%s, so %s", unequal, harm))
		case s.Explicit || carry.IncludesBrokerDefault() || carry.AppliesToMirror() && have.Source == config.SourceTopic:
			found = append(found, kctlmsg.MirrorFindingIntended.NewFinding("%s, and the mirror does not change it", unequal))
		}
	}
	return found
}

func (p SourceSnapshot) compareGroupSettings(g kctlmsg.SourceGroupSettings) (found []kctlmsg.MirrorFinding) {
	change, skipped := GroupSettings{Group: g.Name, Values: Present(g.Values), UsedHere: g.UsedHere}.SyncCommand(p.View)
	kind := p.unappliedKind()
	if !g.Follows {
		kind = kctlmsg.MirrorFindingIntended
	}
	local := p.View.Image.Configs(metadata.Resource{Type: metadata.ResourceGroup, Name: g.Name})
	for _, name := range slices.Sorted(slices.Values(slices.AppendSeq(change.Delete, maps.Keys(change.Set)))) {
		if value, set := change.Set[name]; !set || value != local[name] {
			found = append(found, kind.NewFinding("%s of group %.200q is %s on the source and %s in this cluster",
				name, g.Name, cmp.Or(g.Values[name], "not set"), cmp.Or(local[name], "not set")))
		}
	}
	for _, reason := range skipped {
		found = append(found, kctlmsg.MirrorFindingIntended.NewFinding("group %.200q %s", g.Name, reason))
	}
	return found
}

// unappliedKind returns the kind of finding for a change at the source that the mirror has not
// applied. It depends on the state of the whole mirror.
func (p SourceSnapshot) unappliedKind() kctlmsg.MirrorFindingKind {
	if p.Mirror.State.MirroringEnded() {
		return kctlmsg.MirrorFindingChanged
	}
	return kctlmsg.MirrorFindingDiffers
}

func (p SourceSnapshot) compareAccess(q kctlmsg.CompareMirrorRequest, superUsers []string) (found []kctlmsg.MirrorFinding) {
	var source SourceAccess
	var atSource, managed ruleSet
	for _, r := range DecodeOrigins(kctlmsg.MirrorOriginsResponse{Rules: q.Rules}).Rules {
		atSource.add(r.SecurityRecord)
	}
	if q.ACLsKnown {
		source.ACLs = Present(slices.DeleteFunc(slices.Clone(atSource.list), isQuota))
	}
	if q.QuotasKnown {
		source.Quotas = Present(slices.DeleteFunc(slices.Clone(atSource.list), isACL))
	}
	if q.Origins != nil {
		source.Origins = DecodeOrigins(*q.Origins)
	}
	scope, here := AccessScopeOf(p.View.Image, p.Mirror), p.View.Image.Security()
	scope.Groups, scope.SuperUsers = q.Readers, superUsers
	plan := PlanAccess(source, scope, p.Mirror, here)
	for _, r := range plan.Change.Put {
		managed.add(r)
		found = append(found, p.unappliedKind().NewFinding("%s exists on the source, but not in this cluster", ruleWithValue(r)))
	}
	for _, r := range plan.Change.Delete {
		managed.add(r)
		found = append(found, p.unappliedKind().NewFinding("%s still exists in this cluster, but not on the source",
			ruleWithValue(r)))
	}
	for _, r := range plan.Managed {
		if atSource.has[r] && !managed.has[r] && !hasRule(here, r) { // revoked after its topic's cutover
			found = append(found, kctlmsg.MirrorFindingChanged.NewFinding("%s exists on the source, but not in this cluster",
				ruleWithValue(r)))
		}
		managed.add(r)
	}
	for _, text := range plan.Skipped {
		found = append(found, kctlmsg.MirrorFindingIntended.NewFinding("%s", text))
	}
	for _, r := range localRules(here, q) {
		if !scope.Adopted && !atSource.has[r] && !managed.has[r] { // after an adoption, the plan reports these
			found = append(found, kctlmsg.MirrorFindingIntended.NewFinding("%s exists only in this cluster", ruleWithValue(r)))
		}
	}
	return found
}

// EncodeRule converts an ACL or a quota to the form that kctlmsg.CompareMirrorRequest uses.
func EncodeRule(r metadata.SecurityRecord) kctlmsg.MirroredACLOrQuota {
	return OriginRule{SecurityRecord: r}.Encode()
}

// localRules returns this cluster's rules of the kinds that q compares.
func localRules(here *metadata.Security, q kctlmsg.CompareMirrorRequest) (rules []metadata.SecurityRecord) {
	if q.ACLsKnown {
		for b := range here.ACLs.All() {
			rules = append(rules, metadata.ACL(b))
		}
	}
	if q.QuotasKnown {
		for r := range here.Quotas.All() {
			rules = append(rules, r)
		}
	}
	return rules
}

func ruleWithValue(r metadata.SecurityRecord) string {
	if q, ok := r.(metadata.Quota); ok {
		return fmt.Sprintf("the %s with the value %.15g", describeRule(r), q.Value)
	}
	return "the " + describeRule(r)
}

// IsGapFiller reports whether b is an empty batch that a mirror has written in place of offsets
// that it could not copy.
func IsGapFiller(b batch.Batch) bool { return b.IsGapFiller() }
