package controller

import (
	"errors"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/uuid"
)

// policyScript runs script lines, each with its command, on a cluster of three brokers.
func policyScript(t *testing.T, lines ...string) *script {
	t.Helper()
	s := &script{t: t, im: metadata.EmptyImage(), static: map[string]string{"karst.store": "file:///store"}}
	for _, line := range append([]string{"brokers id=1", "brokers id=2", "brokers id=3"}, lines...) {
		if words := strings.Fields(line); line != "" && strings.Contains(s.line(words[0], words[1:]), "Error") {
			t.Fatalf("%s failed", line)
		}
	}
	return s
}

func wantViolation(t *testing.T, what string, err error, text string) {
	t.Helper()
	if text == "" && err != nil ||
		text != "" && (!errors.As(err, new(*PolicyError)) || !strings.Contains(err.Error(), text)) {
		t.Errorf("%s: got %v, want %q", what, err, text)
	}
}

func TestEffectiveRetentionOfAProtectedTopicCannotShrink(t *testing.T) {
	const (
		month     = "alter topic:t set retention.ms=30d"
		compacted = "alter topic:t set cleanup.policy=compact set min.compaction.lag.ms=1h"
		tiered    = "alter topic:t set remote.storage.enable=true"
	)
	for _, c := range []struct{ before, change, want string }{
		{"", "alter topic:t set retention.ms=6d", `retention.ms cannot change from "604800000" to "518400000"`},
		{"", "alter topic:t set retention.ms=168h", ""},
		{"", "alter topic:t set retention.ms=-1 set segment.ms=1h", ""},
		{"", "alter topic:t set retention.bytes=1TiB", "retention.bytes"},
		{"", "alter topic:t set retention.ms=0 set retention.bytes=0", "retention.ms"},
		{"", "alter topic:t append cleanup.policy=compact", "cleanup.policy"},
		{"", "alter topic:t subtract cleanup.policy=delete", "cleanup.policy"},
		{"", "alter topic:t append cleanup.policy=delete set min.compaction.lag.ms=0 set delete.retention.ms=0", ""},
		{"", "alter topic:other set retention.ms=1", ""},
		{"alter topic:t set retention.ms=-1", "alter topic:t set retention.ms=9223372036854775807", ""},
		{"alter topic:t set retention.ms=1d", "alter topic:t delete retention.ms", ""},
		{"alter topic:t set cleanup.policy=compact,delete", "alter topic:t set cleanup.policy=delete,compact", ""},
		{month, "alter topic:t delete retention.ms", "retention.ms"},
		{month, "replace topic:t set segment.ms=1h", "retention.ms"},
		{month, "replace topic:t set retention.ms=720h", ""},
		{month, "alter broker: set log.retention.ms=1", ""},
		{"", "alter broker: set log.retention.ms=1d", "retention.ms"},
		{"", "alter broker: set log.retention.ms=8d", ""},
		{"", "alter broker: set log.retention.bytes=1GiB", "retention.bytes"},
		{"", "alter broker: set log.cleanup.policy=compact", "cleanup.policy"},
		{"", "alter broker:1 set log.retention.ms=1d", "retention.ms"},
		{"static log.retention.hours=720", "alter broker: set log.retention.ms=8d", "retention.ms"},
		{"static log.retention.minutes=60", "alter broker: set log.retention.ms=1h", ""},
		{"static log.retention.ms=0 log.retention.bytes=0", "alter topic:t set retention.ms=30d", "retention."},
		{"alter broker: set log.retention.ms=30d", "alter broker: delete log.retention.ms", "retention.ms"},
		{"alter broker: set log.retention.ms=30d", "replace broker:", "retention.ms"},
		{"alter broker:1 set log.retention.ms=30d", "replace broker:1", "retention.ms"},
		{compacted, "alter topic:t set retention.ms=1 set max.compaction.lag.ms=1d", ""},
		{compacted, "alter topic:t delete cleanup.policy", "cleanup.policy"},
		{compacted, "alter topic:t delete min.compaction.lag.ms", "min.compaction.lag.ms"},
		{compacted, "alter broker: set log.cleaner.delete.retention.ms=1", "delete.retention.ms"},
		{"", tiered, ""},
		{tiered, "alter topic:t set local.retention.ms=1h", ""},
		{tiered, "replace topic:t set remote.log.delete.on.disable=true", "remote.storage.enable"},
	} {
		s := policyScript(t, "create name=t", "create name=other", c.before, "static karst.topic.protected=t")
		v, words := s.view(), strings.Fields(c.change)
		cmd, err := v.AlterConfigs(configChange(words[1:], words[0] == "replace"))
		if err == nil {
			err = TopicProtectionOf(v.ConfigLayers()).CheckRetention(v, cmd)
		}
		wantViolation(t, c.before+"; "+c.change, err, c.want)
	}
}

