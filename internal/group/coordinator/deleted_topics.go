package coordinator

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

// The offsets of a deleted topic are removed, so that a recreated topic does not inherit them.
// Before that, they are saved with the topic's retained logs, so that an undelete can restore them.
// Meanwhile their topic id hides them from clients (see OffsetBelongsToTopic). If the coordinator
// fails in between, the next one finds the offsets and saves them.
//
// All this happens in the background, when clients may already commit offsets in a new topic of the
// same name. Those commits are recognized by their topic id, which every offset has in memory
// unless it was loaded from a record without one.

// deletedTopic is a topic whose offsets have not all been saved yet.
type deletedTopic struct {
	name string
	// drop is false for an unknown topic id that a load has found. Its topic may be about to be created.
	drop bool
	// withoutID has the offsets that were stored without a topic id, and had to be dropped immediately.
	withoutID []*wire.PbRetainedOffset
}

type deletedTopics struct {
	wake chan struct{}
	mu   sync.Mutex
	byID map[uuid.UUID]deletedTopic
}

func (d *deletedTopics) add(id uuid.UUID, t deletedTopic) {
	d.mu.Lock()
	defer d.mu.Unlock()
	known := d.byID[id]
	t.drop, t.withoutID = t.drop || known.drop, append(t.withoutID, known.withoutID...)
	d.byID[id] = t
}

func (d *deletedTopics) take() map[uuid.UUID]deletedTopic {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := d.byID
	d.byID = map[uuid.UUID]deletedTopic{}
	return all
}

// topicsDeleted begins to remove the offsets of deleted topics.
func (c *Coordinator) topicsDeleted(topics []*metadata.Topic) {
	if len(topics) == 0 {
		return
	}
	withoutID := map[uuid.UUID][]*wire.PbRetainedOffset{}
	c.dropOffsets(func(g *group.Group) (gone []group.CommittedOffset) {
		for _, t := range topics {
			offsets := g.OffsetsWithoutTopicID(t)
			gone, withoutID[t.ID] = append(gone, offsets...), appendRetained(withoutID[t.ID], g.ID(), offsets)
		}
		return gone
	})
	for _, t := range topics {
		c.deleted.add(t.ID, deletedTopic{t.Name, true, withoutID[t.ID]})
	}
	timeutil.Wake(c.deleted.wake)
}

// findDeletedTopics looks for the offsets of deleted topics after a load. It drops those that
// OffsetBelongsToTopic cannot hide, because the record of an offset with its own retention time has
// no topic id.
func (s *shard) findDeletedTopics() {
	im, unknown := s.c.set.Image(), map[uuid.UUID]string{}
	s.dropOffsets(func(g *group.Group) (gone []group.CommittedOffset) {
		g.VisitOffsets(func(o group.CommittedOffset) {
			if t, _ := im.Topic(o.Topic); !o.BelongsToTopic(t) {
				unknown[o.TopicID] = o.Topic
			} else if t == nil && o.ExpireTime >= 0 {
				gone = append(gone, o)
			}
		})
		for _, p := range sharePartitionsWithState(g) {
			if _, exists := im.TopicByID(p.Topic); !exists {
				unknown[p.Topic] = p.Name
			}
		}
		return gone
	})
	for id, name := range unknown {
		s.c.deleted.add(id, deletedTopic{name: name})
		timeutil.Wake(s.c.deleted.wake)
	}
}

func (c *Coordinator) dropOffsets(choose func(*group.Group) []group.CommittedOffset) {
	for _, s := range *c.shards.Load() {
		if s != nil {
			s.dropOffsets(choose)
		}
	}
}

func (s *shard) dropOffsets(choose func(*group.Group) []group.CommittedOffset) {
	s.decideForEachGroup(func(e *groupEntry, now group.ClockReading) group.Decision {
		gone := choose(e.Group)
		if len(gone) == 0 {
			return group.Decision{}
		}
		return e.Decide(now, 0, &group.DropOffsetsRequest{Offsets: gone, Deleted: true})
	})
}

