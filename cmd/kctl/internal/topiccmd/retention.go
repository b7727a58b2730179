package topiccmd

import (
	"strings"

	"github.com/karstlog/karst/ops"
)

// retentionText says how long a topic with these settings keeps records. It is empty if the user may
// not see the settings.
func retentionText(settings map[string]string) string {
	policy, known := settings["cleanup.policy"]
	if !known {
		return ""
	}
	text := "keeps records"
	if strings.Contains(policy, "compact") {
		text = "keeps the last record of each key"
	}
	limit := func(name string) string {
		if !strings.Contains(policy, "delete") || strings.HasPrefix(settings[name], "-") {
			return ""
		}
		return ops.TopicResource("").Explain(name, settings[name]).Display
	}
	age, size := limit("retention.ms"), limit("retention.bytes")
	if age != "" {
		text += " for " + age
	}
	if size != "" {
		text += " up to " + size + " per partition"
	} else if age == "" {
		text += " forever"
	}
	return text
}