func TestLastBrokerWithLongerDefaultRetentionCannotShortenIt(t *testing.T) {
	s := policyScript(t, "create name=t", "static karst.topic.protected=t")
	for peer, want := range map[string]string{"168": "", "24": "retention.ms"} {
		v := s.view()
		v.PeerDefaults.Static = map[metadata.BrokerID]map[string]string{2: {"log.retention.hours": peer}}
		cmd, err := v.AlterConfigs(configChange([]string{"broker:1", "set", "log.retention.ms=1h"}, false))
		if err == nil {
			err = TopicProtectionOf(v.ConfigLayers()).CheckRetention(v, cmd)
		}
		wantViolation(t, "another broker retains "+peer+" hours", err, want)
	}
}

func TestInternalAndRepartitionTopicsCanBeTrimmed(t *testing.T) {
	protects := TopicProtectionOf(config.Layers{Static: map[string]string{config.ProtectedTopicsKey: ".*"}})
	for topic, want := range map[string]string{
		metadata.OffsetsTopic: "", "app-counts-repartition": "", "app-join-subscription-response-topic": "",
		"app-counts-changelog": config.ProtectedTopicsKey, "orders": config.ProtectedTopicsKey,
	} {
		wantViolation(t, topic, protects.CheckTrim(topic), want)
	}
}

func TestNewTopicsRespectPolicyLimits(t *testing.T) {
	v := policyScript(t, "create name=old partitions=20 rf=1",
		"static karst.topic.min.replication.factor=2 karst.topic.max.partitions=4").view()
	v.Defaults = config.Topics{NumPartitions: 8, ReplicationFactor: 1}
	for _, c := range []struct {
		name       string
		partitions int32
		factor     int16
		want       string
	}{
		{"t", 4, 2, ""},
		{"t", 5, 2, config.MaxTopicPartitionsKey},
		{"t", 4, 1, config.MinReplicationFactorKey},
		{"t", 20, 2, config.MaxTopicPartitionsKey},
		{"old", 20, 1, ""},
		{metadata.OffsetsTopic, 50, 1, ""},
		{"app-counts-changelog", 20, UseDefault, ""},
		{"app-counts-repartition", 20, UseDefault, ""},
		{"app-counts-changelog", 21, UseDefault, config.MaxTopicPartitionsKey},
	} {
		topic := NewTopic{Name: c.name, Partitions: c.partitions, ReplicationFactor: c.factor}
		_, err := v.ApplyTopicPolicy(topic)
		wantViolation(t, c.name, err, c.want)
		if _, err := v.CreateTopic(topic, TopicRandomness{ID: uuid.UUID{9}}); err != nil && c.name != "old" {
			t.Errorf("a mirror or a restore cannot create %+v: %v", topic, err)
		}
	}
	if got, err := v.ApplyTopicPolicy(DefaultTopic("t")); err != nil || got.Partitions != 4 || got.ReplicationFactor != 2 {
		t.Errorf("the defaults give %+v, %v", got, err)
	}
}

func TestReassignmentCannotLowerTheFactorBelowTheMinimum(t *testing.T) {
	s := policyScript(t, "create name=three assign=0:1,2,3", "create name=one assign=0:1",
		"static karst.topic.min.replication.factor=3")
	for _, c := range []struct{ line, want string }{
		{"reassign topic=three to=1,2", "PolicyError"},
		{"reassign topic=one to=2", "adding=[2]"},
		{"reassign topic=one to=1,2", "adding=[2]"},
		{"cancel topic=one", "replicas=[1]"},
		{"fence 3", "isr=[1 2]"},
		{"abandon 3 topic=three", "replicas=[1 2]"},
	} {
		if got := s.line("decide", strings.Fields(c.line)); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", c.line, got, c.want)
		}
	}
}
