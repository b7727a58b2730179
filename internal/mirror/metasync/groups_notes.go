package metasync

import (
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// groupsReport counts the groups that were read, and reports those that could not be read.
func groupsReport(r sourcecluster.GroupQueryResult) (e kctlmsg.MirrorMetadata) {
	for _, p := range r.Unmatched {
		e.Skipped = append(e.Skipped, notef("The pattern %q matches no group: the group does not exist on the "+
			"source, is excluded, or the mirror's user does not have Describe on it.", p))
	}
	if r.Hidden {
		e.MissingPermissions = append(e.MissingPermissions, hiddenGroupsNote(r))
	}
	if r.Err != nil {
		e.Skipped = append(e.Skipped, notef("Some groups may be missing: %s.", r.Err))
	}
	for _, g := range r.All {
		switch {
		case g.Denied():
			e.MissingPermissions = append(e.MissingPermissions, unreadNote(g))
		case g.Err != nil:
			e.Skipped = append(e.Skipped, unreadNote(g))
		case len(g.Offsets) > 0:
			e.Groups++
			for _, m := range mirror.RedeliveryEntries(g.ID, g.Finished) {
				e.Skipped = append(e.Skipped, noteOf(m, kctlmsg.MirrorNoteShareRedelivery))
			}
		}
	}
	return e
}

func unreadNote(g *sourcecluster.Group) kctlmsg.MirrorNote {
	if g.Denied() {
		return noteOf(mirror.DeniedGroupEntry(g.ID), kctlmsg.MirrorNoteDeniedGroups)
	}
	return groupNotef(g.ID, "could not be read from the source: %s", g.Err)
}

// hiddenGroupsNote returns the note about hidden groups. It prevents a mirror from being caught up
// only if the mirror copies no offsets at all, because a standby whose user can see only the
// relevant groups works as intended.
func hiddenGroupsNote(r sourcecluster.GroupQueryResult) kctlmsg.MirrorNote {
	if slices.ContainsFunc(r.All, (*sourcecluster.Group).Exists) {
		return mirror.HiddenGroupsEntry().ToMirrorNote("")
	}
	return mirror.HiddenGroupsEntry().ToMirrorNote(kctlmsg.MirrorNoteDeniedGroups)
}

// noteOf returns an entry about a group as a note that brokers can send to each other.
func noteOf(m kctlmsg.UnmirroredItem, kind string) kctlmsg.MirrorNote {
	n := m.ToMirrorNote(kind)
	n.Group = strings.ToValidUTF8(n.Group, "?")
	return n
}
