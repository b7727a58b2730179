package node

import (
	"context"
	"errors"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
)

// viewFixture is a broker with a frozen clock and a topic t of two partitions. Each has records
// that are 30, 20 and 10 seconds old.
type viewFixture struct {
	*Node
	t     *testing.T
	admin *kadm.Client
}

func newViewFixture(t *testing.T, sets ...string) *viewFixture {
	flags := map[string]string{"listeners": "127.0.0.1:0", "karst.http.addr": "", "karst.create.topics": "t:2"}
	r, now := &viewFixture{t: t}, time.Now()
	loaded, err := configload.Load(configload.Options{Flags: flags, Sets: append(sets, "group.initial.rebalance.delay.ms=0"), Embedded: true})
	r.must(nil, err)
	r.Node = New(Options{Config: loaded.Broker, Static: loaded.Static, InMemory: true, Wall: func() time.Time { return now }})
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	select {
	case <-r.Ready():
	case err := <-done:
		stop()
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stop()
		r.must(nil, <-done)
	})
	cl := r.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for i := range 6 {
		record := &kgo.Record{Topic: "t", Partition: int32(i % 2), Timestamp: now.Add(time.Duration(i/2-3) * 10 * time.Second)}
		r.must(cl.ProduceSync(ctx, record).First())
	}
	r.admin = kadm.NewClient(cl)
	return r
}

func (r *viewFixture) must(_ any, err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *viewFixture) client(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(r.Addr("PLAINTEXT").String()), kgo.FetchMaxWait(100*time.Millisecond))...)
	r.must(nil, err)
	r.t.Cleanup(cl.Close)
	return cl
}

func (r *viewFixture) await(holds func(*clusterview.View) bool) {
	r.t.Helper()
	last := &clusterview.View{}
	defer func() {
		if r.t.Failed() {
			r.t.Logf("groups %+v", last.Groups)
		}
	}()
	testkit.Eventually(r.t, "the view meets the condition", func() bool {
		v, err := r.model.FreshView(r.t.Context())
		r.must(nil, err)
		last = v
		return holds(v)
	})
}

func TestClusterViewMeasuresConsumerLag(t *testing.T) {
	const id = "g\xff"
	r := newViewFixture(t, "karst.metrics.compat=exporter")
	at := func(partition int32, offset int64) (o kadm.Offsets) {
		o.AddOffset("t", partition, offset, -1)
		return o
	}
	behind := func(records, ms clusterview.Count) {
		t.Helper()
		r.await(func(v *clusterview.View) bool {
			return v.Lag == records && len(v.Groups) == 1 && v.Groups[0].TimeLagMs == ms
		})
	}
	r.must(nil, r.admin.CommitAllOffsets(t.Context(), id, at(0, 1)))
	behind(2+3, 30_000) // partition 1 has no offset, and counts from its log start
	r.must(r.admin.DeleteRecords(t.Context(), at(1, 2)))
	behind(2+1, 20_000)
	r.must(nil, r.admin.CommitAllOffsets(t.Context(), id, at(0, 99)))
	behind(clusterview.UnknownCount, clusterview.UnknownCount) // the metrics keep the other partition, as a lower bound

	w := httptest.NewRecorder()
	r.Node.metricsHandler().ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	for _, line := range []string{`karst_group_time_lag_seconds{group="\"g\\xff\"",topic="t"} 10`, `kafka_topic_partitions{topic="t"} 2`} {
		if !strings.Contains(w.Body.String(), line+"\n") {
			t.Errorf("/metrics lacks %s", line)
		}
	}
	if _, err := r.model.Group(t.Context(), "other"); !errors.Is(err, group.ErrNotFound) {
		t.Errorf("a missing group: %v", err)
	}
	r.must(r.admin.DeleteTopic(t.Context(), "t"))
	r.await(func(v *clusterview.View) bool { return v.Lag == 0 })
}

