package extras

import (
	"github.com/karstlog/karst/mirror/link/remote"
	"github.com/karstlog/karst/protocol/private"
)

// groupsReport counts the groups that were read, and names what could not be.
func groupsReport(r remote.Groups) (e private.MirrorExtras) {
	for _, p := range r.Unmatched {
		e.Skipped = append(e.Skipped, notef("The pattern %q selects no group: the source has none, it is excluded, "+
			"or the mirror's user lacks Describe on it.", p))
	}
	if r.Hidden {
		e.MissingRights = append(e.MissingRights, hiddenGroupsNote(r))
	}
	if r.Err != nil {
		e.Skipped = append(e.Skipped, notef("Some groups may be missing: %s.", r.Err))
	}
	for _, g := range r.All {
		switch {
		case g.Denied():
			e.MissingRights = append(e.MissingRights, unreadNote(g))
		case g.Err != nil:
			e.Skipped = append(e.Skipped, unreadNote(g))
		case len(g.Offsets) > 0:
			e.Groups++
		}
	}
	return e
}

func unreadNote(g *remote.Group) private.MirrorNote {
	if g.Denied() {
		n := groupNotef(g.ID, "is not copied: grant Describe on it at the source, or add it to groups.exclude")
		n.Kind = private.NoteDeniedGroups
		return n
	}
	return groupNotef(g.ID, "could not be read at the source: %s", g.Err)
}

func hiddenGroupsNote(r remote.Groups) private.MirrorNote {
	n := notef("Groups that the mirror's user may not describe are not copied: grant Describe on the group * " +
		"at the source, name the groups in groups.include, or set groups.exclude=.* to copy none.")
	if r.AllHidden() {
		n.Kind = private.NoteDeniedGroups
	}
	return n
}
