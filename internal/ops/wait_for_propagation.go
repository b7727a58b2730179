package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// WaitForMetadata confirms any metadata change: it waits until each live broker that responds has
// applied everything that the most advanced broker has applied now. Apache Kafka does not report
// that progress, and no broker reports it to a user who may not describe the cluster. In those
// cases the controller's response to the change is taken as confirmation.
func (c Client) WaitForMetadata(ctx context.Context) error {
	sn, _ := c.BestEffort().SurveyCluster(ctx) // empty if the brokers do not report it
	want := sn.Applied
	lags := func(b kctlmsg.Broker) bool {
		n, responded := sn.Nodes[b.ID]
		return responded && n.Applied < want && (b.State == "alive" || b.State == "draining")
	}
	for slices.ContainsFunc(sn.Brokers, lags) || len(sn.Nodes) == 0 && ctx.Err() != nil {
		if timeutil.Sleep(ctx.Done(), 25*time.Millisecond) {
			sn, _ = c.BestEffort().SurveyCluster(ctx) // likewise
		}
		if ctx.Err() != nil { // the lagging broker may only seem unresponsive because of ctx
			return operr.Wrap("the change was made, but is not yet visible on every broker", ctx.Err())
		}
	}
	return nil
}

// WaitOnAllBrokers polls every live broker until seen returns true or the command times out. The next command then sees the change on any
// broker.
func (c Client) WaitOnAllBrokers(ctx context.Context, what string,
	seen func(context.Context, int32, *kgo.Broker) (bool, error),
) error {
	brokers, err := c.Brokers(ctx)
	if err != nil {
		return err
	}
	backoff, attempts := timeutil.Backoff{First: 5 * time.Millisecond, Max: 250 * time.Millisecond}, 0
	for _, id := range brokers {
		for {
			ok, err := seen(ctx, id, c.Kafka.Broker(int(id)))
			if ok {
				break
			}
			if err != nil {
				if live, listErr := c.Brokers(ctx); listErr == nil && !slices.Contains(live, id) {
					break // the broker has died since; it catches up before it serves again
				}
			}
			if err != nil && !kerr.IsRetriable(err) && !IsBrokerUnreachable(err) && ctx.Err() == nil {
				return err
			}
			if !timeutil.Sleep(ctx.Done(), backoff.Delay(attempts)) {
				if errors.Is(ctx.Err(), context.Canceled) {
					return ctx.Err()
				}
				return &operr.Error{
					Kind: operr.KindTimeout,
					Text: fmt.Sprintf("the change was made, but broker %d still does not report %s after %s",
						id, what, c.Timeout),
					Advice: "run `kctl doctor` to check the broker; if it is only slow, increase --timeout or " +
						"use --no-wait",
				}
			}
			attempts++
		}
	}
	return nil
}

// WaitForTopics waits until every broker shows the topics with at least the given number of
// partitions, all with a leader.
func (c Client) WaitForTopics(ctx context.Context, names []string, partitions int) error {
	const what = "the topic and its partition leaders"
	return c.WaitOnAllBrokers(ctx, what, func(ctx context.Context, _ int32, b *kgo.Broker) (bool, error) {
		resp, err := MetadataOf(ctx, b, names)
		if err != nil {
			return false, err
		}
		for _, t := range resp.Topics {
			if t.ErrorCode != 0 || len(t.Partitions) < partitions {
				return false, nil
			}
			if slices.ContainsFunc(t.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Leader < 0 }) {
				return false, nil
			}
		}
		return len(resp.Topics) == len(names), nil
	})
}

// WaitForNewTopics is WaitForTopics, and then waits until the leaders have opened the logs. The
// metadata names a leader even if opening fails, for example on a case-insensitive file system
// where another topic already has the directory.
func (c Client) WaitForNewTopics(ctx context.Context, names []string) error {
	if err := c.WaitForTopics(ctx, names, 1); err != nil {
		return err
	}
	open := false
	const what = "that the partition leaders have opened their logs"
	return c.WaitOnAllBrokers(ctx, what, func(ctx context.Context, _ int32, b *kgo.Broker) (_ bool, err error) {
		if !open {
			open, err = c.leadersHaveLogs(ctx, b, names)
		}
		return open, err
	})
}

// leadersHaveLogs gets the leaders from the broker b, and asks them for their log start offsets. It
// fails immediately if a log cannot be opened and has no other replica to take over.
func (c Client) leadersHaveLogs(ctx context.Context, b *kgo.Broker, names []string) (bool, error) {
	known, err := MetadataOf(ctx, b, names)
	if err != nil {
		return false, err
	}
	requests, alone := map[int32]*kmsg.ListOffsetsRequest{}, map[TopicPartition]bool{}
	for _, t := range known.Topics {
		led := map[int32][]kmsg.ListOffsetsRequestTopicPartition{}
		for _, p := range t.Partitions {
			if p.Leader < 0 {
				return false, nil
			}
			alone[TopicPartition{*t.Topic, p.Partition}] = len(p.Replicas) == 1
			start := kmsg.NewListOffsetsRequestTopicPartition()
			start.Partition, start.Timestamp = p.Partition, -2
			led[p.Leader] = append(led[p.Leader], start)
		}
		for id, partitions := range led {
			req := cmp.Or(requests[id], kmsg.NewPtrListOffsetsRequest())
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: *t.Topic, Partitions: partitions})
			requests[id] = req
		}
	}
	for id, req := range requests {
		resp, err := req.RequestWith(ctx, ChunkingRequestor(c.Kafka.Broker(int(id))))
		if err != nil {
			return false, err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				tp := TopicPartition{t.Topic, p.Partition}
				if p.ErrorCode == kerr.KafkaStorageError.Code && alone[tp] {
					return false, &operr.Error{
						Text:   fmt.Sprintf("the topic was created, but broker %d cannot open the log of %s", id, tp),
						Advice: "`kctl doctor` shows the cause",
					}
				}
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					return false, err
				}
			}
		}
	}
	return true, nil
}

