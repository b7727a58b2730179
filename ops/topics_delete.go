package ops

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/ops/fault"
)

// WithoutInternal leaves out the topics that a pattern must not delete: the brokers' own topics,
// and the usual topic of a schema registry, even if it belongs to another one.
func WithoutInternal(ctx context.Context, c Client, topics []kmsg.MetadataResponseTopic,
) ([]kmsg.MetadataResponseTopic, error) {
	owned, err := c.TopicValues(ctx, config.RegistryOwner, namesOf(topics)...)
	return slices.DeleteFunc(topics, func(t kmsg.MetadataResponseTopic) bool {
		return t.IsInternal || *t.Topic == config.UsualSchemasTopic || owned[*t.Topic] == "true"
	}), err
}

// Undeletable returns the outcomes of the topics that brokers refuse to delete. It is for a dry
// run, which DeleteTopics lacks. A topic whose settings the user may not see counts as deletable.
func Undeletable(ctx context.Context, c Client, topics []kmsg.MetadataResponseTopic) ([]TopicOutcome, error) {
	owned, err := c.TopicValues(ctx, config.RegistryOwner, namesOf(topics)...)
	if err != nil {
		return nil, err
	}
	protection, err := c.Protection(ctx, namesOf(topics)...)
	if err != nil {
		return nil, err
	}
	var refused []TopicOutcome
	for _, t := range topics {
		o := TopicOutcome{Topic: *t.Topic}
		switch {
		case t.IsInternal:
			o.Err = fault.WithMessage(kerr.InvalidTopicException, "internal topics cannot be deleted")
		case owned[o.Topic] == "true":
			o.Err = fault.WithMessage(kerr.PolicyViolation,
				"the topic belongs to Karst's schema registry and cannot be deleted; run `kctl schema release` first")
		default:
			o.Err = PolicyViolation(protection.CheckDeletion(o.Topic))
		}
		if o.Err != nil {
			refused = append(refused, o)
		}
	}
	return refused, nil
}

func namesOf(topics []kmsg.MetadataResponseTopic) (names []string) {
	for _, t := range topics {
		names = append(names, *t.Topic)
	}
	return names
}
