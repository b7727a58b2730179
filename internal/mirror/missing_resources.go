package mirror

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Even if the mirror has everything that the source exposes, clients can still fail after
// migrating: the source may store permissions and schemas outside the cluster, and may omit groups
// from its lists. The preview, `kctl mirror verify` and the cutover therefore inspect both clusters
// in the same way, and print the same report of missing resources. People stop reading a report
// that is never empty, so every entry requires evidence, and disappears once its advice has been
// followed. A cutover is blocked only by what cannot be fixed afterwards: group offsets, and
// records that a share group would process again. The status repeats the entries that require no
// additional request.

const (
	maxMissing = 100 // entries of one kind
	maxNamed   = 5   // names in one text
)

// ObservedResources is what was observed in both clusters, as the input of FindMissingResources. A
// part that was not inspected has its zero value.
type ObservedResources struct {
	View   controller.View
	Mirror *metadata.Mirror // a planned mirror has only a name and settings
	Err    error            // why the source could not be queried at all

	Topics      []string      // the topics to check, sorted
	WholeMirror bool          // Topics has all of the mirror's topics
	Others      []SourceTopic // the source's topics that the mirror neither has nor selects
	// Hidden has the topics that the mirror selects and that appear in the source's ACLs, but that
	// the mirror's user may not describe.
	Hidden    []HiddenTopic
	HiddenErr error

	Frozen map[string]bool // whether the source shows a topic as frozen

	Groups ObservedGroups
	Access *ObservedAccess
	// Schemas has, by topic, the schemas that a sample of its records refers to. SchemasErr
	// explains why topics are missing from it. Both are nil if the local registry serves the
	// source's own schemas topic.
	Schemas    map[string][]SchemaUse
	SchemasErr error
}

// FindMissingResources lists the resources that the source's clients will be missing in this
// cluster. Entries that block a cutover come first.
func FindMissingResources(o ObservedResources) (all []kctlmsg.UnmirroredItem) {
	switch {
	case o.Err != nil:
		return []kctlmsg.UnmirroredItem{uncheckedEntry(kctlmsg.UnmirroredKindUnknown,
			"whether this cluster is ready for the source cluster's clients", o.Err)}
	case o.Mirror == nil:
		return nil
	}
	for _, some := range [][]kctlmsg.UnmirroredItem{
		o.missingGroups(), o.redeliveries(), o.missingPermissions(), o.ineffectiveACLs(), o.missingSchemas(),
		o.hiddenTopics(), o.excludedByDefault(), o.overwrittenLimits(),
	} {
		if more := len(some) - maxMissing; more > 0 {
			some = append(some[:maxMissing], kctlmsg.UnmirroredItem{
				Kind: some[0].Kind, Text: fmt.Sprintf("%d more similar items are omitted",
					more), Advice: "fix the listed items first",
			})
		}
		all = append(all, some...)
	}
	return all
}

func uncheckedEntry(kind kctlmsg.UnmirroredKind, what string, err error) kctlmsg.UnmirroredItem {
	return kctlmsg.UnmirroredItem{
		Kind: kind, Unknown: true, Text: fmt.Sprintf("cannot determine %s: %v", what, err),
		Advice: "try again, and if the check times out, select fewer topics with --topics",
	}
}

// HiddenTopic is a topic name or prefix for which the source does not reveal whether such topics
// exist.
type HiddenTopic struct {
	Name     string
	Prefixed bool
}

// MissingEntry returns the entry for h in the report of missing resources.
func (h HiddenTopic) MissingEntry() kctlmsg.UnmirroredItem {
	what, otherwise := "a topic named ", "exclude the topic if no client needs it"
	if h.Prefixed { // excluding the prefix would also stop mirroring the visible topics
		what, otherwise = "topics whose names begin with ", "remove those topics from "+TopicsInclude
	}
	return kctlmsg.UnmirroredItem{
		Kind: kctlmsg.UnmirroredTopics, Topics: []string{h.Name}, Unknown: true,
		Text: "the source may have " + what + h.Name + ", which cannot be copied because the mirror's user " +
			"does not have the Describe permission",
		Advice: "grant that user Read (which implies Describe) and DescribeConfigs on the source, or " + otherwise,
	}
}

