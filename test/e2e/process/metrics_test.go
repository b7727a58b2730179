package process

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func getPage(t *testing.T, b *proc.Broker, path string) (status int, body string) {
	t.Helper()
	resp, err := http.Get("http://" + b.HTTP + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// awaitSeries waits until the brokers together export each line exactly once.
func awaitSeries(t *testing.T, brokers []*proc.Broker, query string, lines ...string) (text string) {
	t.Helper()
	var wrong []string
	defer func() {
		if len(wrong) > 0 {
			t.Logf("missing or repeated: %q", wrong)
		}
	}()
	testkit.Eventually(t, "the series are exported", func() bool {
		text = ""
		for _, b := range brokers {
			_, body := getPage(t, b, "/metrics"+query)
			text += body
		}
		wrong = slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return strings.Count(text, "\n"+line+"\n") == 1 })
		return len(wrong) == 0
	})
	return text
}

// commitAt commits one offset for the first partitions of a topic.
func commitAt(t *testing.T, cl *kgo.Client, group, topic string, partitions int32, at int64) {
	var offsets kadm.Offsets
	for p := range partitions {
		offsets.AddOffset(topic, p, at, -1)
	}
	testkit.Eventually(t, "the commit succeeds", func() bool { return kadm.NewClient(cl).CommitAllOffsets(t.Context(), group, offsets) == nil })
}

func TestMetricsOfACluster(t *testing.T) {
	testkit.SlowParallel(t)
	const whole, shares, groups = "?scope=cluster", "?compat=exporter,kminion,jmx", 110
	c := proc.NewCluster(t, 3, "offsets.topic.num.partitions=3")
	c.Start()
	c.AwaitHealth()
	c.MustKctl("kafka-topics", "--create", "--topic", "t", "--replica-assignment", "1,2,3", "--bootstrap-server", c.Broker(1).Addr)
	cl := e2ekit.Client(t, c.Broker(1).Addr, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.UnknownTopicRetries(-1))
	add := func(partition int32) {
		if err := cl.ProduceSync(e2ekit.Within(t), &kgo.Record{Topic: "t", Partition: partition}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	for i := range int32(15) {
		add(i % 3)
	}
	for i := range groups {
		commitAt(t, cl, fmt.Sprint("g", i), "t", 3, 1)
	}
	lags := []string{`karst_group_lag{group="g0",topic="t"} 12`, `karst_group_lag{group="g1",topic="t"} 12`}
	awaitSeries(t, c.Brokers, "", lags...)
	listedWith := func(lag int) int {
		out, _, status := c.Kctl("group", "list", "-o", "jsonl")
		if status != 0 {
			return -1
		}
		return strings.Count(out, fmt.Sprintf(`"lag":%d,`, lag))
	}
	testkit.Eventually(t, "kctl lists the groups", func() bool { return listedWith(12) == groups })

	commitAt(t, cl, "part", "t", 2, 4)
	want := []string{
		`kafka_brokers 3`,
		`kafka_topic_partitions{topic="t"} 3`,
		`kafka_topic_partition_current_offset{topic="t",partition="2"} 5`,
		`kafka_topic_partition_leader{topic="t",partition="2"} 3`,
		`kafka_consumergroup_lag{consumergroup="part",topic="t",partition="1"} 1`,
		`kafka_consumergroup_lag{consumergroup="part",topic="t",partition="2"} -1`,
		`kafka_consumergroup_lag_sum{consumergroup="part",topic="t"} 2`,
		`kafka_consumergroup_current_offset_sum{consumergroup="part",topic="t"} 7`,
		`kminion_kafka_topic_high_water_mark_sum{topic_name="t"} 15`,
		`kminion_kafka_consumer_group_topic_offset_sum{group_id="part",topic_name="t"} 8`,
		`kminion_kafka_consumer_group_topic_lag{group_id="g2",topic_name="t"} 12`,
	}
	awaitSeries(t, c.Brokers[2:], whole, want...)
	awaitSeries(t, c.Brokers, shares, append(want, `karst_group_lag{group="part",topic="t"} 7`,
		`kafka_controller_kafkacontroller_activecontrollercount 1`, `kafka_log_log_logendoffset{topic="t",partition="0"} 5`)...)

	// The brokers have just measured. kctl must not be given that result.
	add(2)
	if n := listedWith(12); n > 0 {
		t.Errorf("%d groups are listed with a stale lag", n)
	}
	testkit.Eventually(t, "kctl lists the new lag", func() bool { return listedWith(13) == groups })
	if status, body := getPage(t, c.Broker(1), "/metrics?compat=burrow"); status != http.StatusBadRequest {
		t.Errorf("an unknown set: %d %.80s", status, body)
	}
}