// saveDeletedLoop saves and drops the offsets of deleted topics until ctx ends.
func (c *Coordinator) saveDeletedLoop(ctx context.Context) {
	var again <-chan time.Time
	backoff := timeutil.Backoff{First: 20 * time.Millisecond, Max: 10 * time.Second}
	for repeats := 0; ; repeats++ {
		select {
		case <-ctx.Done():
			return
		case <-c.deleted.wake:
			repeats = 0
		case <-again:
		}
		topics := c.deleted.take()
		found, _, err := c.offsetsIn(ctx, topics)
		saved := map[string][]group.CommittedOffset{}
		for id, t := range topics {
			f := found[id]
			if err == nil && c.saveDeleted(ctx, id, slices.Concat(t.withoutID, f.retained)) == nil && !f.unsettled() {
				for name, offsets := range f.byGroup {
					if t.drop {
						saved[name] = append(saved[name], offsets...)
					}
				}
				continue
			}
			c.deleted.add(id, t)
			again = time.After(backoff.Delay(repeats))
		}
		if len(saved) > 0 {
			c.dropOffsets(func(g *group.Group) []group.CommittedOffset { return saved[g.ID()] })
		}
	}
}

// topicOffsets holds the offsets that this coordinator's groups have in one deleted topic.
type topicOffsets struct {
	byGroup   map[string][]group.CommittedOffset
	retained  []*wire.PbRetainedOffset // the offsets of byGroup, and those of share groups
	producers []int64                  // these have further offsets in open transactions
	writing   bool
}

func (o *topicOffsets) unsettled() bool { return o.writing || len(o.producers) > 0 }

// offsetsIn collects the offsets in some topics, and returns how many shards it has searched.
func (c *Coordinator) offsetsIn(ctx context.Context, topics map[uuid.UUID]deletedTopic,
) (found map[uuid.UUID]*topicOffsets, shards int32, _ error) {
	found = map[uuid.UUID]*topicOffsets{}
	for id := range topics {
		found[id] = &topicOffsets{byGroup: map[string][]group.CommittedOffset{}}
	}
	var states []share.Op
	visit := func(g *group.Group) {
		for id, t := range topics {
			f := found[id]
			offsets, producers, writing := g.OffsetsForTopicID(t.name, id)
			if len(offsets) > 0 {
				f.byGroup[g.ID()], f.retained = offsets, appendRetained(f.retained, g.ID(), offsets)
			}
			f.producers, f.writing = append(f.producers, producers...), f.writing || writing
		}
		for _, p := range sharePartitionsWithState(g) {
			if found[p.Topic] != nil {
				key := share.Key{Group: g.ID(), TopicPartition: p.TopicPartition}
				states = append(states, share.Op{Kind: share.OpReadSummary, Key: key})
			}
		}
	}
	for _, s := range *c.shards.Load() {
		if s != nil && s.visitAll(visit) { // a shard that is loading looks for deleted topics afterwards
			shards++
		}
	}
	if len(states) == 0 {
		return found, shards, nil
	}
	for i, r := range c.states.ApplyOps(ctx, states...) {
		if r.Err != nil {
			return nil, 0, r.Err
		}
		k := states[i].Key
		if r.State != nil && r.State.Start > share.NoStartOffset {
			found[k.Topic].retained = append(found[k.Topic].retained, &wire.PbRetainedOffset{
				Group: []byte(k.Group), Share: true, Partition: k.Partition, Offset: r.State.Start,
				CommitMillis: r.State.Written,
			})
		}
	}
	return found, shards, nil
}

// visitAll visits every group of an active shard, also one that has only uncommitted offsets.
func (s *shard) visitAll(visit func(*group.Group)) (active bool) {
	s.decideForEachGroup(func(e *groupEntry, _ group.ClockReading) group.Decision {
		visit(e.Group)
		return group.Decision{}
	})
	return s.viewGroup("", func(*group.Group) {}) == nil
}

