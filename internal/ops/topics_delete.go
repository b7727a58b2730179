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

// WithoutInternal leaves out the topics that a pattern must not delete: the brokers' own topics,
// and the usual topic of a schema registry, even if it belongs to another one.
func WithoutInternal(ctx context.Context, c Client, topics []kmsg.MetadataResponseTopic,
) ([]kmsg.MetadataResponseTopic, error) {
	owned, err := c.TopicValues(ctx, config.RegistryOwner, namesOf(topics)...)
	return slices.DeleteFunc(topics, func(t kmsg.MetadataResponseTopic) bool {
		return t.IsInternal || *t.Topic == config.DefaultSchemasTopic || owned[*t.Topic] == "true"
	}), err
}

// Undeletable returns the outcomes of the topics that brokers will not delete. It stands in
// for a dry run, which DeleteTopics lacks. Settings that the user may not see count as harmless.
func Undeletable(ctx context.Context, c Client, topics []kmsg.MetadataResponseTopic) ([]TopicOutcome, error) {
	owned, err := c.TopicValues(ctx, config.RegistryOwner, namesOf(topics)...)
	if err != nil {
		return nil, err
	}
	protection, err := c.Protection(ctx, namesOf(topics)...)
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

// checkDeletion is Change.Precheck for topics. Unlike a dry run, which a reviewer with read-only access
// may use, it also requires the permission.
func (c Client) checkDeletion(ctx context.Context, topics []kmsg.MetadataResponseTopic, undeletable []TopicOutcome,
) error {
	rejections := map[string]error{}
	for _, o := range undeletable {
		rejections[o.Topic] = o.Failure()
	}
	forbidden := Forbidden(ctx, c.Kafka, acl.Delete, acl.Topic, namesOf(topics)...)
	maps.DeleteFunc(forbidden, func(_ string, is bool) bool { return !is })
	// Apache Kafka also accepts Delete on the cluster, which it does not report.
	if len(forbidden) > 0 && c.isKarst(ctx) {
		for name := range forbidden {
			rejections[name] = operr.Wrap("topic "+name, MissingPermission(acl.Delete, acl.Topic))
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

// ErrRecreated is the outcome for a topic that no longer has the id with which a change was planned.
var ErrRecreated = operr.WithMessage(kerr.UnknownTopicOrPartition,
	"the topic was deleted or recreated after the change was planned")

func namesOf(topics []kmsg.MetadataResponseTopic) (names []string) {
	for _, t := range topics {
		names = append(names, *t.Topic)
	}
	return names
}
