package ops

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
)

// TopicOutcome is the controller's result for one topic of a request.
type TopicOutcome struct {
	Topic   string
	Err     error
	Created kmsg.CreateTopicsResponseTopic // only from CreateTopics
}

// Failure returns Err prefixed with the topic's name, or nil.
func (o TopicOutcome) Failure() error { return operr.Wrap("topic "+o.Topic, o.Err) }

// CreateTopics returns an outcome for each topic, or the error of the whole request. With dry, the
// controller only validates. Other brokers may not know the topics yet: see WaitForTopics.
func (c Client) CreateTopics(ctx context.Context, dry bool,
	topics ...kmsg.CreateTopicsRequestTopic,
) ([]TopicOutcome, error) {
	type topic = kmsg.CreateTopicsRequestTopic
	if err := CheckValueSizes(settingsOf(topics...)); err != nil {
		return nil, err
	}
	size := func(t topic) int {
		return TopicWireSize(t.Topic, int(t.NumPartitions)+len(t.ReplicaAssignment)+len(t.Configs))
	}
	return alterInChunks(SplitIntoChunks(topics, size), func(t topic) string { return t.Topic },
		func(some []topic) ([]TopicOutcome, error) { return c.createTopics(ctx, dry, some) })
}

func settingsOf(topics ...kmsg.CreateTopicsRequestTopic) (settings []ConfigAlteration) {
	for _, t := range topics {
		for _, s := range t.Configs {
			settings = append(settings, ConfigAlteration{Resource: TopicResource(t.Topic), Key: s.Name, To: s.Value})
		}
	}
	return settings
}

// alterInChunks stops at the first request that fails. If it is not the first request, earlier ones
// have already changed something, so the failure becomes the outcome of the remaining topics.
func alterInChunks[T any](chunks [][]T, name func(T) string, send func([]T) ([]TopicOutcome, error),
) (all []TopicOutcome, _ error) {
	for i, some := range chunks {
		outcomes, err := send(some)
		if err != nil && i == 0 {
			return nil, err
		}
		if err != nil {
			for _, t := range slices.Concat(chunks[i:]...) {
				all = append(all, TopicOutcome{Topic: name(t), Err: operr.ItemError(false, nil, err)})
			}
			break
		}
		all = append(all, outcomes...)
	}
	return all, nil
}

func (c Client) createTopics(ctx context.Context, dry bool, topics []kmsg.CreateTopicsRequestTopic,
) ([]TopicOutcome, error) {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis, req.ValidateOnly, req.Topics = c.timeoutMillis(), dry, topics
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil {
		return nil, err
	}
	var out []TopicOutcome
	for _, t := range resp.Topics {
		out = append(out, TopicOutcome{t.Topic, operr.FromCode(t.ErrorCode, t.ErrorMessage), t})
	}
	return out, nil
}

// AddPartitions adds partitions to existing topics. Its results and its dry run are as for
// CreateTopics.
func (c Client) AddPartitions(ctx context.Context, dry bool,
	topics ...kmsg.CreatePartitionsRequestTopic,
) ([]TopicOutcome, error) {
	type topic = kmsg.CreatePartitionsRequestTopic
	size := func(t topic) int { return TopicWireSize(t.Topic, int(t.Count)) }
	return alterInChunks(SplitIntoChunks(topics, size), func(t topic) string { return t.Topic },
		func(some []topic) ([]TopicOutcome, error) { return c.addPartitions(ctx, dry, some) })
}

func (c Client) addPartitions(ctx context.Context, dry bool, topics []kmsg.CreatePartitionsRequestTopic,
) ([]TopicOutcome, error) {
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.TimeoutMillis, req.ValidateOnly, req.Topics = c.timeoutMillis(), dry, topics
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil {
		return nil, err
	}
	var out []TopicOutcome
	for _, t := range resp.Topics {
		out = append(out, TopicOutcome{Topic: t.Topic, Err: operr.FromCode(t.ErrorCode, t.ErrorMessage)})
	}
	return out, nil
}

// DeleteTopics deletes topics, and returns the outcomes as CreateTopics does. Other brokers may
// still list the topics: see WaitForTopicDeletion.
func (c Client) DeleteTopics(ctx context.Context, names ...string) ([]TopicOutcome, error) {
	return c.deleteByID(ctx, names, nil)
}

// deleteByID deletes each topic by its id if ids has one, and otherwise by name. The id protects a
// newer topic of the same name.
func (c Client) deleteByID(ctx context.Context, names []string, ids map[string][16]byte,
) ([]TopicOutcome, error) {
	return alterInChunks(SplitIntoChunks(names, NameWireSize), func(name string) string { return name },
		func(some []string) ([]TopicOutcome, error) { return c.deleteTopics(ctx, some, ids) })
}

func (c Client) deleteTopics(ctx context.Context, names []string, ids map[string][16]byte) ([]TopicOutcome, error) {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TimeoutMillis, req.TopicNames = c.timeoutMillis(), names // for versions without ids
	byID := map[[16]byte]string{}
	for _, name := range names {
		t := kmsg.DeleteTopicsRequestTopic{Topic: &name}
		if id := ids[name]; id != [16]byte{} {
			t, byID[id] = kmsg.DeleteTopicsRequestTopic{TopicID: id}, name
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil {
		return nil, err
	}
	var out []TopicOutcome
	for _, t := range resp.Topics {
		o := TopicOutcome{Topic: *cmp.Or(t.Topic, new(byID[t.TopicID])), Err: operr.FromCode(t.ErrorCode, t.ErrorMessage)}
		if t.ErrorCode == kerr.UnknownTopicID.Code {
			o.Err = ErrTopicRecreated
		}
		out = append(out, o)
	}
	return out, nil
}

// TopicErrors reduces the result of CreateTopics, AddPartitions or DeleteTopics to its failures.
func TopicErrors(outcomes []TopicOutcome, err error) error {
	if err == nil && len(outcomes) == 0 {
		return operr.ErrMissingFromResponse
	}
	return cmp.Or(err, operr.ForEachJoinErrors(outcomes, TopicOutcome.Failure))
}

func (c Client) timeoutMillis() int32 { return int32(c.Timeout.Milliseconds()) }
