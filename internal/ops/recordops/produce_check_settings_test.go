package recordops

import (
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
)

func TestWriteCheckWarnsOfRetentionAndCleanupPolicy(t *testing.T) {
	const day, month = "86400000", "2592000000"
	for _, c := range []struct {
		policy, retention, stamps string
		age                       time.Duration
		deletes                   bool
		want                      string
	}{
		{"delete", month, "CreateTime", 1000 * time.Hour, false, "expire in " + humanize.Duration(24*time.Hour)},
		{"compact,delete", month, "CreateTime", 672 * time.Hour, true, "expire in " + humanize.Duration(48*time.Hour)},
		{"delete", month, "CreateTime", 360 * time.Hour, false, ""},
		{"delete", day, "CreateTime", 72 * time.Hour, false, ""},
		{"delete", month, "LogAppendTime", 1000 * time.Hour, false, ""},
		{"delete", "-1", "CreateTime", 72 * time.Hour, false, ""},
		{"delete", "9223372036854775807", "CreateTime", 72 * time.Hour, false, ""},
		{"compact", month, "CreateTime", 1000 * time.Hour, true, ""},
		{"delete", day, "CreateTime", 0, true, "deletes nothing"},
	} {
		w := ProduceChecker{deletes: c.deletes}
		got := strings.Join(w.settingsWarnings(map[string]string{
			"cleanup.policy": c.policy, "retention.ms": c.retention, "message.timestamp.type": c.stamps,
		}, c.age), ";")
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
