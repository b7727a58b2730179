package sourcecluster

import (
	"cmp"
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
)

// Membership is the number of a group's members, and the topics that they subscribe to.
type Membership struct {
	Count  int
	Topics []string
}

// Memberships maps a group id to its Membership.
type Memberships map[string]Membership

// Members asks the source for the members of groups. Each type of group has its own
// request, because DescribeGroups shows only classic groups. If a group has changed its type since
// it was listed, the call fails, and the next one sees the new type.
func Members(ctx context.Context, source *kgo.Client, groups []*Group) (Memberships, error) {
	byKind, found := map[string][]*Group{}, Memberships{}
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
			return nil, fmt.Errorf("failed to describe groups on the source: %w", firstShardError(err))
		}
	}
	return found, nil
}

func describeClassic(ctx context.Context, source *kgo.Client, groups []*Group, found Memberships) error {
	described, err := kadm.NewClient(source).DescribeGroups(ctx, idsOf(groups)...)
	for id, d := range described {
		found[id], err = Membership{len(d.Members), d.JoinTopics()}, cmp.Or(err, d.Err)
	}
	return err
}

func describeConsumer(ctx context.Context, source *kgo.Client, groups []*Group, found Memberships) error {
	described, err := kadm.NewClient(source).DescribeConsumerGroups(ctx, idsOf(groups)...)
	for id, d := range described {
		topics := d.AssignedPartitions().Topics() // covers subscriptions by regular expression
		for _, m := range d.Members {
			topics = append(topics, m.SubscribedTopics...)
		}
		found[id], err = Membership{len(d.Members), topics}, cmp.Or(err, d.Err)
	}
	return err
}

func describeShare(ctx context.Context, source *kgo.Client, groups []*Group, found Memberships) error {
	described, err := kadm.NewClient(source).DescribeShareGroups(ctx, idsOf(groups)...)
	for id, d := range described {
		var topics []string
		for _, m := range d.Members {
			topics = append(topics, m.SubscribedTopicNames...)
		}
		found[id], err = Membership{len(d.Members), topics}, cmp.Or(err, d.Err)
	}
	return err
}

func describeStreams(ctx context.Context, source *kgo.Client, groups []*Group, found Memberships) error {
	for _, g := range groups { // franz-go does not route this request to the coordinator automatically
		req := &kmsg.StreamsGroupDescribeRequest{Groups: []string{g.ID}}
		resp, err := req.RequestWith(ctx, source.Broker(int(g.Broker)))
		if err != nil || len(resp.Groups) == 0 {
			return cmp.Or(err, mirror.ErrNotInResponse)
		}
		d := resp.Groups[0]
		if err := kerr.ErrorForCode(d.ErrorCode); err != nil {
			return err
		}
		m := Membership{Count: len(d.Members)}
		if d.Topology != nil {
			for _, s := range d.Topology.Subtopologies {
				m.Topics = append(m.Topics, s.SourceTopics...)
			}
		}
		found[g.ID] = m
	}
	return nil
}
