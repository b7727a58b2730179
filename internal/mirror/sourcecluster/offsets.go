package sourcecluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/internal/util/uuid"
)

// An offset that is missing from the source's response may still exist. The source also silently
// omits the offsets in a topic that the user may not describe, and those in a topic that was
// deleted by mistake, which is exactly the case that the mirror must protect against.
// ConfirmAbsentOffsets therefore reads the group once more, between two responses from its
// coordinator that both show the topic with its known id.

// Offset returns the group's position in a partition. The result can be absent only after
// ConfirmAbsentOffsets.
func (g *Group) Offset(tp group.TopicPartition) mirror.Fact[group.Position] {
	switch o, ok := g.Offsets[tp]; {
	case g.Err != nil:
		return mirror.Unknown[group.Position](fmt.Errorf("failed to read group %.200q: %w", g.ID, g.Err))
	case ok:
		return mirror.Present(o.Position)
	}
	return g.absence[tp.Topic]
}

// CanConfirmAbsentOffsets reports whether an earlier read was successful enough to call
// ConfirmAbsentOffsets for a group.
func (q GroupQuery) CanConfirmAbsentOffsets(read GroupQueryResult, g *Group) bool {
	return read.Err == nil && q.filter.Match(g.ID) && read.Group(g.ID).Err == nil && read.supportsTypeOf(g)
}

// ConfirmAbsentOffsets reads groups again, to determine which offsets in some topics definitely do
// not exist. topics has the id that each topic had when it was mirrored, which is zero if the
// source has no topic ids.
func (q GroupQuery) ConfirmAbsentOffsets(ctx context.Context, source *kgo.Client, groups []*Group, topics map[string]uuid.UUID,
) error {
	if len(groups) == 0 {
		return nil
	}
	brokers, coordinators := map[int32]bool{}, kadm.NewClient(source).FindGroupCoordinators(ctx, idsOf(groups)...)
	for _, g := range groups {
		found, ok := coordinators[g.ID]
		if !ok || found.Err != nil {
			return fmt.Errorf("failed to find the coordinator of group %.200q: %w", g.ID, cmp.Or(found.Err, mirror.ErrNotInResponse))
		}
		brokers[found.NodeID] = true
	}
	before, err := invisibleTopics(ctx, source, brokers, topics)
	if err != nil {
		return err
	}
	q.fetch(ctx, source, groups)
	after, err := invisibleTopics(ctx, source, brokers, topics)
	if err != nil {
		return err
	}
	absence := map[string]mirror.Fact[group.Position]{}
	for name := range topics {
		if before[name] || after[name] {
			absence[name] = mirror.Unknown[group.Position](
				fmt.Errorf("topic %s was deleted from the source, or the mirror's user does not have Describe on it", name))
		} else if q.Topics[name] {
			absence[name] = mirror.Absent[group.Position]()
		}
	}
	for _, g := range groups {
		g.absence = absence
	}
	return nil
}

// invisibleTopics returns those of the topics that one of the brokers does not show with their ids.
func invisibleTopics(ctx context.Context, source *kgo.Client, brokers map[int32]bool, topics map[string]uuid.UUID,
) (map[string]bool, error) {
	invisible := map[string]bool{}
	for broker := range brokers {
		shown, err := Topics(ctx, source.Broker(int(broker)), slices.Collect(maps.Keys(topics)))
		if err != nil {
			return nil, err
		}
		for name, id := range topics {
			if t := shown[name].Value(); !shown[name].IsPresent() || t.IsRecreationOf(&metadata.MirrorTopic{SourceID: id}) {
				invisible[name] = true
			}
		}
	}
	return invisible, nil
}

// fetch reads the offsets of groups.
func (q GroupQuery) fetch(ctx context.Context, source *kgo.Client, groups []*Group) {
	var shared, others []*Group
	for _, g := range groups {
		g.Offsets, g.Topics = map[group.TopicPartition]mirror.SourceGroupOffset{}, map[string]bool{}
		if g.IsShare() {
			shared = append(shared, g)
		} else {
			others = append(others, g)
		}
	}
	q.fetchOffsets(ctx, source, others)
	q.fetchShareStarts(ctx, source, shared)
}