func appendRetained(to []*wire.PbRetainedOffset, id string, offsets []group.CommittedOffset) []*wire.PbRetainedOffset {
	for _, o := range offsets {
		to = append(to, &wire.PbRetainedOffset{
			Group: []byte(id), Partition: o.Partition, Offset: o.Offset.Offset, CommitMillis: o.CommitTime,
			Value: group.AppendValue(nil, &group.OffsetRecord{Offset: &o.Offset}),
		})
	}
	return to
}

// SaveDeletedTopicOffsets saves the offsets that groups still have in a deleted topic. It returns how many
// partitions of __consumer_offsets it has covered, and the producers whose open transactions have
// further offsets.
func (c *Coordinator) SaveDeletedTopicOffsets(ctx context.Context, id uuid.UUID, name string) (int32, []int64, error) {
	found, shards, err := c.offsetsIn(ctx, map[uuid.UUID]deletedTopic{id: {name: name}})
	if err != nil {
		return 0, nil, err
	} else if found[id].writing {
		return 0, nil, errors.New("offsets of the deleted topic are still being committed")
	}
	return shards, found[id].producers, c.saveDeleted(ctx, id, found[id].retained)
}

// GroupsAssignedToTopic returns the groups for which group.Group.HasClassicAssignment holds.
func (c *Coordinator) GroupsAssignedToTopic(topic string) (ids []string) {
	for _, s := range *c.shards.Load() {
		if s == nil {
			continue
		}
		s.visitAll(func(g *group.Group) {
			if g.HasClassicAssignment(topic) {
				ids = append(ids, g.ID())
			}
		})
	}
	return ids
}

// RestoreOffsets gives groups their offsets in a topic that an undelete is about to create. They are
// then in place before a consumer can be assigned a partition.
func (c *Coordinator) RestoreOffsets(ctx context.Context, id uuid.UUID, name string, offsets []*wire.PbRetainedOffset,
) error {
	if _, exists := c.set.Image().Topic(name); exists {
		return &metadata.TopicExistsError{Name: name}
	}
	byGroup := map[string][]group.CommittedOffset{}
	var states []share.Op
	for _, o := range offsets {
		if o.Share {
			key := share.Key{Group: string(o.Group), Topic: id, Partition: o.Partition}
			states = append(states, share.Op{Kind: share.OpInitializeIfAbsent, Key: key, Start: o.Offset})
			continue
		}
		restored, err := restoredOffset(o, id, name)
		if err != nil {
			return err
		}
		byGroup[string(o.Group)] = append(byGroup[string(o.Group)], restored)
	}
	const maxCommits = 64
	groups := slices.Collect(maps.Keys(byGroup))
	err := tasks.RunParallelUntilError(maxCommits, len(groups), func(i int) error {
		_, err := c.CallAndWait(groups[i], &group.RestoreOffsetsRequest{Offsets: byGroup[groups[i]]})
		return err
	})
	if len(states) > 0 {
		for _, r := range c.states.ApplyOps(ctx, states...) {
			err = cmp.Or(err, r.Err)
		}
	}
	return err
}

func restoredOffset(saved *wire.PbRetainedOffset, id uuid.UUID, name string) (group.CommittedOffset, error) {
	r, err := group.DecodeRecord(group.AppendKey(nil, &group.OffsetRecord{}), append([]byte{}, saved.Value...))
	if err != nil {
		return group.CommittedOffset{}, err
	}
	o := *r.(*group.OffsetRecord).Offset
	if o.Offset != saved.Offset { // a partial restore has moved it back
		o.Offset, o.LeaderEpoch = saved.Offset, -1
	}
	o.TopicID, o.ExpireTime = id, -1
	return group.CommittedOffset{Topic: name, Partition: saved.Partition, Offset: o}, nil
}
