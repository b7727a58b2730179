package exporter

import (
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/replica/replicatest"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
)

const unknown = clusterview.UnknownCount

// sampleView returns a view of two brokers that did not report their logs. Broker 1 is the
// controller and coordinates the group, which has an offset in one of two partitions. Broker 2 owns
// the topic.
func sampleView(t *testing.T) *clusterview.View {
	im := metadata.EmptyImage()
	broker := func(id metadata.BrokerID, host string) metadata.Command {
		at := []metadata.Endpoint{{Name: "PLAINTEXT", Host: host, Port: 9092}}
		return metadata.RegisterBroker{Broker: metadata.Broker{ID: id, Incarnation: uuid.UUID{byte(id)}, Endpoints: at}}
	}
	for _, c := range []metadata.Command{
		broker(1, "127.0.0.1"), broker(2, "::1"),
		metadata.CreateTopic{ID: uuid.UUID{9}, Name: "orders", Partitions: [][]metadata.BrokerID{{2, 1}, {1, 2}}},
	} {
		var err error
		if im, _, err = im.Apply(im.Index()+1, c); err != nil {
			t.Fatal(err)
		}
	}
	lag := clusterview.TopicLag{
		Group: "g", Topic: "orders", Offsets: 1, OffsetSum: 7, CommittedLag: 3, TimeLagMs: unknown,
		Positions: []clusterview.Position{{Committed: 7, Lag: 3, TimeLagMs: unknown}, {Committed: unknown, Lag: 50}},
	}
	return &clusterview.View{
		Image: im, Controller: 1,
		Brokers: []clusterview.Broker{{ID: 1, Size: unknown}, {ID: 2, Size: unknown}},
		Topics:  []clusterview.Topic{{Name: "orders", Partitions: 2, DiskSize: unknown}},
		Groups:  []clusterview.Group{{ID: "g", Coordinator: 1, Members: 1, Topics: []clusterview.TopicLag{lag}}},
	}
}

// scrapeOf scrapes one broker, or the whole cluster for id 0.
func scrapeOf(t *testing.T, v *clusterview.View, id int32) *scrape {
	dirs := replicatest.OpenDirs(t, storage.DirsOptions{})
	t.Cleanup(func() { _ = dirs.Close() }) // they are in memory and empty
	source := &MetricsSource{ID: id, Version: "1", Set: replica.NewSet(replica.Options{Dirs: dirs})}
	return &scrape{MetricsSource: source, view: v, clusterScope: id == 0, detailed: true, byName: map[string]*dto.MetricFamily{}}
}

// series returns the sorted lines of a scrape: the name, the values of the labels, the value.
func series(s *scrape) (lines []string) {
	for _, f := range s.all {
		for _, m := range f.GetMetric() {
			var labels []string
			for _, l := range m.GetLabel() {
				labels = append(labels, l.GetValue())
			}
			lines = append(lines, fmt.Sprint(f.GetName(), labels, m.GetGauge().GetValue()+m.GetCounter().GetValue()))
		}
	}
	return slices.Sorted(slices.Values(lines))
}

// wantSeries compares all the series of each name.
func wantSeries(t *testing.T, s *scrape, want map[string]string) {
	t.Helper()
	for name, text := range want {
		var got []string
		for _, line := range series(s) {
			if rest, ok := strings.CutPrefix(line, name+"["); ok {
				got = append(got, "["+rest)
			}
		}
		if strings.Join(got, ", ") != text {
			t.Errorf("%s is %q, want %q", name, got, text)
		}
	}
}

func TestUnknownValuesHaveNoSeries(t *testing.T) {
	s := scrapeOf(t, sampleView(t), 0)
	s.addExporterMetrics()
	s.addKminionMetrics()
	wantSeries(t, s, map[string]string{
		"kafka_broker_info":                                "[1 127.0.0.1:9092] 1, [2 [::1]:9092] 1",
		"kafka_topic_partition_leader":                     "[orders 0] 2, [orders 1] 1",
		"kafka_topic_partition_current_offset":             "",
		"kafka_consumer_lag_millis":                        "",
		"kminion_kafka_topic_high_water_mark_sum":          "",
		"kminion_kafka_broker_log_dir_size_total_bytes":    "",
		"kminion_exporter_up":                              "[1] 0",
		"kminion_kafka_consumer_group_topic_partition_lag": "[g orders 0] 3",
		// Only the kafka_exporter set reports a partition without an offset, as -1, and includes
		// that value in its sum.
		"kafka_consumergroup_lag":                "[g orders 0] 3, [g orders 1] -1",
		"kafka_consumergroup_current_offset_sum": "[g orders] 6",
		"kafka_consumergroup_lag_sum":            "[g orders] 3",
	})
}

