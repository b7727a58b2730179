package clusterview

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/group/consumer"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/streams"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Group asks a group's coordinator for the group's current state and lag. It fails with
// group.ErrNotFound if there is no such group.
func (m *Service) Group(ctx context.Context, id string) (*GroupDetail, error) {
	t, ok := m.o.Set.Image().Topic(metadata.OffsetsTopic)
	if !ok {
		return nil, group.ErrNotFound
	}
	leader := t.Partitions[group.PartitionFor(id, int32(len(t.Partitions)))].Leader
	if leader == metadata.NoBroker {
		return nil, coordinator.ErrNotAvailable
	}
	d, err := groupCall.ask(ctx, m, leader, id)
	switch {
	case err != nil:
		return nil, fmt.Errorf("broker %d cannot describe the group: %w", leader, err)
	case d.State == group.Dead.String():
		return nil, group.ErrNotFound
	}
	return d, nil
}

func (m *Service) serveGroup(ctx context.Context, id string) (*GroupDetail, error) {
	d, im := &GroupDetail{}, m.o.Set.Image()
	var state *groupState
	err := m.o.Groups.WithGroup(id, func(g *group.Group) {
		d.MemberList, d.Rebalances = members(g, im), g.RebalanceHistory()
		state = m.readGroup(g, im, d.MemberList)
	})
	if err != nil {
		return nil, err
	}
	m.measureLag(ctx, im, []*groupState{state}, nil)
	d.Group = state.Group
	return d, nil
}

// measureLocalGroups measures, in batches, those of the given groups that this broker coordinates.
// It returns them without their Positions, and the ids of the other groups.
func (m *Service) measureLocalGroups(ctx context.Context, ids []string) (own []*Group, others []string) {
	const batchCost = 2000 // so that even a busy leader responds to all probes within stepTimeout
	for im := m.o.Set.Image(); len(ids) > 0 && ctx.Err() == nil; {
		var batch []*groupState
		for cost := 0; len(ids) > 0 && cost < batchCost; ids = ids[1:] {
			err := m.o.Groups.WithGroup(ids[0], func(g *group.Group) {
				if g.State() != group.Dead {
					batch, cost = append(batch, m.readGroup(g, im, members(g, im))), cost+budgetEntryOf(g, im, 0).cost
				}
			})
			if err != nil {
				others = append(others, ids[0])
			}
		}
		m.measureLag(ctx, im, batch, nil)
		for _, g := range batch {
			g.dropPositions()
			own = append(own, new(g.Group))
		}
	}
	return own, append(others, ids...)
}

func (g *Group) dropPositions() {
	for i := range g.Topics {
		g.Topics[i].Positions = nil
	}
}

// groupState is a copy of a group's state, from which its lag is computed.
type groupState struct {
	Group
	metadata        []*metadata.Topic // the metadata of each entry of Topics
	probes          [][]*probe        // for each entry of Topics, by partition
	subscribed      []string
	missed          map[string]kctlmsg.MissedRecords // by topic
	expiring        map[group.TopicPartition]int64   // milliseconds left, for the offsets that expire soon
	oldEpochOffsets []group.CommittedOffset          // committed under an earlier leader, whose log may have been longer

	sharePartitions []share.PartitionOffset                  // of a share group, whose offsets are stored elsewhere
	shareStates     map[group.TopicPartition]coordinator.Lag // the stored state of each share partition
	unreadable      bool                                     // the share state could not be read
}

// unmeasuredGroup describes a group without its topics.
func (m *Service) unmeasuredGroup(g *group.Group) Group {
	return Group{
		ID: g.ID(), Type: g.Type().String(), State: g.State().String(), ProtocolType: g.ProtocolType(),
		Assignor: assignor(g), Coordinator: int32(m.o.ID), Members: g.MemberCount(), Commits: g.CommitCount(),
		Lag: UnknownCount, TimeLagMs: UnknownCount, Progress: kctlmsg.GroupProgress{Activity: g.Activity(), LeftOut: true},
	}
}

// addMissed counts records of a topic that were deleted before the group read them, unless a user
// has dismissed that loss.
func (s *groupState) addMissed(topic string, loss kctlmsg.MissedRecords) {
	if loss.Records == 0 {
		return
	}
	if s.missed == nil {
		s.missed = map[string]kctlmsg.MissedRecords{}
	}
	sum := s.missed[topic]
	sum.Add(loss, s.Progress.Activity.DismissedMs)
	s.missed[topic] = sum
}

// absent reports whether the group has had consumers, and has no members now.
func (s *groupState) absent() bool { return s.Members == 0 && s.Progress.Activity.LastMs != 0 }

