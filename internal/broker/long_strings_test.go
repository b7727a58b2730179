package broker_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/testkit/longstring"
	"github.com/karstlog/karst/karsttest"
)

// sendWithString sends a request in its newest version, with text in place of longstring.Placeholder.
func (w *wire) sendWithString(req kmsg.Request, text string) {
	w.t.Helper()
	req.SetVersion(req.MaxVersion())
	if _, err := w.conn.Write(longstring.ReplacePlaceholder(w.frame(req), text)); err != nil {
		w.t.Fatal(err)
	}
}

func askWithString[R kmsg.Response](w *wire, req kmsg.Request, text string) R {
	w.t.Helper()
	w.sendWithString(req, text)
	return w.receive(req).(R)
}

// numberedList returns a list with n different elements.
func numberedList(format string, n int, separator string) string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(list, separator)
}

func wantTooLong(t *testing.T, what string, code int16, message *string) {
	t.Helper()
	if code != kerr.InvalidConfig.Code || !strings.Contains(*message, "maximum value size of 32767 bytes") {
		t.Errorf("%s: got error code %d, want INVALID_CONFIG for the size", what, code)
	}
}

func TestOversizedConfigValuesAreRejected(t *testing.T) {
	const throttled = "leader.replication.throttled.replicas"
	w := dial(t, karsttest.Start(t, karsttest.Topic("t", 1)))
	long := numberedList("%d:1", 6000, ",")
	for _, c := range []struct {
		kind           kmsg.ConfigResourceType
		resource, name string
	}{
		{kmsg.ConfigResourceTypeTopic, "t", throttled},
		{kmsg.ConfigResourceTypeBroker, "", "plugin.setting"},
		{kmsg.ConfigResourceTypeBroker, "1", "plugin.setting"},
		{kmsg.ConfigResourceTypeGroupConfig, "g", config.DeadLetterTopicKey},
		{kmsg.ConfigResourceTypeClientMetrics, "s", "metrics"},
	} {
		incremental := askWithString[*kmsg.IncrementalAlterConfigsResponse](w, &kmsg.IncrementalAlterConfigsRequest{
			Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: c.kind, ResourceName: c.resource,
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: c.name, Value: new(longstring.Placeholder)}},
			}},
		}, long).Resources[0]
		wantTooLong(t, fmt.Sprint("IncrementalAlterConfigs of ", c), incremental.ErrorCode, incremental.ErrorMessage)
		replaced := askWithString[*kmsg.AlterConfigsResponse](w, &kmsg.AlterConfigsRequest{
			Resources: []kmsg.AlterConfigsRequestResource{{
				ResourceType: c.kind, ResourceName: c.resource,
				Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: c.name, Value: new(longstring.Placeholder)}},
			}},
		}, long).Resources[0]
		wantTooLong(t, fmt.Sprint("AlterConfigs of ", c), replaced.ErrorCode, replaced.ErrorMessage)
	}
	created := askWithString[*kmsg.CreateTopicsResponse](w, &kmsg.CreateTopicsRequest{
		Topics: []kmsg.CreateTopicsRequestTopic{{
			Topic: "new", NumPartitions: 1, ReplicationFactor: 1,
			Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: throttled, Value: new(longstring.Placeholder)}},
		}},
	}, long).Topics[0]
	wantTooLong(t, "CreateTopics", created.ErrorCode, created.ErrorMessage)

	longest := strings.Repeat("0", config.MaxValueBytes-2) + ":1"
	want(t, "the longest value", alter(w, "t", op(kmsg.IncrementalAlterConfigOpSet, throttled, longest)).ErrorCode, 0)
	appended := alter(w, "t", op(kmsg.IncrementalAlterConfigOpAppend, throttled, "1:1"))
	wantTooLong(t, "append", appended.ErrorCode, appended.ErrorMessage)
	if got, _ := setting(w, "t", throttled); got != longest {
		t.Errorf("the stored value has %d bytes, want %d", len(got), len(longest))
	}
}

func TestOversizedConfigValueIsDescribedAsSensitive(t *testing.T) {
	w := dial(t, karsttest.Start(t, karsttest.Setting("super.users", numberedList("User:u%d", 4000, ";"))))
	for version := int16(1); version <= 4; version++ {
		got := ask[*kmsg.DescribeConfigsResponse](w, version, &kmsg.DescribeConfigsRequest{
			IncludeSynonyms: true,
			Resources: []kmsg.DescribeConfigsRequestResource{{
				ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1",
				ConfigNames: []string{"node.id", "super.users"},
			}},
		}).Resources[0].Configs
		if len(got) != 2 || *got[0].Value != "1" {
			t.Fatalf("version %d: got %+v", version, got)
		}
		users := got[1]
		if users.Value != nil || users.ConfigSynonyms[0].Value != nil || !users.IsSensitive ||
			users.Source != kmsg.ConfigSourceStaticBrokerConfig {
			t.Errorf("version %d: got %+v", version, users)
		}
	}
}

func TestErrorThatQuotesALongNameReachesTheClient(t *testing.T) {
	w := dial(t, karsttest.Start(t, karsttest.Topic("t", 1)))
	for _, size := range []int{config.MaxValueBytes, 40_000} {
		name := strings.Repeat("n", size)
		described := askWithString[*kmsg.DescribeConfigsResponse](w, &kmsg.DescribeConfigsRequest{
			Resources: []kmsg.DescribeConfigsRequestResource{
				{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: longstring.Placeholder},
				{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t"},
			},
		}, name).Resources
		want(t, "a long topic name", described[0].ErrorCode, kerr.InvalidTopicException.Code)
		if described[1].ErrorCode != 0 || len(described[1].Configs) == 0 {
			t.Errorf("the other topic is described as %+v", described[1])
		}
		altered := askWithString[*kmsg.IncrementalAlterConfigsResponse](w, &kmsg.IncrementalAlterConfigsRequest{
			Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t",
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: longstring.Placeholder, Value: new("1")}},
			}},
		}, name).Resources[0]
		want(t, "a long setting name", altered.ErrorCode, kerr.InvalidConfig.Code)
	}
}
