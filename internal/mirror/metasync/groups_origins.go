package metasync

import (
	"context"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/util/uuid"
)

// This file records, for each topic, the groups that the mirror has copied. After a failback, the
// other site removes its own offsets of such a group if this site does not have them. A group
// therefore enters the record only once its offsets exist locally, and leaves it when the mirror
// has removed them: an incomplete record only keeps an offset, but a wrong entry would lose one.
// The controller also keeps the record in memory, for the time between copying a group and the
// round that succeeds in storing that fact.

// groupMemory is what a Syncer remembers between rounds besides the source's offsets. groupsLock
// guards it.
type groupMemory struct {
	copied     map[uuid.UUID][]string // in addition to metadata.MirrorTopic.Groups, by the local topic's id
	configured []string               // in addition to metadata.MirrorHeader.ConfiguredGroups
}

// hasCopied reports whether the mirror has copied a group's offsets in a topic.
func (c *Syncer) hasCopied(id string, mt *metadata.MirrorTopic) bool {
	return containsSorted(mt.Groups, id) || containsSorted(c.memory.copied[mt.ID], id)
}

// copiedTopics returns the topics in which the mirror has copied a group, among those in which the
// group has offsets here.
func (r *groupsRound) copiedTopics(id string) (topics []string) {
	for _, t := range r.local[id].GetTopics() {
		if mt, ok := r.mirror.Topic(t.Name); ok && r.hasCopied(id, mt) {
			topics = append(topics, t.Name)
		}
	}
	return topics
}

// copiedFromHere reports whether the source had copied a group's offsets in a topic from here.
func (r *groupsRound) copiedFromHere(id, topic string) bool {
	origin, copied := r.origins.Topic(topic)
	mt, ok := r.mirror.Topic(topic)
	return copied && ok && origin.SourceID == mt.ID.String() && containsSorted(origin.Groups, id)
}

func containsSorted(sorted []string, s string) bool {
	_, found := slices.BinarySearch(sorted, s)
	return found
}

func sortedUnion(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

// rememberCopiedGroups records in memory the groups that their coordinators have accepted. It
// reports whether one of them had no local offsets when the round began.
func (r *groupsRound) rememberCopiedGroups(done []*sourcecluster.Group) (isNew bool) {
	added := map[uuid.UUID][]string{}
	for _, g := range done {
		for topic := range g.Topics {
			if mt, ok := r.mirror.Topic(topic); ok && r.query.Topics[topic] {
				added[mt.ID], isNew = append(added[mt.ID], g.ID), isNew || !r.local.hasOffsets(g.ID, topic)
			}
		}
	}
	for id, groups := range added {
		r.memory.copied[id] = sortedUnion(r.memory.copied[id], groups)
	}
	return isNew
}

// recordCopiedGroups updates the stored list of copied groups for the round's topics. outdated
// indicates that the round has added or removed offsets since it listed the local groups.
func (r *groupsRound) recordCopiedGroups(ctx context.Context, outdated bool) error {
	local := r.local
	if outdated {
		var err error
		if local, err = r.listLocal(ctx, r.mirror.Version); err != nil {
			return err
		}
	}
	record := map[uuid.UUID][]string{}
	for mt := range r.mirror.Topics() {
		if r.query.Topics[mt.Name] {
			ids := sortedUnion(mt.Groups, r.memory.copied[mt.ID])
			record[mt.ID] = slices.DeleteFunc(ids, func(id string) bool { return !local.hasOffsets(id, mt.Name) })
		}
	}
	maps.Insert(r.memory.copied, maps.All(record))
	err := r.alterMirror(ctx, func(v controller.View, m *metadata.Mirror) metadata.AlterMirror {
		changed := slices.DeleteFunc(slices.Collect(m.Topics()), func(mt *metadata.MirrorTopic) bool {
			ids, covered := record[mt.ID]
			return !covered || !mt.State.IsFetching() || slices.Equal(ids, mt.Groups)
		})
		return mirror.EditTopics(v.Image, m, changed, func(mt *metadata.MirrorTopic) { mt.Groups = record[mt.ID] })
	})
	if err == nil {
		for id := range record {
			delete(r.memory.copied, id)
		}
	}
	return err
}

// alterMirror calls decide with the current state of the mirror, and proposes the resulting change
// unless it is empty. After a conflict with another change, decide is called again.
func (c *Syncer) alterMirror(ctx context.Context, decide func(controller.View, *metadata.Mirror) metadata.AlterMirror,
) (err error) {
	for range maxConflictTries {
		v := c.o.View()
		m, ok := metadata.MirrorsOf(v.Image).Get(c.name)
		if !ok {
			return nil
		}
		change := decide(v, m)
		if change.IsEmpty() {
			return nil
		}
		if err = c.o.Propose(ctx, change); !controller.IsConflict(err) {
			break
		}
	}
	return err
}
