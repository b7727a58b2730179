package controller

import (
	"maps"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestAlterConfigsResetsOmittedSettingsToNewTopicValues(t *testing.T) {
	type values = map[string]string
	registry := withRegistrySettings(values{backupSetting: "true", "max.message.bytes": "8388608"})
	compact, unknown := values{cleanupPolicy: "compact"}, WithUnknownCleanupPolicy(nil)
	for topic, c := range map[string]struct {
		own, want values
		named     string
	}{
		"ordinary":            {own: values{"min.insync.replicas": "2", "segment.ms": "9"}},
		"compacted":           {own: compact},
		metadata.OffsetsTopic: {own: compact, want: compact},
		"registry":            {own: registry, want: registry},
		"imported":            {own: unknown, named: "segment.ms", want: unknown},
		"imported-and-told":   {own: unknown, named: "retention.ms"},
	} {
		if got := ConfigsKeptOnReplace(c.own, topic, strings.Fields(c.named)); !maps.Equal(got, c.want) {
			t.Errorf("%s keeps %v, want %v", topic, got, c.want)
		}
	}
}
