package extras

import (
	"context"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/mirror"
)

// This file keeps, for each topic, the groups that the mirror has copied. After a return, the other
// site removes its own offsets of such a group if this one lacks them. So a group enters the record
// only once its offsets are here, and leaves it when the mirror has removed them: a record that
// says too little keeps an offset, but one that says too much would lose it. A cluster that keeps
// no origins has the record only in the controller's memory.

// groupMemory is what a Copier remembers between rounds besides the source's offsets. groupsLock
// guards it.
type groupMemory struct {
	copied      map[uuid.UUID][]string // in place of metadata.MirrorTopic.Groups, by the local topic's id
	hadSettings map[string]bool        // the groups that had settings at the source
}

// copiedGroups returns the sorted groups whose offsets in a topic the mirror has copied.
func (c *Copier) copiedGroups(mt *metadata.MirrorTopic) []string {
	if len(mt.Groups) > 0 {
		return mt.Groups
	}
	return c.memory.copied[mt.ID]
}

// copiedTopics returns the topics in which the mirror has copied a group, among those in which the
// group has offsets here.
func (r *groupsRound) copiedTopics(id string) (topics []string) {
	for _, t := range r.local[id].GetTopics() {
		if mt, ok := r.mirror.Topic(t.Name); ok && containsSorted(r.copiedGroups(mt), id) {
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

// recordCopiedGroups brings the record of the round's topics up to date. done are the groups that
// their coordinators have taken, and removed says that the round may have removed offsets.
func (r *groupsRound) recordCopiedGroups(ctx context.Context, done []*sourceGroup, removed bool) error {
	added, outdated := map[string][]string{}, removed
	for _, g := range done {
		for topic := range g.topics {
			if r.query.topics[topic] {
				added[topic], outdated = append(added[topic], g.id), outdated || !r.local.hasOffsets(g.id, topic)
			}
		}
	}
	local := r.local
	if outdated {
		var err error
		if local, err = r.listLocal(ctx, r.mirror.Version); err != nil {
			return err
		}
	}
	record := map[uuid.UUID][]string{}
	for mt := range r.mirror.Topics() {
		if r.query.topics[mt.Name] {
			ids := slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.copiedGroups(mt), added[mt.Name]))))
			record[mt.ID] = slices.DeleteFunc(ids, func(id string) bool { return !local.hasOffsets(id, mt.Name) })
		}
	}
	if !mirror.KeepsOrigins(r.o.Image()) {
		maps.Insert(r.memory.copied, maps.All(record))
		return nil
	}
	clear(r.memory.copied)
	return r.alterMirror(ctx, func(v controller.View, m *metadata.Mirror) metadata.AlterMirror {
		changed := slices.DeleteFunc(slices.Collect(m.Topics()), func(mt *metadata.MirrorTopic) bool {
			ids, covered := record[mt.ID]
			return !covered || !mt.State.Fetches() || slices.Equal(ids, mt.Groups)
		})
		return mirror.Edit(v.Image, m, changed, func(mt *metadata.MirrorTopic) { mt.Groups = record[mt.ID] })
	})
}

// alterMirror proposes the change that decide makes of the mirror as it is now, unless that is
// empty. After a conflict with another change, decide is called again.
func (c *Copier) alterMirror(ctx context.Context, decide func(controller.View, *metadata.Mirror) metadata.AlterMirror,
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
