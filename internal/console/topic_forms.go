package console

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/configops"
	"github.com/karstlog/karst/internal/ops/partitionops"
)

const (
	retentionTime = "retention.ms"
	retentionSize = "retention.bytes"
	cleanupPolicy = "cleanup.policy"
	minInSync     = config.MinInsyncReplicas
)

// retention describes how long a topic retains records.
func retention(r ops.ConfigResource, settings map[string]string) page.ValueWithHint {
	policy := settings[cleanupPolicy]
	switch deletes, compacts := strings.Contains(policy, "delete"), strings.Contains(policy, "compact"); {
	case !deletes && compacts:
		return page.ValueWithHint{Value: "compacted", Hint: "latest record per key"}
	case !deletes:
		return page.ValueWithHint{Value: "forever"}
	case compacts:
		return page.ValueWithHint{Value: r.Explain(retentionTime, settings[retentionTime]).Display, Hint: "and compacted"}
	}
	period := page.ValueWithHint{Value: r.Explain(retentionTime, settings[retentionTime]).Display}
	if size := settings[retentionSize]; !strings.HasPrefix(size, "-") {
		period.Hint = "up to " + r.Explain(retentionSize, size).Display + " per partition"
	}
	return period
}

func retentionField(value, hint string) page.Field {
	return page.Field{
		Name: "retention", Label: "Keep records for", Value: value, Hint: hint, Help: "12 hours, 30 days or forever",
		Suggestions: []string{"1 hour", "1 day", "7 days", "30 days", "365 days", "forever"},
	}
}

// typedRetention returns the retention time that the user has entered. It rejects a number without
// a unit, because a user who types 7 does not mean milliseconds.
func typedRetention(v *request) (string, error) {
	text := strings.TrimSpace(v.input("retention"))
	if text != "" && strings.Trim(text, "0123456789.") == "" {
		return "", invalid("The retention time requires a unit, such as %s days or %s hours.", text, text)
	}
	return text, nil
}

func retentionForm(v *request, topic string, settings map[string]string) {
	r := ops.TopicResource(topic)
	now := r.Explain(retentionTime, settings[retentionTime]).Input
	if now != "" && now == settings[retentionTime] {
		now += " ms"
	}
	f := page.Form{Title: "Change retention", Fields: []page.Field{retentionField(now, "default")}}
	f.Help = "Older records are permanently deleted, one segment at a time. " + emptyValue
	if len(settings) > 0 && !strings.Contains(settings[cleanupPolicy], "delete") {
		f.Help = "This has no effect until the topic's cleanup.policy includes delete."
	}
	v.addAction(f, func() (ops.Change, error) {
		text, err := typedRetention(v)
		return settingChange(v, r, retentionTime, text), err
	})
}

// topicDefaults returns the hints for the empty fields of a new topic. They have the values only
// for a user who may read the broker's settings.
func topicDefaults(v *request) (period, partitions, replicas string) {
	const numPartitions, factor = "num.partitions", "default.replication.factor"
	broker := v.localSettings(ops.BrokerResource(v.ID), numPartitions, factor,
		"log.retention.ms", "log.retention.minutes", "log.retention.hours")
	if len(broker) == 0 {
		return "default", "default", "default"
	}
	ms, _ := (&config.Layers{Static: broker}).TopicValue(retentionTime) // the setting exists
	const suffix = " (default)"
	period = ops.TopicResource("").Explain(retentionTime, ms.Value).Display
	return period + suffix, broker[numPartitions] + suffix, broker[factor] + suffix
}

func createTopicForm(v *request) {
	period, partitions, replicas := topicDefaults(v)
	v.addAction(page.Form{Title: "Create topic", Fields: []page.Field{
		{Name: "topic", Label: "Name"},
		retentionField("", period),
		{Name: "partitions", Label: "Partitions", Hint: partitions},
		{Name: "replicas", Label: "Replicas", Hint: replicas},
		{
			Name: "min-isr", Label: "Minimum in-sync replicas", Hint: "default",
			Help: minInSync + ": writes with acks=all fail if fewer replicas are in sync",
		},
		{Name: "compact", Label: "Compact: keep the latest record for each key", Type: "checkbox"},
		{Name: "settings", Label: "More settings, one per line", Type: "textarea", Hint: "max.message.bytes=8 MiB"},
	}}, func() (ops.Change, error) { return createTopic(v) })
}

