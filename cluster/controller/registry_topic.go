package controller

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
)

// The schema registry's topic is an ordinary topic until it has the setting
// config.RegistryOwnerKey, called the mark here. With the mark it is protected like
// __consumer_offsets, because after a lost record a schema id could be given to a second schema.

const (
	// registryBatchBytes is the topic's batch size limit. It is enough for the largest schema, even
	// if JSON escapes each of its bytes.
	registryBatchBytes = 8 << 20
	backupSetting      = "karst.backup"
)

// RegistryOwnedError rejects a request that could make the schema registry's topic lose data.
type RegistryOwnedError struct{ Topic, Restriction string }

func (e *RegistryOwnedError) Error() string {
	return fmt.Sprintf("the topic %s belongs to Karst's schema registry, so %s; run `kctl schema release` to remove "+
		"this restriction",
		e.Topic, e.Restriction)
}

// OwnedByRegistry reports whether a topic is marked as the schema registry's.
func OwnedByRegistry(im *metadata.Image, topic string) bool {
	return isRegistryOwned(im.Configs(topicResource(topic)))
}

func isRegistryOwned(configs map[string]string) bool { return isTrue(configs[config.RegistryOwnerKey]) }

func isTrue(value string) bool { return strings.EqualFold(strings.TrimSpace(value), "true") }

func topicResource(name string) metadata.Resource {
	return metadata.Resource{Type: metadata.ResourceTopic, Name: name}
}

// withRegistrySettings adds the setting that marks a topic as the registry's, and the settings
// under which no acknowledged schema is lost.
func withRegistrySettings(configs map[string]string) map[string]string {
	out := map[string]string{}
	maps.Copy(out, configs)
	out[config.RegistryOwnerKey], out[cleanupPolicy] = "true", "compact"
	out["karst.durability"], out["unclean.leader.election.enable"] = "fsync", "false"
	return out
}

// CreateRegistryTopic returns the command that creates the registry's topic, marked as owned by it.
func CreateRegistryTopic(v View, name string, factor int16, d TopicRandomness) (metadata.CreateTopic, error) {
	c, err := v.CreateTopic(NewTopic{Name: name, Partitions: 1, ReplicationFactor: factor, Configs: []ConfigValue{
		{Name: cleanupPolicy, Value: new("compact")},
		{Name: "max.message.bytes", Value: new(strconv.Itoa(registryBatchBytes))},
	}}, d)
	c.Configs = withRegistrySettings(c.Configs)
	return c, err
}

// MarkRegistryTopic returns the command that marks an existing topic as owned by the registry, or
// removes that mark.
func MarkRegistryTopic(v View, name string, owned bool) (metadata.SetConfigs, error) {
	t, ok := v.Image.Topic(name)
	if !ok {
		return metadata.SetConfigs{}, &metadata.UnknownTopicError{Name: name}
	}
	r, l := topicResource(name), v.ConfigLayers()
	l.Topic = v.Image.Configs(r)
	after := withRegistrySettings(l.Topic)
	var err error
	switch policy, _ := l.TopicValue(cleanupPolicy); {
	case !owned:
		after = maps.Clone(l.Topic)
		delete(after, config.RegistryOwnerKey)
	case metadata.IngestOf(t) != nil:
		err = &metadata.IngestingError{Topic: name, Ingest: *metadata.IngestOf(t)}
	case len(t.Partitions) != 1:
		err = badRequest("The topic %s has %d partitions, but a schema registry requires exactly one.", name, len(t.Partitions))
	case strings.TrimSpace(policy.Value) != "compact":
		err = badRequest("The topic %s has cleanup.policy=%s, so retention would delete schemas. Run `kctl topic "+
			"alter %s -c cleanup.policy=compact` first.", name, policy.Value, humanize.ShellQuote(name))
	}
	return configChangeCommand(r, l.Topic, after, v.Image.ConfigVersion(r)), err
}

// CheckNotRegistryOwned returns an error if a client tries to set config.RegistryOwnerKey itself.
func CheckNotRegistryOwned(configs map[string]string) error {
	if !isRegistryOwned(configs) {
		return nil
	}
	return &ConfigError{Name: config.RegistryOwnerKey, Reason: config.RegistryOwnerKey + " can only be set by `kctl schema " +
		"adopt`, which checks that no other registry is writing to the topic."}
}

// ReleasesRegistryTopic reports whether a client's change removes the mark from a topic, or gives
// it another value.
func ReleasesRegistryTopic(v View, c ConfigChange) bool {
	return c.Resource.Type == metadata.ResourceTopic && OwnedByRegistry(v.Image, c.Resource.Name) &&
		slices.ContainsFunc(c.Ops, func(op ConfigOp) bool {
			keeps := op.Op == ConfigOpSet && (op.Value == nil && c.Replace || op.Value != nil && isTrue(*op.Value))
			return op.Name == config.RegistryOwnerKey && !keeps
		})
}

// CheckRegistryTopicChange rejects a client's change of settings that would endanger the registry's
// topic, or that sets the mark on another topic.
func CheckRegistryTopicChange(v View, c metadata.SetConfigs, asked ConfigChange) (metadata.SetConfigs, error) {
	if c.Resource.Type != metadata.ResourceTopic {
		return c, nil
	}
	if !OwnedByRegistry(v.Image, c.Resource.Name) {
		return c, CheckNotRegistryOwned(c.Set)
	}
	if !asked.MayRelease && ReleasesRegistryTopic(v, asked) {
		return c, &RegistryOwnedError{Topic: c.Resource.Name, Restriction: "it must keep " + config.RegistryOwnerKey + "=true"}
	}
	if policy, set := c.Set[cleanupPolicy]; set && strings.TrimSpace(policy) != "compact" ||
		slices.Contains(c.Delete, cleanupPolicy) {
		return c, &RegistryOwnedError{Topic: c.Resource.Name, Restriction: "it must keep cleanup.policy=compact"}
	}
	return c, nil
}

// BackupsEnabled reports whether a topic's own settings turn its backups on.
func BackupsEnabled(configs map[string]string) bool { return isTrue(configs[backupSetting]) }

// BackUpRegistryTopic returns the command that turns on backups of the registry's topic once any
// topic is backed up, because restored records are of no use without their schemas. An explicit
// setting on the registry's topic is left as it is.
func BackUpRegistryTopic(v View, name string) (metadata.SetConfigs, bool) {
	r := topicResource(name)
	if _, own := v.Image.Configs(r)[backupSetting]; own || !OwnedByRegistry(v.Image, name) {
		return metadata.SetConfigs{}, false
	}
	for other := range v.Image.ConfigResources() {
		if other.Type == metadata.ResourceTopic && BackupsEnabled(v.Image.Configs(other)) {
			set := map[string]string{backupSetting: "true"}
			return metadata.SetConfigs{Resource: r, Set: set, CheckVersion: true, Version: v.Image.ConfigVersion(r)}, true
		}
	}
	return metadata.SetConfigs{}, false
}