// readGroup copies a group under its coordinator's lock. It leaves out deleted topics, and
// those that the group no longer consumes.
func (m *Service) readGroup(g *group.Group, im *metadata.Image, members []Member) *groupState {
	s := &groupState{sharePartitions: coordinator.SharePartitions(g), Group: m.unmeasuredGroup(g)}
	s.Lag, s.TimeLagMs, s.Progress.LeftOut = 0, 0, false
	term, retention := m.o.Groups.RetentionPolicy()
	s.Progress.Dormant = g.IsDormant(term)
	former := g.NoLongerConsumedTopics(term)
	topics := map[string]*TopicLag{}
	var last *TopicLag // cached, because the offsets arrive grouped by topic
	topic := func(name string) *TopicLag {
		if last != nil && last.Topic == name {
			return last
		}
		if last = topics[name]; last == nil {
			last = &TopicLag{Group: s.ID, Topic: name}
			if t, ok := im.Topic(name); ok {
				unmeasured := Position{Committed: UnknownCount, End: UnknownCount, Lag: UnknownCount, TimeLagMs: UnknownCount}
				last.Positions = slices.Repeat([]Position{unmeasured}, len(t.Partitions))
			}
			topics[name] = last
		}
		return last
	}
	s.subscribed, s.Progress.Rebalances = g.Subscriptions(), rebalancesWithMemberLoss(g, m.o.Wall())
	for _, name := range s.subscribed {
		topic(name)
	}
	for _, p := range s.sharePartitions {
		topic(p.Name)
	}
	s.expiring = expiringOffsets(g, term, retention)
	var t *metadata.Topic // cached like last
	g.VisitOffsets(func(o group.CommittedOffset) {
		if t == nil || t.Name != o.Topic {
			t, _ = im.Topic(o.Topic)
		}
		if t == nil || !o.BelongsToTopic(t) || slices.Contains(former, o.Topic) {
			return
		}
		topic(o.Topic).setCommitted(o.Partition, o.Offset.Offset)
		s.addMissed(o.Topic, o.Lost)
		unseen := coordinator.UnreadLeaderEpoch(&o.Offset)
		if unseen == 0 {
			return
		}
		if uint(o.Partition) < uint(len(t.Partitions)) && int32(t.Partitions[o.Partition].LeaderEpoch) >= unseen {
			if s.oldEpochOffsets == nil { // after a restart, that is true of all offsets of an idle group
				s.oldEpochOffsets = make([]group.CommittedOffset, 0, len(t.Partitions))
			}
			s.oldEpochOffsets = append(s.oldEpochOffsets, o)
		}
	})
	for _, member := range members {
		s.IdleMembers += oneIf(len(member.Assignment) == 0)
		for name, partitions := range member.Assignment {
			t := topic(name)
			t.Members, t.Assigned = t.Members+1, t.Assigned+len(partitions)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		if t := topics[name]; len(t.Positions) > 0 {
			meta, _ := im.Topic(name)
			s.Topics, s.metadata = append(s.Topics, *t), append(s.metadata, meta)
		}
	}
	return s
}

// setCommitted sets the group's committed offset in a partition of one of its Topics.
func (g *Group) setCommitted(topic string, partition int32, offset int64) {
	byName := func(t TopicLag, name string) int { return cmp.Compare(t.Topic, name) }
	if i, ok := slices.BinarySearchFunc(g.Topics, topic, byName); ok {
		g.Topics[i].setCommitted(partition, offset)
	}
}

func (t *TopicLag) setCommitted(partition int32, offset int64) {
	if partition >= 0 && int(partition) < len(t.Positions) && offset >= 0 {
		t.Positions[partition].Committed = Count(offset)
	}
}

func assignor(g *group.Group) string {
	switch kind, _ := g.MembershipAs(g.Type()); kind := kind.(type) {
	case *consumer.Group:
		return kind.PreferredAssignor()
	case *share.Group:
		return share.AssignorName
	}
	if g.State() != group.Stable {
		return ""
	}
	return g.Describe().Protocol
}

func members(g *group.Group, im *metadata.Image) (all []Member) {
	switch kind, _ := g.MembershipAs(g.Type()); kind := kind.(type) {
	case *consumer.Group:
		for _, m := range kind.Describe() {
			all = append(all, Member{m.ID, m.InstanceID, m.ClientID, m.ClientHost, assignmentByTopicName(m.Assigned, im)})
		}
	case *share.Group:
		for _, m := range kind.Members() {
			all = append(all, Member{m.ID, m.InstanceID, m.ClientID, m.ClientHost, assignmentByTopicName(m.Assigned, im)})
		}
	case *streams.Group:
		for _, m := range kind.Members() {
			all = append(all, Member{m.ID, m.InstanceID, m.ClientID, m.ClientHost, kind.InputPartitions(m)})
		}
	default:
		for _, m := range g.Describe().Members {
			all = append(all, Member{m.MemberID, m.InstanceID, m.ClientID, m.ClientHost, classicAssignment(g.ProtocolType(), m.Assignment)})
		}
	}
	return all
}

func assignmentByTopicName(assigned membership.Partitions, im *metadata.Image) map[string][]int32 {
	topics := map[string][]int32{}
	for id, partitions := range assigned {
		if t, ok := im.TopicByID(id); ok {
			topics[t.Name] = slices.Clone(partitions)
		}
	}
	return topics
}

// classicAssignment reads a ConsumerProtocolAssignment of any version. It returns nil for anything else.
func classicAssignment(protocolType string, data []byte) map[string][]int32 {
	if protocolType != "consumer" {
		return nil
	}
	r, topics := codec.Reader{Rest: data}, map[string][]int32{}
	r.Int16()
	for range r.ArrayLen(6) {
		name := r.String()
		for range r.ArrayLen(4) {
			topics[name] = append(topics[name], r.Int32())
		}
	}
	if r.Err != nil {
		return nil
	}
	return topics
}
