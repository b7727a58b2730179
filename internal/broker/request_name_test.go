package broker

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol"
)

// The audit log, the metrics under Kafka's names and Kafka's tools call an API the same.
func TestAPINamesMatchKafka(t *testing.T) {
	for key, row := range permissions {
		if got := protocol.KafkaName(kmsg.NameForKey(key)); key <= kmsg.MaxKey && got != row.name {
			t.Errorf("API %d is called %s and %s", key, row.name, got)
		}
	}
}

func TestKctlRequestsHaveNames(t *testing.T) {
	for label, want := range map[string]string{
		"Private10070": "KarstDescribeArchive", "Fetch": "Fetch", "Private19999": "Private19999",
	} {
		if got := RequestName(label); got != want {
			t.Errorf("%s is called %s, want %s", label, got, want)
		}
	}
}