func TestClusterViewShowsMembersOfEachGroupType(t *testing.T) {
	r := newViewFixture(t, "group.streams.initial.rebalance.delay.ms=0")
	r.client(kgo.ConsumeTopics("t"), kgo.ConsumerGroup("classic"))
	r.client(kgo.ConsumeTopics("t"), kgo.ConsumerGroup("consumer"), kgo.ServerSideBalancer())
	r.client(kgo.ConsumeTopics("t"), kgo.ShareGroup("share"))
	cl, none := r.client(), []kmsg.TaskIDs{}
	join := &kmsg.StreamsGroupHeartbeatRequest{
		Group: "streams", MemberID: "m", ProcessID: new("p"), ActiveTasks: none, StandbyTasks: none, WarmupTasks: none,
		Topology: &kmsg.StreamsGroupHeartbeatRequestTopology{
			Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{SubtopologyID: "0", SourceTopics: []string{"t"}}},
		},
	}
	// A share group starts at the end.
	for id, lag := range map[string]clusterview.Count{"classic": 6, "consumer": 6, "streams": 6, "share": 0} {
		r.await(func(*clusterview.View) bool {
			r.must(join.RequestWith(t.Context(), cl.SeedBrokers()[0]))
			d, err := r.model.Group(t.Context(), id)
			return err == nil && d.Type == id && d.Lag == lag && d.Members == 1 && len(d.MemberList[0].Assignment["t"]) == 2
		})
	}
}

func TestClusterViewShowsClientTelemetry(t *testing.T) {
	r := newViewFixture(t, "telemetry.max.bytes=9000")
	r.must(r.client().Request(t.Context(), &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeClientMetrics, ResourceName: "all",
		Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "metrics", Value: new("*")}, {Name: "interval.ms", Value: new("100")}},
	}}}))
	r.await(func(*clusterview.View) bool { return r.handlers.Features().Telemetry })
	cl := r.client(kgo.ClientID("app"))
	if s, err := kmsg.NewPtrGetTelemetrySubscriptionsRequest().RequestWith(t.Context(), cl); err != nil || s.TelemetryMaxBytes != 9000 {
		t.Errorf("subscription %+v: %v", s, err)
	}
	testkit.Eventually(t, "the client with its telemetry", func() bool {
		r.must(cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).First())
		list, err := r.model.Clients(t.Context())
		r.must(nil, err)
		return slices.ContainsFunc(list.Clients, func(c clusterview.Client) bool {
			return c.ClientID == "app" && c.Software == "kgo" && c.APIs["Produce"] > 0 && c.Connections[r.ID()] > 0 &&
				len(c.Telemetry) > 0 && strings.HasPrefix(c.Telemetry[0].Name, "org.apache.kafka.")
		})
	})
}

func TestClusterViewHistoryStaysWithinLimit(t *testing.T) {
	for limit, kept := range map[string]bool{"0": false, "100000": true} {
		r := newViewFixture(t, "karst.console.history.bytes="+limit)
		r.await(func(v *clusterview.View) bool {
			r.model.RecordHistory(v.At, v)
			h := r.model.History(t.Context(), time.Hour, clusterview.Series{Of: clusterview.SeriesBytesIn, Name: "t"})
			return len(h.Points[0]) == 60 && slices.ContainsFunc(h.Points[0], clusterview.Count.Known) == kept
		})
	}
}

func TestViewAfterChangeWaitsForSlowReplicas(t *testing.T) {
	disk, opened := vfs.NewFaulty(vfs.NewMem(1)), make(chan struct{})
	n := startNode(t, disk)
	disk.SetHook(func(op vfs.Op) *vfs.Fault {
		if strings.Contains(op.Path, "/slow-0") {
			<-opened
		}
		return nil
	})
	adm, created := n.admin(t), make(chan error, 1)
	go func() {
		_, err := adm.CreateTopic(t.Context(), 1, 1, nil, "slow")
		created <- err
	}()
	testkit.Eventually(t, "the topic is committed", func() bool {
		_, ok := n.quorum.Image().Topic("slow")
		return ok
	})
	time.AfterFunc(100*time.Millisecond, func() { close(opened) })
	view, err := n.model.ViewAfterChange(t.Context())
	if err := errors.Join(err, <-created); err != nil {
		t.Fatal(err)
	}
	if _, ok := view.Topic("slow"); !ok {
		t.Error("the view lacks a committed topic")
	}
}
