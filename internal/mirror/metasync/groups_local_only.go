package metasync

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

// This file is the controller's side of handling local-only offsets: those that this cluster has
// and the source does not.
//
// If the source deletes a share group while the local controller changes, the group's start offsets
// can remain. The mirror's status then reports the group.

// localGroups are this cluster's groups by id, as their coordinators list them for a mirror.
type localGroups map[string]*wire.PbLocalGroup

func (l localGroups) hasOffsets(id, topic string) bool {
	return slices.ContainsFunc(l[id].GetTopics(), func(t *wire.PbLocalTopic) bool { return t.Name == topic })
}

// listLocal asks all coordinators for their groups. If some fail, it returns an error and the
// groups of the others.
func (c *Syncer) listLocal(ctx context.Context, version uint64) (all localGroups, err error) {
	for try := 1; ; try++ {
		byLeader := map[metadata.BrokerID][]int32{}
		if t, ok := c.o.Image().Topic(metadata.OffsetsTopic); ok {
			for i := range t.Partitions {
				byLeader[t.Partitions[i].Leader] = append(byLeader[t.Partitions[i].Leader], int32(i))
			}
		}
		all, err = localGroups{}, nil
		for to, partitions := range byLeader {
			q := &wire.PbCopyOffsets{Mirror: c.name, Version: version, List: partitions}
			a, failure := c.callCoordinator(ctx, to, q)
			switch {
			case failure != nil:
				err = failure
			case a.ListError != "":
				err = fmt.Errorf("broker %d: %s", to, a.ListError)
			}
			for _, g := range a.GetLocalGroups() {
				all[string(g.Id)] = g
			}
		}
		if err == nil || try == writeTries || !timeutil.Sleep(ctx.Done(), writeRetryDelay) {
			return all, err
		}
	}
}

// localOnlyGroup is a local group with the partitions for which the source returns no offset. It
// has the group's local type, which differs from the source's if the group was deleted there and
// its name was reused.
type localOnlyGroup struct {
	*sourcecluster.Group
	partitions []group.TopicPartition
}

func (r *groupsRound) findLocalOnly() (groups []localOnlyGroup) {
	for _, id := range slices.Sorted(maps.Keys(r.local)) {
		g, supplied := localOnlyGroup{Group: sourcecluster.NewGroup(id, r.local[id].Share)}, r.read.Group(id)
		for _, t := range r.local[id].Topics {
			for _, p := range t.Managed {
				tp := group.TopicPartition{Topic: t.Name, Partition: p}
				if r.query.Topics[t.Name] && (supplied.IsShare() != g.IsShare() || !supplied.Offset(tp).IsPresent()) {
					g.partitions = append(g.partitions, tp)
				}
			}
		}
		if len(g.partitions) > 0 {
			groups = append(groups, g)
		}
	}
	return groups
}

// syncRemovals has the coordinators remove the offsets that the source has removed, and correct the
// other local-only offsets. It reports whether there were any local-only offsets.
func (r *groupsRound) syncRemovals(ctx context.Context) bool {
	groups := r.findLocalOnly()
	failure := r.confirm(ctx, groups)
	var messages []*wire.PbSourceGroup
	for _, g := range groups {
		m := &wire.PbSourceGroup{Id: []byte(g.ID), Share: g.IsShare()}
		for _, tp := range g.partitions {
			offset := g.Offset(tp)
			m.Lacking = append(m.Lacking, &wire.PbLackingOffset{
				Topic: tp.Topic, Partition: tp.Partition, Confirmed: offset.IsAbsent(),
				CopiedFromHere: r.copiedFromHere(g.ID, tp.Topic),
			})
			if failure == nil && !offset.IsAbsent() && r.query.CanConfirmAbsentOffsets(r.read, g.Group) {
				failure = cmp.Or(offset.Err(),
					fmt.Errorf("group %.200q committed offsets on the source during the check", g.ID))
			}
		}
		messages = append(messages, m)
	}
	if failure != nil {
		r.wait(notef("Some committed offsets seem to have been deleted on the source. This cluster keeps them until "+
			"the mirror can confirm the deletion. The last check was inconclusive: %s.", failure))
	}
	r.send(ctx, messages)
	return len(groups) > 0
}

func (r *groupsRound) confirm(ctx context.Context, groups []localOnlyGroup) error {
	var asked []*sourcecluster.Group
	topics := map[string]uuid.UUID{}
	for _, g := range groups {
		if !r.query.CanConfirmAbsentOffsets(r.read, g.Group) {
			continue
		}
		asked = append(asked, g.Group)
		for _, tp := range g.partitions {
			if mt, ok := r.mirror.Topic(tp.Topic); ok {
				topics[tp.Topic] = mt.SourceID
			}
		}
	}
	return r.query.ConfirmAbsentOffsets(ctx, r.source, asked, topics)
}
