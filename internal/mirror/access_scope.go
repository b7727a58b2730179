package mirror

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// An operator who mirrors one topic from a partner's cluster does not expect that cluster to
// control access to the other local topics. A mirror with a topic or group filter therefore copies
// a rule unchanged only if the rule applies to nothing but mirrored resources. A wider ACL is
// narrowed to one literal ACL for each mirrored topic or group that it covers. A mirror without
// filters copies all rules. So does a mirror with the setting acls.include, for the names that the
// setting selects, because the user has requested those explicitly.

// AccessScope is what this cluster knows, besides its own rules, when it plans a mirror's ACLs and
// quotas. A client that only compares two clusters needs to set only the first three fields.
type AccessScope struct {
	Topics      []string // the mirror's topics
	LocalTopics []string // the other topics of this cluster
	Groups      []string // the source's groups that have offsets in the mirror's topics
	SuperUsers  []string // the principals in super.users

	Past metadata.MirrorHistory // what deleted mirrors of the same source had copied
	// Adopted indicates that the mirror has adopted topics. AdoptACLs and AdoptQuotas indicate that
	// it has not compared its ACLs or its quotas with the source's since the adoption.
	Adopted, AdoptACLs, AdoptQuotas bool
}

// AccessScopeOf returns the scope of an existing mirror, except for Groups and SuperUsers.
func AccessScopeOf(im *metadata.Image, m *metadata.Mirror) AccessScope {
	var topics []string
	var s AccessScope
	for mt := range m.Topics() {
		if t, exists := im.Topic(mt.Name); !exists || t.ID == mt.ID {
			topics = append(topics, mt.Name)
		}
		if isActiveAdoption(mt) {
			s.Adopted = true
			s.AdoptACLs = s.AdoptACLs || !mt.Adopted.ACLsCompared
			s.AdoptQuotas = s.AdoptQuotas || !mt.Adopted.QuotasCompared
		}
	}
	return s.with(im, m.SourceID, topics)
}

func isActiveAdoption(mt *metadata.MirrorTopic) bool {
	return mt.Adopted.Millis != 0 && !mt.State.MirroringEnded()
}

// PlannedAccessScope is AccessScopeOf for a mirror that does not exist yet. It will adopt those of its topics
// that exist here.
func PlannedAccessScope(im *metadata.Image, sourceID string, topics []string) AccessScope {
	adopts := slices.ContainsFunc(topics, func(name string) bool {
		_, exists := im.Topic(name)
		return exists
	})
	return AccessScope{Adopted: adopts, AdoptACLs: adopts, AdoptQuotas: adopts}.with(im, sourceID, topics)
}

func (s AccessScope) with(im *metadata.Image, sourceID string, topics []string) AccessScope {
	s.Topics, s.Past = sortedNames(topics), metadata.MirrorsOf(im).History(sourceID)
	for t := range im.Topics() {
		if _, mirrored := slices.BinarySearch(s.Topics, t.Name); !mirrored {
			s.LocalTopics = append(s.LocalTopics, t.Name)
		}
	}
	return s
}

