package partitionops

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
)

// waiting is the status of a reassignment that cannot proceed, because its partition has no leader.
const waiting = "waiting"

// MarkLeaderlessReassignments warns of the reassignments that have no leader to replicate from, and
// changes their status unless they are only planned. The controller accepts such a reassignment, as
// Kafka's does.
func MarkLeaderlessReassignments(ctx context.Context, c ops.Client, reassignments []PartitionReassignment) {
	topics, err := c.Topics(ctx, nil, true)
	if err != nil {
		c.Warn("cannot check that the partitions have leaders to copy from: %s", operr.Text(err))
		return
	}
	rows := RowsByPartition(RowsFromMetadata(topics))
	var stalled []PartitionReassignment
	for i, m := range reassignments {
		r, listed := rows[m.TopicPartition]
		if !listed || r.Leader >= 0 || m.Status == "failed" || len(m.AddedBrokers())+len(ExcludeBrokers(m.From, m.To)) == 0 {
			continue
		}
		stalled = append(stalled, m)
		if m.Status != "planned" {
			reassignments[i].Status = waiting
		}
	}
	if len(stalled) > 0 {
		c.Warn("%s; %s", withoutLeader(stalled), leaderAdvice)
	}
}

const leaderAdvice = "`kctl doctor --only leaderless` explains how to restore a leader, even if the brokers are " +
	"permanently lost"

func withoutLeader(stalled []PartitionReassignment) string {
	text := stalled[0].String() + " has no leader to copy from, so its reassignment is blocked"
	if len(stalled) > 1 {
		text += ", and the same applies to " + humanize.Count(len(stalled)-1, "other partition")
	}
	return text
}

var errCatchingUp = errors.New("replicas are not in sync yet")

// UnhealthyPartitions returns the partitions that have an out-of-sync replica or whose leader does
// not respond to a client, and the reason for one of them. Deleted partitions are not included.
func UnhealthyPartitions(ctx context.Context, c ops.Client, of []ops.TopicPartition) (rest []ops.TopicPartition, why error) {
	for _, some := range ops.SplitIntoChunks(of, func(tp ops.TopicPartition) int { return len(tp.Topic) }) {
		more, err := notServing(ctx, c, some)
		rest, why = append(rest, more...), cmp.Or(why, err)
	}
	return rest, why
}

func notServing(ctx context.Context, c ops.Client, of []ops.TopicPartition) (rest []ops.TopicPartition, why error) {
	ctx, cancel := context.WithTimeout(ctx, 2*ops.ResponseTimeout)
	defer cancel()
	asked := map[string][]kmsg.ListOffsetsRequestTopicPartition{}
	for _, tp := range of {
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp = tp.Partition, -1
		asked[tp.Topic] = append(asked[tp.Topic], p)
	}
	meta, err := c.Admin.Metadata(ctx, slices.Collect(maps.Keys(asked))...)
	if err != nil {
		return of, err
	}
	req := kmsg.NewPtrListOffsetsRequest()
	for topic, partitions := range asked {
		req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: topic, Partitions: partitions})
	}
	responses := map[ops.TopicPartition]error{}
	for _, shard := range c.Kafka.RequestSharded(ctx, req) {
		if shard.Err != nil {
			continue // its partitions are left without a response
		}
		for _, t := range shard.Resp.(*kmsg.ListOffsetsResponse).Topics {
			for _, p := range t.Partitions {
				responses[ops.TopicPartition{Topic: t.Topic, Partition: p.Partition}] = kerr.ErrorForCode(p.ErrorCode)
			}
		}
	}
	for _, tp := range of {
		t := meta.Topics[tp.Topic]
		err, responded := responses[tp]
		switch p := t.Partitions[tp.Partition]; {
		case errors.Is(t.Err, kerr.UnknownTopicOrPartition):
			continue
		case t.Err != nil || p.Err != nil:
			err = cmp.Or(t.Err, p.Err)
		case !responded:
			err = operr.ErrMissingFromResponse
		case err == nil && len(p.ISR) < len(p.Replicas):
			err = errCatchingUp
		}
		if err != nil {
			rest, why = append(rest, tp), cmp.Or(why, operr.Wrap(tp.String(), err))
		}
	}
	return rest, why
}
