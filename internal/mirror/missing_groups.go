package mirror

import (
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ObservedGroups is what the source has shown of the groups that a mirror selects.
type ObservedGroups struct {
	All []ObservedGroup // sorted by id
	Err error           // why some could not be read
	// Hidden indicates that the source's ACLs may hide selected groups from its group list.
	Hidden bool
	// OnlyActive indicates that the source may list only groups that have members, and that
	// groups.include does not compensate by listing the groups explicitly.
	OnlyActive bool
}

// ObservedGroup is a group that exists at the source.
type ObservedGroup struct {
	ID     string
	Denied bool     // the mirror's user may not describe the group
	Topics []string // the observed topics in which the group has offsets
	// Finished has, for each of a share group's Topics, the number of records above the start
	// offsets that the group has already processed, or -1 if the source does not report it. No
	// request can determine which records they are.
	Finished map[string]int64
}

// MayHaveShareGroups reports whether a share group consumes one of the topics, or whether that is
// unknown.
func (o ObservedResources) MayHaveShareGroups() bool {
	return o.Err != nil || o.Groups.Err != nil ||
		slices.ContainsFunc(o.Groups.All, func(g ObservedGroup) bool { return len(g.Finished) > 0 })
}

// DeniedGroupEntry is the entry about a group that the mirror's user may not describe.
func DeniedGroupEntry(id string) kctlmsg.UnmirroredItem {
	return kctlmsg.UnmirroredItem{
		Kind: kctlmsg.UnmirroredGroups, Groups: []string{id}, BlocksCutover: true,
		Text: fmt.Sprintf("group %.200q is not copied, because the mirror's user is not authorized to describe it",
			id),
		Advice: "grant Describe on the group in the source cluster, or add the group to " + GroupsExclude,
	}
}

// HiddenGroupsEntry is the entry about the groups that the source may hide.
func HiddenGroupsEntry() kctlmsg.UnmirroredItem {
	return kctlmsg.UnmirroredItem{
		Kind: kctlmsg.UnmirroredGroups, Unknown: true, BlocksCutover: true,
		Text: "groups that the mirror's user is not authorized to describe are not copied, and they block a cutover",
		Advice: "grant Describe on group * in the source cluster, or list all groups to migrate in " + GroupsInclude +
			" (--groups)",
	}
}

func (o ObservedResources) missingGroups() (all []kctlmsg.UnmirroredItem) {
	var seen []string
	read := map[string]bool{}
	for _, g := range o.Groups.All {
		if g.Denied {
			all = append(all, DeniedGroupEntry(g.ID))
		}
		seen = append(seen, g.ID)
		for _, topic := range g.Topics {
			read[topic] = true
		}
	}
	var m kctlmsg.UnmirroredItem
	switch {
	case o.Groups.Err != nil:
		return append(all, uncheckedEntry(kctlmsg.UnmirroredGroups,
			"whether all groups and share group acknowledgements are copied", o.Groups.Err))
	case o.Groups.Hidden:
		m = HiddenGroupsEntry()
	case o.Groups.OnlyActive:
		m = kctlmsg.UnmirroredItem{
			Kind: kctlmsg.UnmirroredGroups, Unknown: true,
			Topics: slices.DeleteFunc(slices.Clone(o.Topics), func(topic string) bool { return read[topic] }),
			Text:   "the source lists only groups that have members, so the offsets of inactive groups may not be copied",
			Advice: "list all groups, both active and inactive, in " + GroupsInclude + " (--groups)",
		}
		if len(m.Topics) > 0 {
			m.Text += ", and no known group consumes " + listNames("topic", m.Topics)
		}
	default:
		return all
	}
	seen = append(seen, LiteralNames(o.Mirror.Settings[GroupsInclude])...)
	m.Groups = slices.Compact(slices.Sorted(slices.Values(seen)))
	patterns := literalPatterns(m.Groups)
	if !o.Groups.Hidden || len(patterns) == 0 { // the known groups are unlikely to be all that migrate
		patterns = append(patterns, "GROUPS")
	}
	m.Command = o.alterFilter(GroupsInclude, patterns)
	return slices.Insert(all, 0, m)
}

func (o ObservedResources) redeliveries() (all []kctlmsg.UnmirroredItem) {
	for _, g := range o.Groups.All {
		all = append(all, RedeliveryEntries(g.ID, g.Finished)...)
	}
	return slices.DeleteFunc(all, func(m kctlmsg.UnmirroredItem) bool {
		mt, known := o.Mirror.Topic(m.Topics[0])
		return known && mt.State.MirroringEnded()
	})
}

// RedeliveryEntries returns an entry for each topic in which a share group would receive already
// processed records again. finished is ObservedGroup.Finished.
func RedeliveryEntries(id string, finished map[string]int64) (all []kctlmsg.UnmirroredItem) {
	for _, topic := range slices.Sorted(maps.Keys(finished)) {
		m := kctlmsg.UnmirroredItem{
			Kind: kctlmsg.UnmirroredShareAcks, Topics: []string{topic}, Groups: []string{id},
			Advice: "let the group's consumers process the remaining records on the source",
		}
		switch n := finished[topic]; {
		case n == 0:
			continue
		case n < 0:
			m.Unknown = true
			m.Text = fmt.Sprintf("already processed records of topic %s may be redelivered to share group %.200q in "+
				"this cluster; the source does not report how many", topic, id)
		default:
			m.Count, m.BlocksCutover = n, true
			m.Text = fmt.Sprintf("share group %.200q would receive about %s of topic %s again in this cluster",
				id, humanize.Count(n, "already processed record"), topic)
			m.Advice += ", or run the cutover with --yes"
		}
		all = append(all, m)
	}
	return all
}