func sortedNames(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

// CopiesOnlyExclusiveACLs reports whether a mirror with these settings copies only the ACLs that
// apply exclusively to its topics and groups.
func CopiesOnlyExclusiveACLs(values map[string]string) bool {
	return hasFilter(values) && len(SplitPatterns(values[ACLsInclude])) == 0
}

func hasFilter(values map[string]string) bool {
	return filtersTopics(values) || !includesAll(values[GroupsInclude]) || len(SplitPatterns(values[GroupsExclude])) > 0
}

func filtersTopics(values map[string]string) bool {
	return !includesAll(values[TopicsInclude]) || slices.ContainsFunc(SplitPatterns(values[TopicsExclude]),
		func(p string) bool { return p != filterDefaults[TopicsExclude] && p != VendorTopicsPattern })
}

func includesAll(list string) bool {
	patterns := SplitPatterns(list)
	return len(patterns) == 0 || slices.Contains(patterns, ".*")
}

// ruleFilter selects the ACLs and quotas that a mirror may copy.
type ruleFilter struct {
	settings  Settings
	narrows   bool
	allQuotas bool
	// namedGroups indicates that the mirror may copy the ACLs of every group that its group filter
	// selects. Otherwise that filter has its default value, and a group is in scope only if it
	// consumes a mirrored topic.
	namedGroups bool

	topics, localTopics, groups  []string // sorted
	topicPrefixes, groupPrefixes prefixFilter
}

func newRuleFilter(m *metadata.Mirror, scope AccessScope) ruleFilter {
	values := m.Settings
	settings, _ := ParseSettings(values) // the settings were validated before they were stored
	r := ruleFilter{
		settings: settings, narrows: CopiesOnlyExclusiveACLs(values),
		namedGroups:   !includesAll(values[GroupsInclude]) || !filtersTopics(values),
		topics:        sortedNames(scope.Topics),
		localTopics:   sortedNames(scope.LocalTopics),
		topicPrefixes: newPrefixFilter(values, TopicsInclude, TopicsExclude),
		groupPrefixes: newPrefixFilter(values, GroupsInclude, GroupsExclude),
	}
	// Kafka treats quotas as settings of the cluster resource, so the filter must match that name.
	r.allQuotas = !hasFilter(values) || !r.narrows && settings.ACLs.Match(acl.ClusterResourceName)
	// A group keeps its copied ACLs while the source does not list it, or its offsets have expired.
	groups := slices.Clone(scope.Groups)
	for _, b := range FilterACLs(m.Managed) {
		if b.Type == acl.Group && !isWide(b) {
			groups = append(groups, b.Name)
		}
	}
	r.groups = slices.DeleteFunc(sortedNames(groups), func(name string) bool { return !settings.Groups.Match(name) })
	return r
}

// isWide reports whether an ACL can cover more than one name.
func isWide(b acl.Binding) bool { return b.Pattern != acl.Literal || b.Name == acl.Wildcard }

// inScope reports whether the mirror may copy an ACL unchanged.
func (r ruleFilter) inScope(b acl.Binding) bool {
	return r.settings.ACLs.Match(b.Name) && (!r.narrows || r.selects(b) && !r.coversLocalTopic(b))
}

// selects reports whether an ACL covers only topics or groups that the mirror copies, or would copy
// if the source had them.
func (r ruleFilter) selects(b acl.Binding) bool {
	switch {
	case b.Type == acl.Topic && !isWide(b):
		return r.settings.SelectsTopic(b.Name) || len(covered(b, r.topics)) > 0
	case b.Type == acl.Group && !isWide(b):
		return r.namedGroups && r.settings.Groups.Match(b.Name) || len(covered(b, r.groups)) > 0
	case b.Pattern != acl.Prefixed:
		return false
	case b.Type == acl.Topic:
		return r.topicPrefixes.selectsAll(b.Name)
	}
	return b.Type == acl.Group && r.namedGroups && r.groupPrefixes.selectsAll(b.Name)
}

func (r ruleFilter) coversLocalTopic(b acl.Binding) bool {
	return b.Type == acl.Topic && len(covered(b, r.localTopics)) > 0
}

// narrowed returns an ACL's effect on the mirror's topics or groups, as literal ACLs.
func (r ruleFilter) narrowed(b acl.Binding) (literal []acl.Binding) {
	var names []string
	switch b.Type {
	case acl.Topic:
		names = covered(b, r.topics)
	case acl.Group:
		names = covered(b, r.groups)
	}
	for _, name := range names {
		if name != acl.Wildcard && r.settings.ACLs.Match(name) { // a group can have the wildcard's name
			b.Pattern, b.Name = acl.Literal, name
			literal = append(literal, b)
		}
	}
	return literal
}

// covered returns the subset of the sorted names that an ACL's pattern matches.
func covered(b acl.Binding, names []string) []string {
	if b.Pattern == acl.Literal && b.Name == acl.Wildcard {
		return names
	}
	from, _ := slices.BinarySearch(names, b.Name)
	to := from
	for to < len(names) && b.MatchesResourceName(names[to]) {
		to++
	}
	return names[from:to]
}

// prefixFilter determines whether a filter selects every name with a given prefix. It understands
// only patterns such as `shop\..*`, and reports false if it cannot be sure.
type prefixFilter struct {
	included []string // every name with one of these prefixes is included
	excluded []string // every excluded name has one of these prefixes
}

func newPrefixFilter(values map[string]string, include, exclude string) (f prefixFilter) {
	patterns := func(name string) []string { return SplitPatterns(cmp.Or(values[name], filterDefaults[name])) }
	for _, p := range patterns(include) {
		if prefix := literalPrefix(p); p == regexp.QuoteMeta(prefix)+".*" {
			f.included = append(f.included, prefix)
		}
	}
	for _, p := range patterns(exclude) {
		f.excluded = append(f.excluded, literalPrefix(p))
	}
	return f
}

// literalPrefix returns a string with which every match of a pattern begins.
func literalPrefix(p string) string {
	compiled, err := lazyregexp.CompileBounded(p)
	if err != nil {
		return ""
	}
	prefix, _ := compiled.LiteralPrefix()
	return prefix
}

func (f prefixFilter) selectsAll(prefix string) bool {
	begins := func(start string) bool { return strings.HasPrefix(prefix, start) }
	mayMatch := func(start string) bool { return begins(start) || strings.HasPrefix(start, prefix) }
	return slices.ContainsFunc(f.included, begins) && !slices.ContainsFunc(f.excluded, mayMatch)
}

// ACLsBeyondScope returns the ACLs that a mirror has created although they apply to more than its
// topics and groups. Either an earlier release copied them, or the filters or the local topics have
// changed since. Allow rules come first, so that deleting the ACLs in this order never widens
// access.
func ACLsBeyondScope(im *metadata.Image, m *metadata.Mirror) (acls []kctlmsg.MirrorACL) {
	if len(m.Managed) == 0 || !CopiesOnlyExclusiveACLs(m.Settings) {
		return nil
	}
	r := newRuleFilter(m, AccessScopeOf(im, m))
	wide := slices.DeleteFunc(FilterACLs(m.Managed), func(b acl.Binding) bool {
		// After mirroring has ended, the applications create their new topics in this cluster.
		movedHere := m.State.MirroringEnded() && b.Pattern == acl.Prefixed
		return !im.Security().ACLs.Has(b) || r.selects(b) && (movedHere || !r.coversLocalTopic(b))
	})
	slices.SortStableFunc(wide, func(a, b acl.Binding) int { return cmp.Compare(b.Permission, a.Permission) })
	for _, b := range wide {
		acls = append(acls, kctlmsg.MirrorACL{
			Permission: b.Permission.String(), Principal: b.Principal, Host: b.Host, Operation: b.Operation.String(),
			Type: b.Type.String(), Name: b.Name, Prefixed: b.Pattern == acl.Prefixed, Text: b.String(),
		})
	}
	return acls
}

// remainingAccess returns the notes that list the rules which remain after the mirror is deleted.
func (t TopicSelection) remainingAccess() (notes []kctlmsg.MirrorNote) {
	acls, quotas := 0, 0
	for _, r := range t.Mirror.Managed {
		switch {
		case !hasRule(t.Image.Security(), r):
		case isACL(r):
			acls++
		default:
			quotas++
		}
	}
	if acls+quotas > 0 {
		notes = append(notes, kctlmsg.MirrorNote{Text: fmt.Sprintf(
			"%s and %s copied from the source remain in effect; list them with `kctl acl list` and `kctl quota list`",
			humanize.Count(acls, "ACL"), humanize.Count(quotas, "quota"))})
	}
	for _, b := range ACLsBeyondScope(t.Image, t.Mirror) {
		text := fmt.Sprintf("ACL %.200q remains in effect, and covers more than the mirror's topics and groups", b.Text)
		notes = append(notes, kctlmsg.MirrorNote{Text: text})
	}
	return notes
}
