package groupops

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
)

func describeShare(ctx context.Context, c ops.Client, groups []*ConsumerGroup) error {
	described, err := ops.RequestInChunks(ctx, c.Admin.DescribeShareGroups, idsOf(groups))
	for _, g := range groups {
		d, ok := described[g.ID]
		if err := operr.ItemError(ok, d.Err, err); err != nil {
			return operr.Wrap("group "+g.ID, err)
		}
		g.State, g.Assignor, g.Epoch, g.TargetEpoch = d.GroupState, d.Assignor, &d.GroupEpoch, &d.AssignmentEpoch
		g.subscriptions = d.SubscribedTopics()
		for _, m := range d.Members {
			g.addMember(GroupMember{
				ID: m.MemberID, Client: m.ClientID, Host: m.ClientHost, Protocol: TypeShare, Epoch: &m.MemberEpoch,
			}, m.Assignment)
		}
	}
	return nil
}

// isShare reports whether a group is a share group. It returns an error if the coordinator did not
// respond.
func isShare(ctx context.Context, c ops.Client, group string) (bool, error) {
	err := retryCoordinator(ctx, func() error { return describeShare(ctx, c, []*ConsumerGroup{{ID: group}}) })
	if code, ok := errors.AsType[*kerr.Error](err); ok && !code.Retriable || operr.IsUnsupported(err) {
		return false, nil
	}
	return err == nil, err
}

// shareOffsets returns the start offsets of a share group, also in the form of committed offsets.
func shareOffsets(ctx context.Context, c ops.Client,
	group string,
) (starts kadm.ShareOffsets, fetched kadm.OffsetResponses, err error) {
	err = retryCoordinator(ctx, func() error {
		described, err := c.Admin.DescribeShareGroupOffsets(ctx, group)
		d, ok := described[group]
		if err := operr.ItemError(ok, d.Err, err); err != nil {
			return err
		}
		starts, fetched = d.Offsets, kadm.OffsetResponses{}
		for topic, partitions := range starts {
			for p, o := range partitions {
				start := kadm.Offset{Topic: topic, Partition: p, At: o.StartOffset, LeaderEpoch: o.LeaderEpoch}
				fetched.Add(kadm.OffsetResponse{Offset: start, Err: o.Err})
			}
		}
		return fetchError(fetched)
	})
	return starts, fetched, err
}

// sharePartitions returns the rows of a share group. They have the lag that the broker reports,
// which leaves out records that were acknowledged out of order.
func sharePartitions(ctx context.Context, c ops.Client, g *ConsumerGroup) ([]GroupPartition, error) {
	starts, fetched, err := shareOffsets(ctx, c, g.ID)
	partitions := g.partitionsOf(fetched)
	for i, p := range partitions {
		if lag := starts[p.Topic][p.Partition].Lag; p.Committed != nil && lag >= 0 {
			partitions[i].Lag = &lag
		}
	}
	return partitions, err
}

// warnOfRedelivery warns of the records that a share group has already processed beyond its start
// offsets. A reset discards that state, which the difference between the offsets does not show.
func warnOfRedelivery(ctx context.Context, c ops.Client, group string, changes []OffsetChange) {
	if share, _ := isShare(ctx, c, group); !share { // the plan has just read the group
		return
	}
	starts, _, _ := shareOffsets(ctx, c, group) // the plan has just read them
	var again int64
	for _, m := range changes {
		if s, ok := starts[m.Topic][m.Partition]; ok && s.StartOffset >= 0 && s.Lag >= 0 {
			again += max(0, min(m.End-max(s.StartOffset, m.start)-s.Lag, m.End-m.To))
		}
	}
	if again > 0 {
		c.Warn("the reset also redelivers up to %s after the group's current start offsets, although the group has "+
			"already processed them",
			humanize.Count(again, "record"))
	}
}

// alterShareOffsets sets the start offsets of a share group, and returns the outcomes in the form
// of an offset commit's response.
func alterShareOffsets(ctx context.Context, c ops.Client, group string,
	offsets kadm.Offsets,
) (kadm.OffsetResponses, error) {
	altered, err := c.Admin.AlterShareGroupOffsets(ctx, group, offsets)
	resp := kadm.OffsetResponses{}
	for topic, partitions := range altered {
		for p, err := range partitions {
			resp.Add(kadm.OffsetResponse{Offset: offsets[topic][p], Err: err})
		}
	}
	return resp, err
}

// CheckShareOffsetDeletion rejects the deletion of a share group's offsets in single partitions,
// which the protocol cannot express.
func CheckShareOffsetDeletion(ctx context.Context, c ops.Client, group string, only map[string][]int32) error {
	for topic, partitions := range only {
		if len(partitions) == 0 {
			continue
		}
		if share, err := isShare(ctx, c, group); !share {
			return err
		}
		return operr.Invalidf("the offsets of share group %s can be deleted only for whole topics; use --topic %s",
			group, topic)
	}
	return nil
}

// DeleteOffsets deletes offsets of any type of group. A share group loses whole topics: see
// CheckShareOffsetDeletion.
func DeleteOffsets(ctx context.Context, c ops.Client, group string,
	set kadm.TopicsSet,
) (kadm.DeleteOffsetsResponses, error) {
	if share, err := isShare(ctx, c, group); err != nil {
		return nil, err
	} else if !share {
		return ops.RequestPartitionsInChunks(ctx, func(ctx context.Context, some kadm.TopicsSet) (kadm.DeleteOffsetsResponses, error) {
			return c.Admin.DeleteOffsets(ctx, group, some)
		}, set)
	}
	deleted, err := c.Admin.DeleteShareGroupOffsets(ctx, group, set.Topics()...)
	resp := kadm.DeleteOffsetsResponses{}
	for topic, err := range deleted {
		resp[topic] = map[int32]error{}
		for p := range set[topic] {
			resp[topic][p] = err
		}
	}
	return resp, err
}
