package metasync

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// CutoverBlockers returns a note for each group that a cutover of some topics must wait for. These
// are the groups that have members at the source and consume one of the topics or have offsets in
// one, the groups that cannot be read, and the share groups that would receive already processed
// records again. Groups that the mirror's filters exclude do not count.
func (c *Syncer) CutoverBlockers(ctx context.Context, source *kgo.Client, topics []string) ([]kctlmsg.MirrorNote, error) {
	m, settings, err := c.mirror()
	if m == nil {
		return nil, err
	}
	q := sourcecluster.NewGroupQuery(m.Settings, settings, setOf(topics))
	r := q.Read(ctx, source)
	if r.Err != nil {
		return nil, r.Err
	}
	var waiting []kctlmsg.MirrorNote
	if r.Hidden {
		waiting = append(waiting, hiddenGroupsNote(r))
	}
	var open []*sourcecluster.Group
	for _, g := range r.All {
		if g.Err != nil {
			waiting = append(waiting, unreadNote(g))
		} else if g.Exists() && !g.IsEmpty() {
			open = append(open, g)
		}
	}
	members, err := sourcecluster.Members(ctx, source, open)
	if err != nil {
		return nil, err
	}
	for _, g := range open {
		if n, ok := consumesAnyOf(members[g.ID], g, q.Topics); ok {
			waiting = append(waiting, n)
		}
	}
	return capNotes(append(waiting, unconfirmedRedeliveries(m, r)...)), nil
}

// unconfirmedRedeliveries returns notes about the already processed records that a cutover would
// redeliver to share groups, if the user has not confirmed that.
func unconfirmedRedeliveries(m *metadata.Mirror, r sourcecluster.GroupQueryResult) (notes []kctlmsg.MirrorNote) {
	for _, g := range r.All {
		for _, entry := range mirror.RedeliveryEntries(g.ID, g.Finished) {
			mt, ok := m.Topic(entry.Topics[0])
			if ok && entry.BlocksCutover && mt.State == metadata.MirrorStateStopping && mt.Deletions == metadata.CutoverDeleteUnlessEmpty {
				notes = append(notes, noteOf(entry, kctlmsg.MirrorNoteShareRedelivery))
			}
		}
	}
	return notes
}

// consumesAnyOf returns a note, and true, if the group has members and uses one of the topics.
func consumesAnyOf(m sourcecluster.Membership, g *sourcecluster.Group, topics map[string]bool) (kctlmsg.MirrorNote, bool) {
	read := slices.DeleteFunc(slices.Clone(m.Topics), func(t string) bool { return !topics[t] })
	for tp := range g.Offsets { // offsets count too, as members show no topics during a rebalance
		read = append(read, tp.Topic)
	}
	if m.Count == 0 || len(read) == 0 {
		return kctlmsg.MirrorNote{}, false
	}
	n := groupNotef(g.ID, "consumes %s and still has active members on the source (%d)", slices.Min(read), m.Count)
	n.Topic = slices.Min(read)
	return n, true
}