func (q GroupQuery) fetchOffsets(ctx context.Context, source *kgo.Client, groups []*Group) {
	if q.Stable {
		ctx = kadm.RequireStable(ctx)
	}
	fetched := groupoffsets.FetchMany(ctx, kadm.NewClient(source), idsOf(groups)...)
	for _, g := range groups {
		f := fetched[g.ID]
		g.fail(f.Err)
		f.Fetched.Each(func(o kadm.OffsetResponse) {
			at := group.Position{Offset: o.At, LeaderEpoch: o.LeaderEpoch, Metadata: o.Metadata}
			q.addOffset(g, o.Topic, o.Partition, at, o.Err)
		})
	}
}

// fetchShareStarts reads the start offsets of share groups. It requests one group at a time,
// because kadm discards the whole response if one group in it has an error.
//
// A stored start offset trails what the group has acknowledged, even after a clean shutdown. The
// lag is exact, so a group with a lag of 0 resumes at the end of the log. That end offset must be
// read before the lag, or it could include records that were written in between. With any other
// lag, the offsets between the start offset and that end that are not part of the lag have already
// been processed.
func (q GroupQuery) fetchShareStarts(ctx context.Context, source *kgo.Client, groups []*Group) {
	admin := kadm.NewClient(source)
	for _, g := range groups {
		offsets, read := g.describeShareOffsets(ctx, admin), map[string]bool{}
		for _, o := range offsets {
			if q.Topics[o.Topic] && o.StartOffset >= 0 {
				read[o.Topic] = true
			}
		}
		var ends kadm.ListedOffsets
		if len(read) > 0 && g.Err == nil {
			var err error
			ends, err = admin.ListCommittedOffsets(ctx, slices.Collect(maps.Keys(read))...)
			g.fail(cmp.Or(firstShardError(err), ends.Error()))
			offsets = g.describeShareOffsets(ctx, admin)
		}
		g.Finished = map[string]int64{}
		for _, o := range offsets {
			start := o.StartOffset
			if end, ok := ends.Lookup(o.Topic, o.Partition); ok && start >= 0 {
				if o.Lag == 0 {
					start = max(start, end.Offset)
				}
				g.addFinished(o.Topic, end.Offset-start, o.Lag)
			}
			q.addOffset(g, o.Topic, o.Partition, group.Position{Offset: start, LeaderEpoch: -1}, o.Err)
		}
	}
}

// addFinished adds a partition's already processed records to the topic's count. above is the
// number of offsets above the group's start offset. Kafka before 4.2 reports a lag of -1. A partial
// count is more useful than an unknown one, so it takes precedence.
func (g *Group) addFinished(topic string, above, lag int64) {
	sum := g.Finished[topic]
	switch {
	case lag >= 0 && above > lag:
		g.Finished[topic] = max(0, sum) + above - lag
	case lag < 0 && above > 0:
		g.Finished[topic] = cmp.Or(sum, -1)
	default:
		g.Finished[topic] = sum
	}
}

func (g *Group) describeShareOffsets(ctx context.Context, admin *kadm.Client) (offsets []kadm.ShareOffset) {
	described, err := admin.DescribeShareGroupOffsets(ctx, g.ID)
	d, found := described[g.ID]
	if err == nil && !found {
		err = mirror.ErrNotInResponse
	}
	g.fail(cmp.Or(firstShardError(err), d.Err))
	for _, partitions := range d.Offsets {
		offsets = slices.AppendSeq(offsets, maps.Values(partitions))
	}
	return offsets
}

func (q GroupQuery) addOffset(g *Group, topic string, partition int32, p group.Position, err error) {
	if p.Offset >= 0 {
		g.Topics[topic] = true
	}
	switch {
	case !q.Topics[topic]:
	case err != nil:
		g.fail(err)
	case p.Offset >= 0:
		g.Offsets[group.TopicPartition{Topic: topic, Partition: partition}] = mirror.SourceGroupOffset{Position: p}
	}
}

// fail keeps the first error in reading the group. It is no error if the group was deleted since it
// was listed: the group then has no offsets.
func (g *Group) fail(err error) {
	if g.Err == nil && !errors.Is(err, kerr.GroupIDNotFound) {
		g.Err = err
	}
}
