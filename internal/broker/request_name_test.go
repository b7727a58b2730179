package broker

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol"
)

// An API has the same name in the audit log, in the Kafka-compatible metrics and in Kafka's tools.
func TestAPINamesMatchKafka(t *testing.T) {
	for key, row := range permissions {
		if got := protocol.KafkaAPIName(kmsg.NameForKey(key)); key <= kmsg.MaxKey && got != row.name {
			t.Errorf("API %d is called %s and %s", key, row.name, got)
		}
	}
}

func TestKctlRequestsHaveNames(t *testing.T) {
	for label, want := range map[string]string{
		"Private10070": "KarstDescribeArchive", "Fetch": "Fetch", "Private19999": "Private19999",
	} {
		if got := AuditNameOfAPI(label); got != want {
			t.Errorf("%s is called %s, want %s", label, got, want)
		}
	}
}
