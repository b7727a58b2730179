package ops

import (
	"testing"

	"github.com/karstlog/karst/internal/config"
)

func TestExplainFormatsSettingsWithUnits(t *testing.T) {
	for _, c := range [][3]string{
		{"retention.ms", "604800000", "7 days"},
		{"retention.ms", "7", "7 milliseconds"},
		{"retention.ms", "5400000", "90 minutes"},
		{"retention.ms", "777777777", "about 9.0 days"},
		{"retention.ms", "-1", "forever"},
		{"retention.ms", "9223372036854775807", "practically forever"},
		{"retention.bytes", "-1", "no limit"},
		{"local.retention.ms", "-2", "-2"},
		{"flush.ms", "9223372036854775807", "never"},
		{"segment.bytes", "1073741824", "1 GiB"},
		{"max.message.bytes", "1048588", "about 1.0 MiB"},
		{"min.insync.replicas", "2", "2"},
	} {
		if got := TopicResource("t").Explain(c[0], c[1]); got.Display != c[2] || got.Doc == "" {
			t.Errorf("%v: %+v", c, got)
		}
	}
	if got := BrokerDefaults().Explain("log.retention.hours", "168"); got.Display != "7 days" || got.Changeable {
		t.Errorf("%+v", got)
	}
	if got := ToKafkaConfigValue(config.ScopeTopic, "segment.ms", "forever"); got != "forever" {
		t.Errorf("a setting without such a value takes it as %s", got)
	}
}

// Opening a setting in a form and saving it unedited must not change its value.
func TestExplainedValuesRoundTrip(t *testing.T) {
	for _, r := range []ConfigResource{TopicResource("t"), BrokerResource(1)} {
		for _, o := range config.Options(r.Scope()) {
			for _, value := range []string{o.Default, "-1", "1", "1000", "1536", "60000", "86400001", "1073741824"} {
				typed := r.Explain(o.Name, value).Input
				read := CanonicalConfigValue(r.Scope(), o.Name, ToKafkaConfigValue(r.Scope(), o.Name, typed))
				if want, err := o.Canonical(value); err == nil && read != want {
					t.Errorf("%s=%s is shown as %q and read as %s", o.Name, value, typed, read)
				}
			}
		}
	}
}
