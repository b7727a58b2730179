package broker_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/karsttest"
)

// Tools parse and compare the values that they read, so values are returned in Kafka's normalized
// format. Only a decimal number keeps its digits, as it does in Kafka 4.4 in the CreateTopics
// response and for cluster defaults.
func TestConfigValuesAreReturnedInKafkaFormat(t *testing.T) {
	w := dial(t, karsttest.Start(t, karsttest.Topic("t", 1)))
	for i, c := range []struct{ name, set, want string }{
		{"min.cleanable.dirty.ratio", "0.50", "0.50"},
		{"min.cleanable.dirty.ratio", "0", "0"},
		{"min.cleanable.dirty.ratio", "0.0001", "0.0001"},
		{"cleanup.policy", "compact, delete", "compact,delete"},
		{"preallocate", "False", "false"},
		{"retention.ms", "+5", "5"},
		{"retention.ms", " 1000 ", "1000"},
		{"min.cleanable.dirty.ratio", " 0.50 ", "0.50"},
		{"max.message.bytes", "0", "0"},
		{"retention.ms", "0600000", "600000"},
		{"leader.replication.throttled.replicas", "0:1, 1:1", "0:1,1:1"},
		{"retention.ms", "1h", "3600000"},        // Kafka's clients cannot parse units
		{"karst.durability", " fsync ", "fsync"}, // the metadata image compares this text
	} {
		want(t, c.name, alter(w, "t", op(kmsg.IncrementalAlterConfigOpSet, c.name, c.set)).ErrorCode, 0)
		created := create(w, 7, withConfig(c.name, c.set), fmt.Sprint("new-", i))[0]
		if !slices.ContainsFunc(created.Configs, func(s kmsg.CreateTopicsResponseTopicConfig) bool {
			return s.Name == c.name && *s.Value == c.want
		}) {
			t.Errorf("CreateTopics does not answer %s=%q", c.name, c.want)
		}
		for _, topic := range []string{"t", created.Topic} {
			if got, _ := setting(w, topic, c.name); got != c.want {
				t.Errorf("%s of %s is %q, want %q", c.name, topic, got, c.want)
			}
		}
	}
}

func describeResource(w *wire, kind kmsg.ConfigResourceType, name string, keys []string) []kmsg.DescribeConfigsResponseResourceConfig {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: name, ConfigNames: keys}}
	return ask[*kmsg.DescribeConfigsResponse](w, 4, req).Resources[0].Configs
}

func TestBrokerConfigValuesAreReturnedAsWritten(t *testing.T) {
	const name = "log.cleaner.min.cleanable.ratio"
	w := dial(t, karsttest.Start(t))
	for broker, value := range map[string]string{"": "0.10", "1": "0.20"} {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: broker,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{op(kmsg.IncrementalAlterConfigOpSet, name, value)},
		}}
		want(t, name, ask[*kmsg.IncrementalAlterConfigsResponse](w, 1, req).Resources[0].ErrorCode, 0)
		if got := *describeResource(w, kmsg.ConfigResourceTypeBroker, broker, []string{name})[0].Value; got != value {
			t.Errorf("broker %q: %q, want %q", broker, got, value)
		}
	}
}

func TestEmptyListOfConfigNamesMeansAll(t *testing.T) {
	w := dial(t, karsttest.Start(t, karsttest.Topic("t", 1)))
	for kind, name := range map[kmsg.ConfigResourceType]string{2: "t", 4: "1", 16: "m", 32: "g"} {
		all, got := len(describeResource(w, kind, name, nil)), len(describeResource(w, kind, name, []string{}))
		if got != all || all == 0 {
			t.Errorf("%s: %d configs for an empty list, %d for null", kind, got, all)
		}
	}
}

func TestMaxMessageBytesOfZeroRejectsEveryBatch(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1))
	want(t, "set", alter(dial(t, b), "t", op(kmsg.IncrementalAlterConfigOpSet, "max.message.bytes", "0")).ErrorCode, 0)
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Bootstrap()...), kgo.DefaultProduceTopic("t"))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if err := cl.ProduceSync(t.Context(), kgo.StringRecord("x")).FirstErr(); !errors.Is(err, kerr.MessageTooLarge) {
		t.Fatal(err)
	}
}
