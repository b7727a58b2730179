package admin

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

type TopicPartition struct {
	Topic     string
	Partition int32
}

func (tp TopicPartition) String() string { return fmt.Sprintf("%s-%d", tp.Topic, tp.Partition) }

func (tp TopicPartition) Compare(o TopicPartition) int {
	return cmp.Or(strings.Compare(tp.Topic, o.Topic), cmp.Compare(tp.Partition, o.Partition))
}

// Topics asks for the named topics, or for all when there are no names, sorted. A missing name is an error.
func (l *Client) Topics(ctx context.Context, names []string, regex string, internal bool) ([]kmsg.MetadataResponseTopic, error) {
	re, err := regexp.Compile(regex)
	if err != nil {
		return nil, exit.Usagef("--regex: %s", err)
	}
	resp, err := l.Metadata(ctx, names)
	if err != nil {
		return nil, err
	}
	var out []kmsg.MetadataResponseTopic
	for _, t := range resp.Topics {
		if t.Topic == nil {
			continue
		}
		if len(names) > 0 && t.ErrorCode != 0 && t.ErrorCode != kerr.LeaderNotAvailable.Code {
			return nil, exit.About("topic "+*t.Topic, exit.KafkaError(t.ErrorCode, nil))
		}
		if len(names) == 0 && t.IsInternal && !internal || !re.MatchString(*t.Topic) {
			continue
		}
		slices.SortFunc(t.Partitions, func(a, b kmsg.MetadataResponseTopicPartition) int { return int(a.Partition - b.Partition) })
		out = append(out, t)
	}
	slices.SortFunc(out, func(a, b kmsg.MetadataResponseTopic) int { return strings.Compare(*a.Topic, *b.Topic) })
	return out, nil
}

// Metadata queries any broker, bypassing the client's cache. Without names it requests all topics.
func (l *Client) Metadata(ctx context.Context, names []string) (*kmsg.MetadataResponse, error) {
	return MetadataRequest(names).RequestWith(ctx, l.Kafka)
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

// TopicID writes an id as Kafka does.
func TopicID(id [16]byte) string { return base64.RawURLEncoding.EncodeToString(id[:]) }

func MissingTopic(name string) error { return exit.About("topic "+name, kerr.UnknownTopicOrPartition) }

func MissingPartition(tp TopicPartition) error {
	return exit.About(tp.String(), kerr.UnknownTopicOrPartition)
}

func SortedPlaces[V any](m map[TopicPartition]V) []TopicPartition {
	var out []TopicPartition
	for tp := range m {
		out = append(out, tp)
	}
	slices.SortFunc(out, TopicPartition.Compare)
	return out
}

// ParseTopicPartitions reads "orders" and "orders:0,2-4"; an empty list of partitions is all.
func ParseTopicPartitions(given []string) (map[string][]int32, error) {
	out := map[string][]int32{}
	for _, g := range given {
		topic, list, some := strings.Cut(g, ":")
		partitions, err := ParsePartitions(list)
		if err != nil || topic == "" || some && len(partitions) == 0 {
			return nil, exit.Usagef("%q: want TOPIC or TOPIC:P,P", g)
		}
		if have, twice := out[topic]; twice && (len(have) == 0 || !some) {
			partitions = nil
		} else {
			partitions = append(have, partitions...)
		}
		out[topic] = partitions
	}
	return out, nil
}
