package clusterview

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

var near, both = uuid.UUID{1}, uuid.UUID{2}

// viewOf returns a view in which broker 1 reports that it has received some bytes, and broker 2
// does not report.
func viewOf(t testing.TB, bytesIn int64) *View {
	im := metadata.EmptyImage()
	for i, c := range []metadata.Command{
		metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}},
		metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: uuid.UUID{2}}},
		metadata.CreateTopic{ID: near, Name: "near", Partitions: [][]metadata.BrokerID{{1}}},
		metadata.CreateTopic{ID: both, Name: "both", Partitions: [][]metadata.BrokerID{{2}, {1}}},
		metadata.CreateTopic{ID: uuid.UUID{3}, Name: metadata.OffsetsTopic, Partitions: [][]metadata.BrokerID{{2}}},
	} {
		var err error
		if im, _, err = im.Apply(uint64(i+1), c); err != nil {
			t.Fatal(err)
		}
	}
	led := func(index int32) topicReport {
		log := replica.LogStats{Index: index, Leads: true, Start: 4, HighWatermark: 10, Size: 100}
		return topicReport{Stats: replica.TopicStats{Traffic: replica.Traffic{BytesIn: bytesIn}, Logs: []replica.LogStats{log}}}
	}
	r, err := decode[*report](encode(&report{
		Node: kctlmsg.Node{UptimeMs: 1e6}, Topics: map[uuid.UUID]topicReport{near: led(0), both: led(1)},
		Groups: []Group{{ID: "g", Coordinator: 1, Lag: 3}},
	}, nil))
	if err != nil {
		t.Fatal(err)
	}
	return joinReports(im, map[metadata.BrokerID]*report{1: r}, failures{2: errUnreachable}, nil)
}

func TestMissingBrokerReportGivesUnknownNotZero(t *testing.T) {
	v := viewOf(t, 0)
	if topic, _ := v.Topic("near"); topic.Records != 6 || topic.Size != 100 || topic.DiskSize != 100 || topic.BytesIn != 0 {
		t.Errorf("the topic on broker 1: %+v", topic)
	}
	topic, _ := v.Topic("both")
	counts := []Count{
		topic.Records, topic.Size, topic.DiskSize, topic.BytesIn, v.Size, v.Lag, v.BytesOut, v.Brokers[1].Size, v.Brokers[1].Connections,
		v.Partitions("both")[0].HighWatermark,
	}
	if slices.ContainsFunc(counts, Count.Known) || v.GroupsComplete || !slices.Equal(v.Unreported, []int32{2}) {
		t.Errorf("counts %v, groups complete: %t, silent: %v", counts, v.GroupsComplete, v.Unreported)
	}
}

func TestFollowerLogsAreReportedOnlyAsTotalSize(t *testing.T) {
	v := viewOf(t, 0)
	logs := mergeFollowerLogs([]replica.LogStats{{Size: 7}, {Index: 1, Leads: true, Size: 100}, {Index: 2, Size: 20}})
	r := &report{Topics: map[uuid.UUID]topicReport{both: {Stats: replica.TopicStats{Logs: logs}}}}
	v = joinReports(v.Image, map[metadata.BrokerID]*report{1: r, 2: {}}, nil, nil)
	topic, _ := v.Topic("both")
	p := v.Partitions("both")
	if topic.DiskSize != 127 || v.Brokers[0].Size != 127 || p[0].Size.Known() || p[1].Size != 100 {
		t.Errorf("%+v with %+v", topic, p)
	}
	// Views search the logs by index.
	if len(logs) != 2 || logs[0].Index > logs[1].Index {
		t.Errorf("the report has %+v", logs)
	}
}

func TestHistoryRecordsMinuteAverageOfOwnedSeries(t *testing.T) {
	before, after := viewOf(t, 1000), viewOf(t, 7000)
	after.At = before.At.Add(time.Minute)
	got := historyValues(1, before, after)
	for s, want := range map[Series]int64{{SeriesBytesIn, "near", false}: 100, {SeriesLag, "g", false}: 3, {SeriesBytesIn, "", true}: -1} {
		if got[s.key()] != want {
			t.Errorf("%v: got %d, want %d", s, got[s.key()], want)
		}
	}
	if _, ok := got[Series{SeriesBytesIn, "both", false}.key()]; ok {
		t.Error("broker 1 records a topic of broker 2")
	}
}

func TestQuantilesCoverRecentRequestsOnly(t *testing.T) {
	h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: "h", Buckets: []float64{1, 2, 4}})
	after := func(seconds float64) *dto.Histogram {
		var m dto.Metric
		h.Observe(seconds)
		_ = h.Write(&m)
		return m.GetHistogram()
	}
	a, b := after(0.1), after(3)
	if first, second, idle := quantile(nil, a, 0.5), quantile(a, b, 0.5), quantile(b, b, 0.5); first != time.Second/2 ||
		second != 3*time.Second || idle != 0 {
		t.Error(first, second, idle)
	}
}

// kctl gets a measurement that began after its request.
func TestComputedAfterDoesNotReuseEarlierComputation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		c := newCached(func(context.Context, time.Time) (*int, time.Time) {
			began := time.Now()
			time.Sleep(time.Second)
			runs++
			return new(runs), began
		})
		go c.run(t.Context())
		if c.recent(t.Context(), time.Millisecond) != nil {
			t.Error("a value before the first computation ended")
		}
		if got, _ := c.computedAfter(t.Context(), time.Now()); *got != 2 || *c.recent(t.Context(), time.Hour) != 2 {
			t.Errorf("got computation %d, want the second for both callers", *got)
		}
		time.Sleep(time.Hour)
		if stale, next := *c.recent(t.Context(), time.Millisecond), *c.recent(t.Context(), time.Hour); stale != 2 || next != 3 {
			t.Errorf("the impatient caller got %d and the patient one %d", stale, next)
		}
	})
}

func FuzzReport(f *testing.F) {
	v := viewOf(f, 1)
	f.Add(encode(v.reports[1], nil))
	f.Add(encode[*report](nil, nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		if r, err := decode[*report](data); err == nil {
			if got := joinReports(v.Image, map[metadata.BrokerID]*report{1: r}, nil, nil); len(got.Topics) != len(v.Topics) {
				t.Errorf("a report changed the topics to %v", got.Topics)
			}
		}
	})
}