func (o ObservedResources) hiddenTopics() (all []kctlmsg.UnmirroredItem) {
	if o.HiddenErr != nil {
		all = append(all, uncheckedEntry(kctlmsg.UnmirroredTopics,
			"whether an ACL hides source topics from the mirror's user", o.HiddenErr))
	}
	for _, h := range o.Hidden {
		m := h.MissingEntry()
		if !h.Prefixed {
			m.Command = o.alterFilter(TopicsExclude, SplitPatterns(WithExclusion(o.Mirror.Settings, literalPatterns(m.Topics)[0])))
		}
		all = append(all, m)
	}
	return all
}

// defaultExclusion is the default exclusion that is meant for the brokers' own topics. Kafka
// Connect and other applications use such names too.
const defaultExclusion = "__.*"

// tieringTopic has the state of Apache Kafka's tiered storage, which no client reads.
const tieringTopic = "__remote_log_metadata"

// excludedByDefault reports the topics that are excluded only by defaultExclusion.
func (o ObservedResources) excludedByDefault() []kctlmsg.UnmirroredItem {
	if !o.WholeMirror || o.Mirror.State.MirroringEnded() {
		return nil
	}
	excluded := SplitPatterns(WithExclusion(o.Mirror.Settings, ""))
	excluded = slices.DeleteFunc(excluded, func(p string) bool { return p == defaultExclusion })
	excluded = append(excluded, tieringTopic)
	wider, _ := ParseSettings(map[string]string{ // the patterns were validated before they were stored
		TopicsInclude: o.Mirror.Settings[TopicsInclude], TopicsExclude: strings.Join(excluded, ","),
	})
	var names []string
	for _, t := range o.Others {
		if wider.SelectsTopic(t.Name) {
			names = append(names, t.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	advice := "to mirror such topics, set " + TopicsExclude + " to only the topics that you do not need " +
		"(such as Kafka's tiered storage metadata topic)"
	if o.filterNarrowsACLs() {
		advice += ", and set " + ACLsInclude + " to keep copying all ACLs"
	}
	return []kctlmsg.UnmirroredItem{{
		Kind: kctlmsg.UnmirroredTopics, Topics: names,
		Text: "the default exclusion pattern " + defaultExclusion + " prevents mirroring of " +
			listNames("topic", names),
		Advice:  advice,
		Command: o.alterFilter(TopicsExclude, excluded),
	}}
}

// alterFilter returns the command that sets a filter of topics or groups. A mirror's first such
// filter would also narrow the ACLs that it copies, which the command prevents.
func (o ObservedResources) alterFilter(setting string, patterns []string) string {
	flags := humanize.ShellQuote(setting + "=" + strings.Join(patterns, ","))
	if o.filterNarrowsACLs() {
		flags += " -c " + humanize.ShellQuote(ACLsInclude+"=.*")
	}
	return humanize.Command("kctl mirror alter %s -c %s", o.Mirror.Name, flags)
}

func (o ObservedResources) filterNarrowsACLs() bool {
	return !hasFilter(o.Mirror.Settings) && o.Mirror.Settings[ACLsInclude] == ""
}

// literalPatterns returns patterns for exactly these names, which SplitPatterns leaves as they are.
func literalPatterns(names []string) (patterns []string) {
	escape := strings.NewReplacer(",", `\x2c`, " ", `\x20`, `\*`, `\x2a`, `\+`, `\x2b`, `\{`, `\x7b`)
	for _, name := range names {
		patterns = append(patterns, escape.Replace(regexp.QuoteMeta(name)))
	}
	return patterns
}

// listNames returns a phrase such as "the topics a, b".
func listNames(noun string, names []string) string {
	if len(names) > 1 {
		noun += "s"
	}
	text := noun + " " + strings.Join(names[:min(len(names), maxNamed)], ", ")
	if more := len(names) - maxNamed; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
