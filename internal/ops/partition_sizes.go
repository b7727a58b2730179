package ops

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// PartitionSizes holds the local sizes of leader replicas.
type PartitionSizes struct {
	Bytes        map[TopicPartition]int64 // a missing size is unknown
	Unresponsive []int32                  // the brokers that did not respond
	// Denied means that a broker reports sizes only to users who may describe the cluster.
	Denied bool
	// Partial has the tiered topics whose size in the object store the user may not see.
	Partial map[string]bool
}

// LeaderSizes asks each live broker for the sizes of the replicas that it leads. Kafka's
// DescribeLogDirs requires Describe on the cluster, so other users send Karst's DescribeTopics
// instead.
func LeaderSizes(ctx context.Context, c Client, topics []kmsg.MetadataResponseTopic) (sizes PartitionSizes) {
	if len(topics) == 0 { // an empty set would ask for all partitions
		return sizes
	}
	leaders := map[TopicPartition]int32{}
	var names []string
	var asked []kmsg.DescribeLogDirsRequestTopic
	for _, t := range topics {
		one := kmsg.DescribeLogDirsRequestTopic{Topic: *t.Topic}
		for _, p := range t.Partitions {
			one.Partitions, leaders[TopicPartition{*t.Topic, p.Partition}] = append(one.Partitions, p.Partition), p.Leader
		}
		names, asked = append(names, *t.Topic), append(asked, one)
	}
	ids, _ := c.Brokers(ctx) // without them all sizes are unknown
	responses, errs := queryEach(ctx, ids, func(ctx context.Context, id int32) ([]replicaSize, error) {
		replicas, err := c.sizesInLogDirs(ctx, id, asked)
		if errors.Is(err, kerr.ClusterAuthorizationFailed) {
			return c.sizesOfTopics(ctx, id, names)
		}
		return replicas, err
	})
	sizes.Bytes, sizes.Partial = make(map[TopicPartition]int64, len(leaders)), map[string]bool{}
	for i, id := range ids {
		if operr.IsUnsupported(errs[i]) {
			sizes.Denied = true
		} else if errs[i] != nil {
			sizes.Unresponsive = append(sizes.Unresponsive, id)
		}
		for _, r := range responses[i] {
			if leaders[r.TopicPartition] == id {
				sizes.Bytes[r.TopicPartition] = r.bytes
			}
			if r.partial {
				sizes.Partial[r.Topic] = true
			}
		}
	}
	return sizes
}

type replicaSize struct {
	TopicPartition
	bytes   int64
	partial bool // see PartitionSizes.Partial
}

func (c Client) sizesInLogDirs(ctx context.Context, broker int32, topics []kmsg.DescribeLogDirsRequestTopic,
) (replicas []replicaSize, _ error) {
	req := kmsg.DescribeLogDirsRequest{Topics: topics}
	resp, err := req.RequestWith(ctx, BestEffortRequestor(ChunkingRequestor(c.Kafka.Broker(int(broker)))))
	if err != nil {
		return nil, err
	}
	for _, d := range resp.Dirs {
		for _, t := range d.Topics {
			for _, p := range t.Partitions {
				if !p.IsFuture {
					replicas = append(replicas, replicaSize{TopicPartition{t.Topic, p.Partition}, p.Size, false})
				}
			}
		}
	}
	return replicas, kerr.ErrorForCode(resp.ErrorCode)
}

func (c Client) sizesOfTopics(ctx context.Context, broker int32, topics []string,
) (replicas []replicaSize, first error) {
	for _, some := range SplitIntoChunks(topics, NameWireSize) {
		a, err := c.describeTopics(ctx, broker, kctlmsg.DescribeTopicsRequest{Topics: some})
		first = cmp.Or(first, err)
		for _, t := range a.Topics {
			for partition, bytes := range t.Sizes {
				replicas = append(replicas, replicaSize{TopicPartition{t.Name, partition}, bytes, t.Tiered})
			}
		}
	}
	return replicas, first
}
