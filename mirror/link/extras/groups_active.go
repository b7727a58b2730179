package extras

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol/private"
)

// Active returns a note for each group that a cut-over of some topics must wait for. These are the
// groups that have members at the source and read one of the topics or have offsets in one, and the
// groups that cannot be read. Groups that the mirror's filters exclude do not count.
func (c *Copier) Active(ctx context.Context, source *kgo.Client, topics []string) ([]private.MirrorNote, error) {
	m, settings, err := c.mirror()
	if m == nil {
		return nil, err
	}
	q := newGroupQuery(m.Settings, settings, setOf(topics))
	r := readGroups(ctx, source, q)
	if r.err != nil {
		return nil, r.err
	}
	var waiting []private.MirrorNote
	// If the mirror's user may describe some groups, those are taken to be the ones to copy. If it may
	// describe none, the cut-over would silently lose all offsets, so it waits.
	if r.hidden && !slices.ContainsFunc(r.groups, (*sourceGroup).exists) {
		waiting = append(waiting, hiddenGroupsNote())
	}
	var open []*sourceGroup
	for _, g := range r.groups {
		if g.err != nil {
			waiting = append(waiting, g.failure())
		} else if g.exists() && g.state != "Empty" && g.state != "Dead" {
			open = append(open, g)
		}
	}
	members, err := describeMembers(ctx, source, open)
	if err != nil {
		return nil, fmt.Errorf("describe the groups at the source: %w", firstShardError(err))
	}
	for _, g := range open {
		if n, ok := members[g.id].consumesAnyOf(g, q.topics); ok {
			waiting = append(waiting, n)
		}
	}
	return capNotes(waiting), nil
}

// membership is the number of a group's members, and the topics that they subscribe to.
type membership struct {
	count  int
	topics []string
}

type memberships map[string]membership // by group

// consumesAnyOf returns a note, and true, if the group has members and uses one of the topics.
func (m membership) consumesAnyOf(g *sourceGroup, topics map[string]bool) (private.MirrorNote, bool) {
	read := slices.DeleteFunc(slices.Clone(m.topics), func(t string) bool { return !topics[t] })
	for tp := range g.offsets { // offsets count too, as members show no topics during a rebalance
		read = append(read, tp.Topic)
	}
	if m.count == 0 || len(read) == 0 {
		return private.MirrorNote{}, false
	}
	n := groupNotef(g.id, "reads %s and still has members at the source (%d)", slices.Min(read), m.count)
	n.Topic = slices.Min(read)
	return n, true
}

// describeMembers asks the source for the members of groups. Each type of group has its own
// request, because DescribeGroups shows only classic groups. If a group has changed its type since
// it was listed, the call fails, and the next one sees the new type.
func describeMembers(ctx context.Context, source *kgo.Client, groups []*sourceGroup) (memberships, error) {
	byKind, found := map[string][]*sourceGroup{}, memberships{}
	for _, g := range groups {
		byKind[g.kind] = append(byKind[g.kind], g)
	}
	for kind, groups := range byKind {
		// A group of an unknown type is described as a classic group, which gives an error.
		describe := describeClassic
		switch kind {
		case "consumer":
			describe = describeConsumer
		case "share":
			describe = describeShare
		case "streams":
			describe = describeStreams
		}
		if err := describe(ctx, source, groups, found); err != nil {
			return nil, err
		}
	}
	return found, nil
}

func describeClassic(ctx context.Context, source *kgo.Client, groups []*sourceGroup, found memberships) error {
	described, err := kadm.NewClient(source).DescribeGroups(ctx, idsOf(groups)...)
	for id, d := range described {
		found[id], err = membership{len(d.Members), d.JoinTopics()}, cmp.Or(err, d.Err)
	}
	return err
}

func describeConsumer(ctx context.Context, source *kgo.Client, groups []*sourceGroup, found memberships) error {
	described, err := kadm.NewClient(source).DescribeConsumerGroups(ctx, idsOf(groups)...)
	for id, d := range described {
		topics := d.AssignedPartitions().Topics() // covers subscriptions by regular expression
		for _, m := range d.Members {
			topics = append(topics, m.SubscribedTopics...)
		}
		found[id], err = membership{len(d.Members), topics}, cmp.Or(err, d.Err)
	}
	return err
}

func describeShare(ctx context.Context, source *kgo.Client, groups []*sourceGroup, found memberships) error {
	described, err := kadm.NewClient(source).DescribeShareGroups(ctx, idsOf(groups)...)
	for id, d := range described {
		var topics []string
		for _, m := range d.Members {
			topics = append(topics, m.SubscribedTopicNames...)
		}
		found[id], err = membership{len(d.Members), topics}, cmp.Or(err, d.Err)
	}
	return err
}

func describeStreams(ctx context.Context, source *kgo.Client, groups []*sourceGroup, found memberships) error {
	for _, g := range groups { // franz-go does not send this request to the coordinator by itself
		req := &kmsg.StreamsGroupDescribeRequest{Groups: []string{g.id}}
		resp, err := req.RequestWith(ctx, source.Broker(int(g.broker)))
		if err != nil || len(resp.Groups) == 0 {
			return cmp.Or(err, errNoAnswer)
		}
		d := resp.Groups[0]
		if err := kerr.ErrorForCode(d.ErrorCode); err != nil {
			return err
		}
		m := membership{count: len(d.Members)}
		if d.Topology != nil {
			for _, s := range d.Topology.Subtopologies {
				m.topics = append(m.topics, s.SourceTopics...)
			}
		}
		found[g.id] = m
	}
	return nil
}
