package controller

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// The topic policy limits what users may request. It never applies to internal topics. It is not
// part of View.CreateTopic, View.CreatePartitions and View.AlterConfigs, because mirrors, restores
// and imports use those to reproduce a topic as it was. Package cluster applies it to the requests
// of clients.
//
// The rules check a change and not a state, so a topic that already violates a limit keeps working.

// PolicyError rejects a request that violates the topic policy.
type PolicyError struct{ Reason string }

func (e *PolicyError) Error() string { return e.Reason }

// MinReplicationFactor returns the lowest replication factor that users may give a topic, or 0.
func (v View) MinReplicationFactor(topic string) int {
	return v.policyLimit(config.MinReplicationFactorKey, topic)
}

func (v View) policyLimit(setting, topic string) int {
	if metadata.IsInternal(topic) {
		return 0
	}
	l := v.ConfigLayers()
	return int(l.BrokerInt(setting))
}

// ApplyTopicPolicy checks a new topic against the limits. It returns the topic with its defaults
// filled in, and adjusts them to the limits, so that clients which leave the choice to the broker
// keep working. It leaves all other errors to CreateTopic. In particular, a client that creates its
// topics at every startup expects TOPIC_ALREADY_EXISTS.
func (v View) ApplyTopicPolicy(t NewTopic) (NewTopic, error) {
	partitions, factor := len(t.Assignment), 0
	minimum, brokers := v.MinReplicationFactor(t.Name), len(v.Image.Brokers())
	if partitions > 0 {
		factor = len(t.Assignment[0].Brokers)
	} else {
		if t.Partitions == UseDefault {
			t.Partitions = v.Defaults.NumPartitions
			if limit := v.policyLimit(config.MaxTopicPartitionsKey, t.Name); limit > 0 {
				t.Partitions = min(t.Partitions, int32(limit))
			}
		}
		if t.ReplicationFactor == UseDefault {
			t.ReplicationFactor = max(v.Defaults.DefaultReplicationFactor(brokers), int16(min(minimum, brokers)))
		}
		partitions, factor = int(t.Partitions), int(t.ReplicationFactor)
	}
	switch {
	case factor <= 0 || v.checkName(t.Name) != nil:
		return t, nil
	case factor < minimum && brokers < minimum:
		return t, &PolicyError{fmt.Sprintf("Topic %s needs %d replicas because of %s, but only %d broker(s) are "+
			"registered. Add brokers, or ask an administrator to lower that setting.",
			t.Name, minimum, config.MinReplicationFactorKey, brokers)}
	case factor < minimum:
		return t, tooFewReplicas(t.Name, factor, minimum)
	}
	return t, v.CheckPartitionLimit(t.Name, partitions)
}

// CheckReplicationFactorReduction rejects a change that lowers a partition's replication factor to
// below the minimum.
func CheckReplicationFactorReduction(topic string, from, to, minimum int) error {
	if to < min(from, minimum) {
		return tooFewReplicas(topic, to, minimum)
	}
	return nil
}

func tooFewReplicas(topic string, factor, minimum int) error {
	return &PolicyError{fmt.Sprintf("Topic %s cannot have a replication factor of %d, because %s is %d. Use at "+
		"least %[4]d replicas, or ask an administrator to lower that setting.",
		topic, factor, config.MinReplicationFactorKey, minimum)}
}

// CheckPartitionLimit checks the number of partitions that a topic is created with or grows to.
func (v View) CheckPartitionLimit(topic string, partitions int) error {
	limit := v.policyLimit(config.MaxTopicPartitionsKey, topic)
	if limit == 0 || partitions <= limit || v.followsStreamsInput(topic, partitions) {
		return nil
	}
	return &PolicyError{fmt.Sprintf("Topic %s cannot have %d partitions, because %s is %d. Use at most %[4]d "+
		"partitions, or ask an administrator to raise that setting.",
		topic, partitions, config.MaxTopicPartitionsKey, limit)}
}

// followsStreamsInput reports whether a topic may be an internal topic of Kafka Streams that needs
// as many partitions as an existing input topic, which can be older than the limit.
func (v View) followsStreamsInput(topic string, partitions int) bool {
	if !IsPurgedByStreams(topic) && !strings.HasSuffix(topic, "-changelog") {
		return false
	}
	for t := range v.Image.Topics() {
		if len(t.Partitions) == partitions && !metadata.IsInternal(t.Name) {
			return true
		}
	}
	return false
}

// IsPurgedByStreams recognizes the topics that Kafka Streams trims twice a minute: those for
// repartitioning and for foreign-key joins.
func IsPurgedByStreams(topic string) bool {
	name := strings.ToLower(topic)
	return strings.HasSuffix(name, "-repartition") || strings.HasSuffix(name, "-topic") &&
		(strings.Contains(name, "-subscription-registration") || strings.Contains(name, "-subscription-response"))
}

// TopicProtection reports whether a topic is protected from deletion.
type TopicProtection func(topic string) bool

// TopicProtectionOf returns the protection that the brokers' settings define.
func TopicProtectionOf(l config.Layers) TopicProtection {
	patterns := l.ProtectedTopics()
	return func(topic string) bool { return !metadata.IsInternal(topic) && patterns.Match(topic) }
}

