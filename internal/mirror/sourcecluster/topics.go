package sourcecluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
)

// TopicListing has the topics that the user may describe. A topic that is not listed may still
// exist.
type TopicListing struct {
	ClusterID string               // "" before Kafka 0.10.1
	Broker    int32                // one of the source's brokers
	Topics    []mirror.SourceTopic // sorted by name
}

// ListTopics lists the source's topics. Kafka reports permissions from 2.3 on.
func ListTopics(ctx context.Context, source *kgo.Client, withPermissions bool) (TopicListing, error) {
	return list(ctx, source, &kmsg.MetadataRequest{IncludeTopicAuthorizedOperations: withPermissions})
}

// ClusterID returns the id of the cluster to which a client is connected.
func ClusterID(ctx context.Context, source *kgo.Client) (string, error) {
	l, err := list(ctx, source, metadataOf())
	return l.ClusterID, err
}

func list(ctx context.Context, source *kgo.Client, req *kmsg.MetadataRequest) (l TopicListing, _ error) {
	resp, err := req.RequestWith(ctx, source)
	if err != nil || resp.ClusterID == nil {
		return l, err
	}
	l.ClusterID = *resp.ClusterID
	if len(resp.Brokers) > 0 {
		l.Broker = resp.Brokers[0].NodeID
	}
	for _, t := range resp.Topics {
		if t.Topic != nil {
			l.Topics = append(l.Topics, topicOf(&t))
		}
	}
	slices.SortFunc(l.Topics, func(a, b mirror.SourceTopic) int { return cmp.Compare(a.Name, b.Name) })
	return l, nil
}

// metadataOf returns the request for exactly these topics. It creates none.
func metadataOf(names ...string) *kmsg.MetadataRequest {
	req := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	return req
}

// Topics requests topics by name. The source returns an authorization error for a name that the
// user may not describe, whether or not the topic exists.
func Topics(ctx context.Context, source kmsg.Requestor, names []string,
) (map[string]mirror.Fact[mirror.SourceTopic], error) {
	topics := map[string]mirror.Fact[mirror.SourceTopic]{}
	if len(names) == 0 {
		return topics, nil
	}
	resp, err := metadataOf(names...).RequestWith(ctx, source)
	if err != nil {
		return nil, fmt.Errorf("failed to list the source's topics: %w", err)
	}
	for _, t := range resp.Topics {
		switch {
		case t.Topic == nil:
		case t.ErrorCode == kerr.UnknownTopicOrPartition.Code:
			topics[*t.Topic] = mirror.Absent[mirror.SourceTopic]()
		default:
			topics[*t.Topic] = factOf(topicOf(&t), t.ErrorCode)
		}
	}
	return topics, nil
}

func topicOf(t *kmsg.MetadataResponseTopic) mirror.SourceTopic {
	topic := mirror.SourceTopic{Name: *t.Topic, ID: t.TopicID, Epochs: make([]int32, len(t.Partitions))}
	// A source that reports permissions at all reports Describe on each topic that it lists.
	const describe = 1 << kmsg.ACLOperationDescribe
	denies := func(op kmsg.ACLOperation) bool { return t.AuthorizedOperations&(describe|1<<op) == describe }
	topic.ReadDenied, topic.AlterConfigsDenied = denies(kmsg.ACLOperationRead), denies(kmsg.ACLOperationAlterConfigs)
	topic.AlterConfigsAllowed = t.AuthorizedOperations&describe != 0 && !topic.AlterConfigsDenied
	for _, p := range t.Partitions {
		if p.Partition >= 0 && int(p.Partition) < len(topic.Epochs) {
			topic.Epochs[p.Partition] = p.LeaderEpoch
		}
	}
	if len(t.Partitions) == 0 {
		topic.Problem = fmt.Sprintf("the source reports no partitions (error code %d)", t.ErrorCode)
	}
	return topic
}
