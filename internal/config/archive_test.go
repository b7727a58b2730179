package config

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func pairs(text string) map[string]string {
	values := map[string]string{}
	for pair := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(pair, "=")
		values[name] = value
	}
	return values
}

const tiered, withStore = "remote.storage.enable=TRUE ", "karst.store=file:///store "

func TestTieredStorageSettingsAreValidatedAsInKafka(t *testing.T) {
	for _, c := range []struct{ static, topic, want string }{
		{"", tiered, "Tiered Storage functionality is disabled in the broker"},
		{"", "karst.backup=true", "karst.backup=true requires an object store"},
		{"", "karst.backup=false local.retention.ms=9d remote.log.copy.disable=true", "<nil>"},
		{withStore, tiered + "local.retention.ms=1h cleanup.policy=", "<nil>"},
		{withStore, tiered + "retention.ms=-1 local.retention.ms=-1 remote.copy.lag.ms=9d", "<nil>"},
		{withStore, "karst.backup=true cleanup.policy=compact", "<nil>"},
		{withStore, tiered + "cleanup.policy=compact,delete", "only supports topics with cleanup.policy=delete"},
		{withStore + "log.cleanup.policy=compact", tiered, "only supports topics with cleanup.policy=delete"},
		{withStore, tiered + "local.retention.ms=-1", "Value must not be -1 as retention.ms value is set as 604800000."},
		{
			withStore, tiered + "retention.bytes=5 local.retention.bytes=6",
			"Invalid value 6 for configuration local.retention.bytes: Value must not be more than retention.bytes",
		},
		{withStore + "log.local.retention.ms=1h", tiered + "retention.ms=1s", "must not be more than retention.ms"},
		{withStore, tiered + "retention.ms=5 remote.copy.lag.ms=6", "not exceed local.retention.ms (effective value: 5)"},
		{withStore, tiered + "remote.log.copy.disable=true local.retention.ms=5", "must be set to the identical value"},
		{withStore, tiered + "remote.log.copy.disable=true local.retention.ms=7d", "<nil>"},
	} {
		got := fmt.Sprint(CheckTopic(Layers{Static: pairs(c.static)}, pairs(c.topic)))
		if !strings.Contains(got, c.want) {
			t.Errorf("%s on a broker with %s: %s; want %s", c.topic, c.static, got, c.want)
		}
	}
}

func TestTieredTopicResolvesInheritedSettings(t *testing.T) {
	const week = 7 * 24 * time.Hour
	for _, c := range []struct {
		defaults, topic string
		want            TopicArchive
	}{
		{"karst.backup=true log.local.retention.ms=1", "local.retention.bytes=1", TopicArchive{Backup: true}},
		{"", tiered, TopicArchive{Tiered: true, LocalAge: week, LocalBytes: -1}},
		{
			"log.retention.ms=1h log.cleanup.policy=compact", tiered + "local.retention.ms=2h local.retention.bytes=0",
			TopicArchive{Tiered: true, LocalAge: time.Hour},
		},
		{
			"log.local.retention.bytes=9", tiered + "remote.copy.lag.ms=-1",
			TopicArchive{Tiered: true, LocalAge: week, LocalBytes: 9, CopyLag: week, CopyLagBytes: 9},
		},
		{
			"", tiered + "remote.copy.lag.ms=1s",
			TopicArchive{Tiered: true, LocalAge: week, LocalBytes: -1, CopyLag: time.Second},
		},
	} {
		got, err := ParseTopic(Layers{ClusterDefault: pairs(c.defaults), Topic: pairs(c.topic)})
		if err != nil || got.Archive != c.want || got.Retention.Compact {
			t.Errorf("%s with %s: %+v, %v; want %+v without compaction", c.topic, c.defaults, got, err, c.want)
		}
	}
}

func TestDisablingTieringRequiresDeleteOnDisable(t *testing.T) {
	for after, allowed := range map[string]bool{
		tiered: true, "": false, "remote.storage.enable=false": false, "remote.log.delete.on.disable=true": true,
	} {
		if err := CheckDisablingTiering(pairs(tiered), pairs(after)); (err == nil) != allowed {
			t.Errorf("%q: %v", after, err)
		}
	}
}

func TestParseStoreLocation(t *testing.T) {
	for text, want := range map[string]string{
		"s3://acme": "{acme }", "s3://acme/a/b c/": "{acme a/b c}", "file:///mnt//a%20@/": "{ /mnt/a%20@}",
		"/mnt/a": "file:///mnt/a", "file://mnt/a": "absolute path",
		"acme/karst": "Expected s3://", "s3:///a": "bucket name",
		"https://s3.example.org/acme": "karst.store.endpoint", "s3://host:9000/acme": ".endpoint",
		"s3://acme/a/../b": "must not contain", "s3://id:hunter2@acme/a": "[hidden]", "s3://acme?secret=hunter2": "[hidden]",
	} {
		l, err := ParseStoreLocation(text)
		got := fmt.Sprint(l)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%s: %s; want %s", text, got, want)
		}
	}
}
