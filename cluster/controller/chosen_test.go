package controller

import (
	"maps"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
)

func TestLeftOutSettingsGetWhatANewTopicWould(t *testing.T) {
	type values = map[string]string
	minISR := func(n string) values { return values{minInsync: n} }
	registry := withRegistrySettings(values{backupSetting: "true", "max.message.bytes": "8388608"})
	compact, unknown := values{cleanupPolicy: "compact"}, WithUnknownPolicy(nil)
	for topic, c := range map[string]struct {
		replicas            int
		own, defaults, want values
		named               string
	}{
		"chosen":              {replicas: 3, own: values{minInsync: "2", "segment.ms": "9"}, want: minISR("2")},
		"raised":              {replicas: 5, own: minISR("3"), want: minISR("2")},
		"lowered":             {replicas: 3, own: minISR("1"), want: minISR("2")},
		"named":               {replicas: 3, own: minISR("2"), named: minInsync},
		"explicit-replicas":   {replicas: 3},
		"two-replicas":        {replicas: 2, own: minISR("2")},
		"brokers-default":     {replicas: 3, own: minISR("2"), defaults: minISR("3")},
		"compacted":           {own: compact},
		metadata.OffsetsTopic: {own: compact, want: compact},
		"registry":            {own: registry, want: registry},
		"imported":            {own: unknown, named: "segment.ms", want: unknown},
		"imported-and-told":   {own: unknown, named: "retention.ms"},
	} {
		l := config.Layers{Topic: c.own, ClusterDefault: c.defaults}
		if got := LeftOut(l, topic, c.replicas, strings.Fields(c.named)); !maps.Equal(got, c.want) {
			t.Errorf("%s keeps %v, want %v", topic, got, c.want)
		}
	}
}