func createTopic(v *request) (ops.Change, error) {
	partitions, badPartitions := parseNumber[int32]("Partitions", v.input("partitions"))
	replicas, badReplicas := parseNumber[int16]("Replicas", v.input("replicas"))
	minISR, badMinISR := parseNumber[int32]("Minimum in-sync replicas", v.input("min-isr"))
	settings, badSettings := parsePairs(v.input("settings"))
	period, badRetention := typedRetention(v)
	if err := cmp.Or(badPartitions, badReplicas, badMinISR, badSettings, badRetention); err != nil {
		return ops.Change{}, err
	}
	if minISR >= 0 {
		settings = append(settings, [2]string{minInSync, fmt.Sprint(minISR)})
	}
	policy := "compact"
	if period != "" {
		settings, policy = append(settings, [2]string{retentionTime, period}), "compact,delete"
	}
	if v.input("compact") != "" {
		settings = append(settings, [2]string{cleanupPolicy, policy})
	}
	t := kmsg.CreateTopicsRequestTopic{NumPartitions: partitions, ReplicationFactor: replicas}
	given := map[string]bool{}
	for _, s := range settings {
		if given[s[0]] {
			return ops.Change{}, invalid("%s is specified more than once.", s[0])
		}
		value := ops.ToKafkaConfigValue(config.ScopeTopic, s[0], s[1])
		given[s[0]], t.Configs = true, append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: s[0], Value: &value})
	}
	return createTopicFromForm(v, t)
}

// createTopicFromForm creates the topic t under the name that the form gives, and redirects to its
// page.
func createTopicFromForm(v *request, t kmsg.CreateTopicsRequestTopic) (ops.Change, error) {
	t.Topic = strings.TrimSpace(v.input("topic"))
	v.setSuccessMessage("Topic %s was created.", t.Topic)
	v.redirect = urlByName("/topic", t.Topic)
	ch := v.ops().TopicCreation([]kmsg.CreateTopicsRequestTopic{t}, ops.TopicOutcome.Failure)
	if !v.seesTopic(t.Topic) {
		v.redirect, ch.Confirm = "/topics", v.ops().WaitForMetadata
	}
	return ch, nil
}

func cloneTopic(v *request, t *metadata.Topic) (ops.Change, error) {
	rows, err := v.ops().ConfigRows(v.ctx, ops.TopicResource(t.Name), nil)
	if err != nil {
		return ops.Change{}, toHTTPError(err)
	}
	first := t.Partitions[0]
	clone := kmsg.CreateTopicsRequestTopic{
		NumPartitions: int32(len(t.Partitions)), ReplicationFactor: int16(len(first.Replicas) - len(first.Adding)),
	}
	for _, r := range ops.OverriddenConfigRows(rows) {
		if r.Key != partitionops.LeaderThrottledReplicasConfig && r.Key != partitionops.FollowerThrottledReplicasConfig {
			clone.Configs = append(clone.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: r.Key, Value: r.Value})
		}
	}
	return createTopicFromForm(v, clone)
}

// topicForms adds the actions in a topic's menu.
func topicForms(v *request, t *metadata.Topic) {
	v.addAction(page.Form{
		Title: "Add partitions", Help: "Adding partitions changes which partition most keys map to. Partitions " +
			"cannot be removed later.",
		Fields: []page.Field{{Name: "total", Label: "New total", Hint: fmt.Sprint("currently ", len(t.Partitions))}},
	}, func() (ops.Change, error) {
		total, err := requiredNumber[int32]("New total", v.input("total"))
		v.setSuccessMessage("%s now has %d partitions (previously %d).", t.Name, total, len(t.Partitions))
		grown := kmsg.CreatePartitionsRequestTopic{Topic: t.Name, Count: total}
		return v.ops().PartitionAddition([]kmsg.CreatePartitionsRequestTopic{grown}, ops.TopicOutcome.Failure), err
	})
	v.addAction(page.Form{
		Title: "Clone topic", Help: "Creates an empty topic with the same settings, partition count and replication factor.",
		Fields: []page.Field{{Name: "topic", Label: "New name"}},
	}, func() (ops.Change, error) { return cloneTopic(v, t) })
	v.addAction(page.Form{Title: "Delete records", Danger: true, Button: reviewButton, Fields: []page.Field{
		{Name: "partition", Label: "Partition"}, {Name: "before", Label: "Before offset"},
	}}, func() (ops.Change, error) {
		partition, badPartition := requiredNumber[int32]("Partition", v.input("partition"))
		before, badOffset := requiredNumber[int64]("Offset", v.input("before"))
		where, err := ops.ParsePosition(fmt.Sprintf("%d:%d", partition, before))
		if err := cmp.Or(badPartition, badOffset, err); err != nil {
			return ops.Change{}, err
		}
		v.setSuccessMessage("Deleted the records before offset %d in partition %d of %s.", before, partition, t.Name)
		_, ch, err := configops.PlanTrim(v.ctx, v.ops(), t.Name, where)
		return ch, err
	})
	v.addAction(page.Form{
		Title: "Delete topic", Danger: true, Button: reviewButton, Help: "All records in the topic will be deleted. The " +
			"next step shows how many, and for how long you can restore them.",
	}, func() (ops.Change, error) {
		topics, err := v.ops().Topics(v.ctx, []string{t.Name}, true)
		if err != nil {
			return ops.Change{}, err
		}
		topics[0].TopicID, v.redirect = t.ID, "/topics" // the id that the user has reviewed
		v.setSuccessMessage("Topic %s was deleted.", t.Name)
		return configops.DeleteTopicsChange(v.ctx, v.ops(), topics, ops.TopicOutcome.Failure), nil
	})
}