// CheckDeletion rejects the deletion of a protected topic.
func (protects TopicProtection) CheckDeletion(topic string) error {
	if protects(topic) {
		return protectedError(topic, "it cannot be deleted")
	}
	return nil
}

// CheckTrim rejects the deletion of a protected topic's records.
func (protects TopicProtection) CheckTrim(topic string) error {
	if protects(topic) && !IsPurgedByStreams(topic) {
		return protectedError(topic, "its records cannot be deleted")
	}
	return nil
}

func protectedError(topic, consequence string) error {
	return &PolicyError{fmt.Sprintf("Topic %s is protected, so %s. To allow this, an administrator must first "+
		"remove the topic from the broker setting %s.", topic, consequence, config.ProtectedTopicsKey)}
}

// retentionRule is a topic setting that decides which records are kept.
type retentionRule struct {
	setting  string
	violated func(was, is *config.TopicConfig) bool
}

var retentionRules = []retentionRule{
	{"remote.storage.enable", func(was, is *config.TopicConfig) bool {
		return was.Archive.Tiered && !is.Archive.Tiered
	}},
	{cleanupPolicy, func(was, is *config.TopicConfig) bool {
		return was.Retention.Delete != is.Retention.Delete || was.Retention.Compact != is.Retention.Compact
	}},
	{"retention.ms", func(was, is *config.TopicConfig) bool {
		return is.Retention.Delete && isLower(is.Retention.Age, was.Retention.Age)
	}},
	{"retention.bytes", func(was, is *config.TopicConfig) bool {
		return is.Retention.Delete && isLower(is.Retention.Bytes, was.Retention.Bytes)
	}},
	{"min.compaction.lag.ms", func(was, is *config.TopicConfig) bool {
		return is.Retention.Compact && is.Compaction.MinLag < was.Compaction.MinLag
	}},
	{"delete.retention.ms", func(was, is *config.TopicConfig) bool {
		return is.Retention.Compact && is.Compaction.DeleteRetention < was.Compaction.DeleteRetention
	}},
}

// isLower compares two limits. Negative values and the largest value mean "no limit".
func isLower[T ~int64](a, b T) bool { return a >= 0 && a < math.MaxInt64 && (b < 0 || a < b) }

// isChangedBy reports whether a command names the setting or one of its broker defaults.
func (r retentionRule) isChangedBy(c metadata.SetConfigs) bool {
	o, _ := config.Lookup(config.ScopeTopic, r.setting) // they all exist
	return slices.ContainsFunc(append([]string{o.Name}, o.Synonyms...), func(name string) bool {
		_, set := c.Set[name]
		return set || slices.Contains(c.Delete, name)
	})
}

// CheckRetention rejects a change of settings after which a protected topic would keep fewer
// records. It compares the settings that the topic's logs would use before and after the change, so
// the layer, the name and the unit of the changed value do not matter.
func (protects TopicProtection) CheckRetention(v View, c metadata.SetConfigs) error {
	if !slices.ContainsFunc(retentionRules, func(r retentionRule) bool { return r.isChangedBy(c) }) {
		return nil
	}
	var topics []string
	switch c.Resource.Type {
	case metadata.ResourceTopic:
		topics = append(topics, c.Resource.Name)
	case metadata.ResourceBroker:
		for t := range v.Image.Topics() {
			topics = append(topics, t.Name)
		}
	}
	after, err := v.WithConfigs(c)
	if err != nil {
		return err
	}
	for _, topic := range topics {
		if !protects(topic) {
			continue
		}
		if change := violation(v.topicLayers(topic), after.topicLayers(topic)); change != "" {
			return protectedError(topic, "its effective "+change)
		}
	}
	return nil
}

// violation describes the first rule that a change violates, or returns "".
func violation(before, after config.Layers) string {
	was, _ := config.ParseTopic(before) // conflicting settings are still returned
	is, _ := config.ParseTopic(after)
	for _, r := range retentionRules {
		if r.violated(&was, &is) {
			from, _ := before.TopicValue(r.setting)
			to, _ := after.TopicValue(r.setting)
			return fmt.Sprintf("%s cannot change from %q to %q", r.setting, from.Value, to.Value)
		}
	}
	return ""
}

func (v View) topicLayers(topic string) config.Layers {
	l := v.ConfigLayers()
	l.Topic = v.Image.Configs(topicResource(topic))
	return l
}

// WithConfigs returns the view as it would be after a change of settings.
func (v View) WithConfigs(c metadata.SetConfigs) (View, error) {
	im, _, err := v.Image.Apply(v.Image.Index(), c)
	if err == nil {
		v.Image = im
	}
	return v, err
}

// checkEmptyProtection rejects an empty list in place of the protected topics, because it is what a
// template with an unset variable produces.
func (v View) checkEmptyProtection(op ConfigOp) error {
	if op.Name != config.ProtectedTopicsKey || op.Op != ConfigOpSet || strings.TrimSpace(*op.Value) != "" {
		return nil
	}
	l := v.ConfigLayers()
	if len(l.ProtectedTopics()) == 0 {
		return nil
	}
	return &ConfigError{Name: op.Name, Reason: "An empty value for " + op.Name + " would remove the protection of " +
		"all topics. To do that, unset the setting, or set it to ^$ to override the brokers' configuration files."}
}
