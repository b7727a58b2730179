package ops

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/operr"
)

// The changes in this file act on several topics, of which the brokers may reject some. Their
// callback onOutcome receives the outcome of each topic, also in a dry run, and returns its error,
// as TopicOutcome.Failure does.

// TopicCreation creates topics, and waits for them with WaitForNewTopics.
func (c Client) TopicCreation(topics []kmsg.CreateTopicsRequestTopic, onOutcome func(TopicOutcome) error) Change {
	return topicChange(onOutcome, func(ctx context.Context, dry bool) ([]TopicOutcome, error) {
		outcomes, err := c.CreateTopics(ctx, dry, topics...)
		c.warnOfIneffective(settingsOf(topics...), createdTraits(outcomes))
		return outcomes, err
	}, c.WaitForNewTopics)
}

// PartitionAddition returns the change that adds partitions to topics.
func (c Client) PartitionAddition(topics []kmsg.CreatePartitionsRequestTopic, onOutcome func(TopicOutcome) error) Change {
	return topicChange(onOutcome, func(ctx context.Context, dry bool) ([]TopicOutcome, error) {
		outcomes, err := c.AddPartitions(ctx, dry, topics...)
		if slices.ContainsFunc(outcomes, func(o TopicOutcome) bool { return o.Err == nil }) {
			c.Warn("records with a key may be assigned to different partitions than before")
		}
		return outcomes, err
	}, func(ctx context.Context, names []string) (err error) {
		for _, t := range topics {
			if err == nil && slices.Contains(names, t.Topic) {
				err = c.WaitForTopics(ctx, []string{t.Topic}, int(t.Count))
			}
		}
		return err
	})
}

// TopicDeletion returns the steps of a topic deletion; configops.DeleteTopicsChange adds the
// losses. undeletable returns the result of UndeletableTopics for the topics.
func (c Client) TopicDeletion(topics []kmsg.MetadataResponseTopic, undeletable func() ([]TopicOutcome, error),
	onOutcome func(TopicOutcome) error,
) Change {
	ids := map[string][16]byte{}
	for _, t := range topics {
		ids[*t.Topic] = t.TopicID
	}
	ch := topicChange(onOutcome, func(ctx context.Context, dry bool) ([]TopicOutcome, error) {
		names := slices.Sorted(maps.Keys(ids))
		if !dry {
			return c.deleteByID(ctx, names, ids)
		}
		rejected, err := undeletable()
		var outcomes []TopicOutcome
		for _, name := range names {
			if !slices.ContainsFunc(rejected, func(o TopicOutcome) bool { return o.Topic == name }) {
				outcomes = append(outcomes, TopicOutcome{Topic: name})
			}
		}
		return append(outcomes, rejected...), err
	}, func(ctx context.Context, names []string) error {
		maps.DeleteFunc(ids, func(name string, _ [16]byte) bool { return !slices.Contains(names, name) })
		return c.WaitForTopicDeletion(ctx, ids)
	})
	ch.Precheck = func(ctx context.Context) error {
		rejected, _ := undeletable() // after an error, the brokers decide
		return c.checkDeletion(ctx, topics, rejected)
	}
	return ch
}

func topicChange(onOutcome func(TopicOutcome) error, send func(context.Context, bool) ([]TopicOutcome, error),
	wait func(context.Context, []string) error,
) Change {
	var accepted []string
	return ChangeWithDryRun(func(ctx context.Context, dry bool) error {
		outcomes, err := send(ctx, dry)
		if err != nil || len(outcomes) == 0 {
			return cmp.Or(err, operr.ErrMissingFromResponse)
		}
		for _, o := range outcomes {
			if o.Err == nil {
				accepted = append(accepted, o.Topic)
			}
		}
		return PartialFailure(len(accepted), operr.ForEachJoinErrors(outcomes, onOutcome))
	}, func(ctx context.Context) error {
		if len(accepted) == 0 {
			return nil
		}
		return wait(ctx, accepted)
	})
}