// Dashboards sum over the brokers, so a series that two of them export would count twice.
func TestBrokersTogetherExportEachSeriesOnce(t *testing.T) {
	var got [3][]string
	for id := range got {
		s := scrapeOf(t, sampleView(t), int32(id))
		s.addExporterMetrics()
		s.addKminionMetrics()
		got[id] = slices.DeleteFunc(series(s), func(l string) bool { return strings.HasPrefix(l, "kminion_exporter_up") })
	}
	both := slices.Sorted(slices.Values(slices.Concat(got[1], got[2])))
	if len(got[1]) == 0 || len(got[2]) == 0 || !slices.Equal(both, got[0]) {
		t.Errorf("broker 1 exports %q\nbroker 2 exports %q\nthe cluster has %q", got[1], got[2], got[0])
	}
}

func TestLargeClusterExportsSumsInsteadOfPartitionSeries(t *testing.T) {
	v := sampleView(t)
	v.Groups[0].Topics[0].Positions = nil
	s := scrapeOf(t, v, 0)
	s.detailed = false
	s.addExporterMetrics()
	wantSeries(t, s, map[string]string{
		"kafka_topic_partition_replicas":       "[orders] 4",
		"kafka_topic_partition_leader":         "",
		"kafka_topic_partition_current_offset": "",
		"kafka_consumergroup_lag":              "[g orders] 3",
	})
}

func TestFencedBrokerIsNotCounted(t *testing.T) {
	v := sampleView(t)
	v.Brokers[1].State = "fenced"
	s := scrapeOf(t, v, 0)
	s.addExporterMetrics()
	wantSeries(t, s, map[string]string{"kafka_brokers": "[] 1", "kafka_broker_info": "[1 127.0.0.1:9092] 1"})
}

func TestJMXMetricsAreDerivedFromNativeMetrics(t *testing.T) {
	s := scrapeOf(t, sampleView(t), 1)
	s.gauge("karst_partitions", 3, "role", "leader")
	s.gauge("karst_partitions", 4, "role", "follower")
	s.counter("karst_replica_isr_changes_total", 2, "direction", "shrink")
	s.jmxReplicas()
	wantSeries(t, s, map[string]string{
		replicaManager + "leadercount":      "[] 3",
		replicaManager + "partitioncount":   "[] 7",
		replicaManager + "isrshrinks_total": "[] 2",
		replicaManager + "isrshrinkspersec": "[] 2",
		replicaManager + "isrexpands_total": "[] 0",
	})
}

func TestCPUIdleRatioIsMeasuredOverAtLeastASecond(t *testing.T) {
	var meter cpuMeter
	cores := float64(runtime.GOMAXPROCS(0))
	for _, c := range []struct{ uptime, busy, idle, idleSeconds float64 }{
		{10, 1, 0.9, 9},
		{10.5, 1.5, 0.9, 9},
		{12, 2, 0.5, 10},
		{13, 4, 0, 10},
	} {
		idle, seconds := meter.measure(c.uptime, c.busy*cores)
		if math.Abs(idle-c.idle)+math.Abs(seconds-c.idleSeconds) > 1e-9 {
			t.Errorf("%+v: got %v and %v", c, idle, seconds)
		}
	}
}

func TestScrapeWhileBrokerIsStarting(t *testing.T) {
	native := prometheus.NewRegistry()
	native.MustRegister(prometheus.NewGauge(prometheus.GaugeOpts{Name: "karst_sample"}))
	h := &Handler{Native: native, Sets: []string{"jmx"}, Source: func() *MetricsSource { return nil }}
	for _, c := range []struct {
		query  string
		status int
		text   string
	}{
		{"", http.StatusOK, "karst_sample 0"},
		{"compat=Exporter,kminion", http.StatusOK, "karst_sample 0"},
		{"compat=burrow", http.StatusBadRequest, `unknown compat "burrow"`},
		{"scope=rack", http.StatusBadRequest, `unknown scope "rack"`},
		{"scope=cluster&compat=jmx", http.StatusBadRequest, "scrape each broker"},
		{"scope=cluster", http.StatusServiceUnavailable, "starting"},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics?"+c.query, nil))
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.text) {
			t.Errorf("%q: %d %q", c.query, w.Code, w.Body)
		}
	}
}

// The names are those of ApiKeys in Kafka 4.4.
func TestRequestNamesMatchKafka(t *testing.T) {
	for key, want := range map[kmsg.Key]string{
		0: "Produce", 17: "SaslHandshake", 22: "InitProducerId", 29: "DescribeAcls", 36: "SaslAuthenticate",
		45: "AlterPartitionReassignments", 51: "AlterUserScramCredentials",
	} {
		v := sampleView(t)
		v.Brokers[0].Requests = []clusterview.RequestStats{{API: key.Name(), Total: 7}}
		s := scrapeOf(t, v, 1)
		s.byName["karst_requests_total"] = &dto.MetricFamily{Metric: []*dto.Metric{{
			Label:   []*dto.LabelPair{{Name: new("api"), Value: new(key.Name())}},
			Counter: &dto.Counter{Value: new(7.0)},
		}}}
		s.jmxRequests()
		lines := series(s)
		if len(lines) < 2 || slices.ContainsFunc(lines, func(l string) bool { return !strings.Contains(l, "["+want) }) {
			t.Errorf("%s: %q", want, lines)
		}
	}
}