// WaitForLeaders waits until every broker shows the topics with their leaders. It does not wait for
// topics that the user may not describe.
func (c Client) WaitForLeaders(ctx context.Context, names []string) error {
	if len(names) == 0 {
		return nil
	}
	missing := func(t kmsg.MetadataResponseTopic) bool {
		return t.ErrorCode != 0 && t.ErrorCode != kerr.TopicAuthorizationFailed.Code ||
			slices.ContainsFunc(t.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Leader < 0 })
	}
	return c.WaitOnAllBrokers(ctx, "the topics", func(ctx context.Context, _ int32, b *kgo.Broker) (bool, error) {
		resp, err := MetadataOf(ctx, b, names)
		return err == nil && !slices.ContainsFunc(resp.Topics, missing), err
	})
}

// WaitForTopicDeletion waits until no broker lists the topics. A topic that was recreated under the
// same name counts as deleted.
func (c Client) WaitForTopicDeletion(ctx context.Context, ids map[string][16]byte) error {
	const what = "that the topic was deleted"
	return c.WaitOnAllBrokers(ctx, what, func(ctx context.Context, _ int32, b *kgo.Broker) (bool, error) {
		resp, err := MetadataOf(ctx, b, slices.Sorted(maps.Keys(ids)))
		if err != nil {
			return false, err
		}
		for _, t := range resp.Topics {
			if t.ErrorCode != kerr.UnknownTopicOrPartition.Code && t.Topic != nil && t.TopicID == ids[*t.Topic] {
				return false, nil
			}
		}
		return true, nil
	})
}

func MetadataOf(ctx context.Context, b *kgo.Broker, names []string) (*kmsg.MetadataResponse, error) {
	return MetadataRequest(names).RequestWith(ctx, chunkedRequestor(b.RetriableRequest))
}

// WaitForConfigs waits until every broker shows the values; nil stands for a value that is not set on the resource.
func (c Client) WaitForConfigs(ctx context.Context, r ConfigResource, want map[string]*string) error {
	// A broker omits a cluster default that it has not applied yet, but also one that it does not know.
	isDefault, graceEnd := r.Kind == kmsg.ConfigResourceTypeBroker && r.Name == "", time.Now().Add(2*time.Second)
	return c.WaitOnAllBrokers(ctx, "the new settings", func(ctx context.Context, id int32, b *kgo.Broker) (bool, error) {
		if r.Kind == kmsg.ConfigResourceTypeBroker && r.Name != "" && r.Name != fmt.Sprint(id) {
			return true, nil // only the broker itself reports its settings
		}
		resp, err := b.RetriableRequest(ctx, r.DescribeRequest(slices.Sorted(maps.Keys(want))))
		if err != nil {
			return false, err
		}
		for _, res := range resp.(*kmsg.DescribeConfigsResponse).Resources {
			if res.ErrorCode != 0 || isDefault && omitsAny(res.Configs, want) && time.Now().Before(graceEnd) {
				return false, nil
			}
			for _, c := range res.Configs {
				if v, asked := want[c.Name]; asked && (v == nil || !c.IsSensitive) && !configMatches(c, v, r) {
					return false, nil
				}
			}
		}
		return true, nil
	})
}

func omitsAny(listed []kmsg.DescribeConfigsResponseResourceConfig, want map[string]*string) bool {
	for name, value := range want {
		if value != nil && !slices.ContainsFunc(listed, func(c kmsg.DescribeConfigsResponseResourceConfig) bool { return c.Name == name }) {
			return true
		}
	}
	return false
}

func configMatches(c kmsg.DescribeConfigsResponseResourceConfig, want *string, r ConfigResource) bool {
	if want == nil {
		return c.Source != r.Source()
	}
	return c.Value != nil && CanonicalConfigValue(r.Scope(), c.Name, *c.Value) == CanonicalConfigValue(r.Scope(), c.Name, *want)
}

// waitWhileAllowed is WaitOnAllBrokers for changes that may revoke the caller's credentials or
// Describe permission. A denial counts as confirmation.
func (c Client) waitWhileAllowed(ctx context.Context, what string, seen func(*kgo.Broker) (bool, error)) error {
	return c.WaitOnAllBrokers(ctx, what, func(_ context.Context, _ int32, b *kgo.Broker) (bool, error) {
		ok, err := seen(b)
		return ok && err == nil || operr.IsDenied(err), err
	})
}

// includes reports whether every key of the map want has the same value in the map have. A missing
// key counts as the zero value.
func includes[K, V comparable](have, want map[K]V) bool {
	for k, v := range want {
		if have[k] != v {
			return false
		}
	}
	return true
}
