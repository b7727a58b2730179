package ops

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
)

type TopicPartition struct {
	Topic     string
	Partition int32
}

func (tp TopicPartition) String() string { return fmt.Sprintf("%s-%d", tp.Topic, tp.Partition) }

func (tp TopicPartition) Compare(o TopicPartition) int {
	return cmp.Or(strings.Compare(tp.Topic, o.Topic), cmp.Compare(tp.Partition, o.Partition))
}

// Brokers lists the ids of the live brokers.
func (c Client) Brokers(ctx context.Context) ([]int32, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil {
		return nil, err
	}
	var ids []int32
	for _, b := range resp.Brokers {
		ids = append(ids, b.NodeID)
	}
	slices.Sort(ids)
	return ids, nil
}

// Topics returns the metadata of the named topics, or of all topics if there are no names, sorted
// by name. It fails if a named topic does not exist.
func (c Client) Topics(ctx context.Context, names []string, internal bool) ([]kmsg.MetadataResponseTopic, error) {
	resp, err := c.Metadata(ctx, names)
	if err != nil {
		return nil, err
	}
	var out []kmsg.MetadataResponseTopic
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		if len(names) > 0 && t.ErrorCode != 0 && t.ErrorCode != kerr.LeaderNotAvailable.Code {
			return nil, operr.Wrap("topic "+*t.Topic, operr.FromCode(t.ErrorCode, nil))
		}
		if len(names) == 0 && t.IsInternal && !internal {
			continue
		}
		slices.SortFunc(t.Partitions, func(a, b kmsg.MetadataResponseTopicPartition) int { return int(a.Partition - b.Partition) })
		out = append(out, t)
	}
	slices.SortFunc(out, func(a, b kmsg.MetadataResponseTopic) int { return strings.Compare(*a.Topic, *b.Topic) })
	return out, nil
}

// Metadata queries any broker, bypassing the client's cache. Without names it requests all topics.
func (c Client) Metadata(ctx context.Context, names []string) (*kmsg.MetadataResponse, error) {
	return MetadataRequest(names).RequestWith(ctx, ChunkingRequestor(c.Kafka))
}

func MetadataRequest(names []string) *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = false
	for _, n := range names {
		t := kmsg.NewMetadataRequestTopic()
		t.Topic = &n
		req.Topics = append(req.Topics, t)
	}
	return req
}

// TopicID formats a topic id as Kafka does.
func TopicID(id [16]byte) string { return base64.RawURLEncoding.EncodeToString(id[:]) }

func MissingTopicError(name string) error {
	return operr.Wrap("topic "+name, kerr.UnknownTopicOrPartition)
}

func MissingPartitionError(tp TopicPartition) error {
	return operr.Wrap(tp.String(), kerr.UnknownTopicOrPartition)
}

func SortedPartitions[V any](m map[TopicPartition]V) []TopicPartition {
	var out []TopicPartition
	for tp := range m {
		out = append(out, tp)
	}
	slices.SortFunc(out, TopicPartition.Compare)
	return out
}
