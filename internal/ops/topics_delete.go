package ops

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// WithoutInternalTopics removes the topics that a deletion by pattern must not include: internal
// topics, the topic of Karst's schema registry, and the default topic of a schema registry even if
// another registry uses it.
func WithoutInternalTopics(ctx context.Context, c Client, topics []kmsg.MetadataResponseTopic,
) ([]kmsg.MetadataResponseTopic, error) {
	owned, err := c.TopicConfigValues(ctx, config.RegistryOwnerKey, namesOf(topics)...)
	return slices.DeleteFunc(topics, func(t kmsg.MetadataResponseTopic) bool {
		return t.IsInternal || *t.Topic == config.DefaultSchemasTopic || owned[*t.Topic] == "true"
	}), err
}

// UndeletableTopics returns the outcomes of the topics that brokers will not delete. It emulates a
// dry run, which DeleteTopics does not support. Settings that the user may not see are assumed to
// allow the deletion.
func UndeletableTopics(ctx context.Context, c Client, topics []kmsg.MetadataResponseTopic) ([]TopicOutcome, error) {
	owned, err := c.TopicConfigValues(ctx, config.RegistryOwnerKey, namesOf(topics)...)
	if err != nil {
		return nil, err
	}
	protection, err := c.TopicProtection(ctx, namesOf(topics)...)
	if err != nil {
		return nil, err
	}
	var rejected []TopicOutcome
	for _, t := range topics {
		o := TopicOutcome{Topic: *t.Topic}
		switch {
		case t.IsInternal:
			o.Err = operr.WithMessage(kerr.InvalidTopicException, "internal topics cannot be deleted")
		case owned[o.Topic] == "true":
			o.Err = operr.WithMessage(kerr.PolicyViolation,
				"the topic belongs to Karst's schema registry and cannot be deleted; run `kctl schema release` first")
		default:
			o.Err = PolicyViolation(protection.CheckDeletion(o.Topic))
		}
		if o.Err != nil {
			rejected = append(rejected, o)
		}
	}
	return rejected, nil
}

// checkDeletion is Change.Precheck for a topic deletion. Unlike a dry run, which a reviewer with
// read-only access may use, it also requires the Delete permission.
func (c Client) checkDeletion(ctx context.Context, topics []kmsg.MetadataResponseTopic, undeletable []TopicOutcome,
) error {
	rejections := map[string]error{}
	for _, o := range undeletable {
		rejections[o.Topic] = o.Failure()
	}
	forbidden := ForbiddenResources(ctx, c.Kafka, acl.Delete, acl.Topic, namesOf(topics)...)
	maps.DeleteFunc(forbidden, func(_ string, is bool) bool { return !is })
	// Apache Kafka also accepts Delete on the cluster, which it does not report.
	if len(forbidden) > 0 && c.isKarst(ctx) {
		for name := range forbidden {
			rejections[name] = operr.Wrap("topic "+name, MissingPermissionError(acl.Delete, acl.Topic))
		}
	}
	var sorted []error
	for _, name := range slices.Sorted(maps.Keys(rejections)) {
		sorted = append(sorted, rejections[name])
	}
	return c.PrecheckResult(len(topics), sorted)
}

// isKarst reports whether the brokers offer Karst's own requests to this client.
func (c Client) isKarst(ctx context.Context) bool {
	keys, _ := apiKeys(ctx, c.Kafka) // none after an error
	return slices.Contains(keys, kctlmsg.GroupLags.Key())
}

// ErrTopicRecreated is the outcome for a topic that no longer has the id with which a change was
// planned.
var ErrTopicRecreated = operr.WithMessage(kerr.UnknownTopicOrPartition,
	"the topic was deleted or recreated after the change was planned")

func namesOf(topics []kmsg.MetadataResponseTopic) (names []string) {
	for _, t := range topics {
		names = append(names, *t.Topic)
	}
	return names
}
