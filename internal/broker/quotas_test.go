package broker_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// The rates in these tests are so low that the speed of the machine does not matter. A throttled
// connection is muted for minutes, so the next step opens a new one.

// quotaEntry sets a quota, or removes it if the value is 0. In "user=ann client-id" the client id is the default.
func quotaEntry(entity, key string, value float64) (e kmsg.AlterClientQuotasRequestEntry) {
	for i, word := range strings.Fields(entity) {
		kind, name, named := strings.Cut(word, "=")
		e.Entity = append(e.Entity, kmsg.AlterClientQuotasRequestEntryEntity{Type: kind})
		if named {
			e.Entity[i].Name = &name
		}
	}
	e.Ops = []kmsg.AlterClientQuotasRequestEntryOp{{Key: key, Value: value, Remove: value == 0}}
	return e
}

func setQuota(w *wire, entity, key string, value float64) {
	w.t.Helper()
	req := &kmsg.AlterClientQuotasRequest{Entries: []kmsg.AlterClientQuotasRequestEntry{quotaEntry(entity, key, value)}}
	want(w.t, key, ask[*kmsg.AlterClientQuotasResponse](w, 1, req).Entries[0].ErrorCode, 0)
}

func TestQuotasAreStoredAndFiltered(t *testing.T) {
	const key = "consumer_byte_rate"
	w := dial(t, karsttest.Start(t))
	type component = kmsg.DescribeClientQuotasRequestComponent
	finds := func(n int, code int16, strict bool, cs ...component) {
		t.Helper()
		r := ask[*kmsg.DescribeClientQuotasResponse](w, 1, &kmsg.DescribeClientQuotasRequest{Components: cs, Strict: strict})
		if r.ErrorCode != code || len(r.Entries) != n || (r.Entries == nil) != (code != 0) {
			t.Errorf("got %+v, want %d entries and code %d", r, n, code)
		}
	}
	for _, dry := range []bool{true, false} {
		finds(0, 0, false)
		r := ask[*kmsg.AlterClientQuotasResponse](w, 0, &kmsg.AlterClientQuotasRequest{
			ValidateOnly: dry, Entries: []kmsg.AlterClientQuotasRequestEntry{
				quotaEntry("user=ann", key, 1), quotaEntry("user", key, 2), quotaEntry("client-id=c user=ann", key, 3),
				quotaEntry("user=x", key, 0),
				quotaEntry("user=bob", key, -1), quotaEntry("user=cy", key, 1), quotaEntry("user=cy", key, 2),
			},
		})
		for i, code := range []int16{0, 0, 0, 0, 42, 42, 42} {
			want(t, "an entry", r.Entries[i].ErrorCode, code)
		}
	}
	setQuota(w, "user=ann", "request_percentage", 0.5)
	ann := component{EntityType: "user", Match: new("ann")}
	finds(3, 0, false)
	finds(0, 0, true)
	finds(2, 0, false, ann)
	finds(1, 0, true, ann)
	finds(1, 0, false, component{EntityType: "user", MatchType: 1})
	finds(2, 0, true, component{EntityType: "user", MatchType: 2})
	finds(0, 35, false, component{EntityType: "group", MatchType: 2})
	finds(0, 42, false, component{EntityType: "user"})
	finds(0, 42, false, ann, component{EntityType: "ip", MatchType: 2})
	setQuota(w, "user", key, 0)
	finds(2, 0, false)
}

func TestProducerOverItsQuotaGetsAResponseAndIsMuted(t *testing.T) {
	b := withAccounts(t, karsttest.Setting("quota.window.num", "3"), karsttest.Setting("quota.window.size.seconds", "1000"))
	root := dialAccount(t, b, "root")
	setQuota(root, "user=ann", "producer_byte_rate", 1)
	req := &kmsg.ProduceRequest{Acks: 1, Topics: []kmsg.ProduceRequestTopic{{
		Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: make([]byte, 1450)}},
	}}}
	throttle := func(w *wire) int32 { return ask[*kmsg.ProduceResponse](w, 3, req).ThrottleMillis }
	ann := dialAccount(t, b, "ann")
	if first, second := throttle(ann), throttle(ann); first != 0 || second < 500_000 || second > 1_000_000 {
		t.Fatalf("throttled for %d and %d ms, want 0 and almost 1000 s", first, second)
	}
	ann.send(req)
	if throttle(root)+throttle(root) != 0 {
		t.Error("another user is throttled")
	}
	ann.conn.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
	if _, err := ann.conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a throttled connection is served: %v", err)
	}
	if throttle(dialAccount(t, b, "ann")) == 0 {
		t.Error("a new connection escapes the quota")
	}
	setQuota(root, "user=ann", "producer_byte_rate", 0)
	if throttle(dialAccount(t, b, "ann")) != 0 {
		t.Error("a removed quota still applies")
	}
}

func TestFetchOverItsQuotaGetsNoRecords(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1))
	cl := connect(t, b, kgo.ProducerBatchCompression(kgo.NoCompression()))
	for range 2 {
		if err := cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: make([]byte, 1000)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	setQuota(dial(t, b), "client-id=wire", "consumer_byte_rate", 1)
	req, p := kmsg.NewPtrFetchRequest(), kmsg.NewFetchRequestTopicPartition()
	req.MinBytes, req.MaxWaitMillis, p.PartitionMaxBytes = 1, 1<<30, 1<<20
	req.Topics = []kmsg.FetchRequestTopic{{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	if n := len(ask[*kmsg.FetchResponse](dial(t, b), 12, req).Topics[0].Partitions[0].RecordBatches); n < 1000 || n > 2000 {
		t.Fatalf("%d bytes, want one batch", n)
	}
	for _, version := range []int16{1, 4, 12} {
		r := ask[*kmsg.FetchResponse](dial(t, b), version, req)
		if p := r.Topics[0].Partitions[0]; r.ThrottleMillis < 500_000 || p.ErrorCode != 0 || len(p.RecordBatches) > 0 {
			t.Errorf("v%d: %+v", version, r)
		}
	}
}

func TestRequestQuotaThrottlesForAtMostOneWindow(t *testing.T) {
	w := dial(t, karsttest.Start(t, karsttest.Setting("quota.window.size.seconds", "100")))
	setQuota(w, "client-id", "request_percentage", 1e-12)
	if first, second := metadataOf(w, 12).ThrottleMillis, metadataOf(w, 12).ThrottleMillis; first != 0 || second != 100_000 {
		t.Errorf("throttled for %d and %d ms", first, second)
	}
}

func TestMutationQuota(t *testing.T) {
	b := karsttest.Start(t, karsttest.Setting("controller.quota.window.num", "5"),
		karsttest.Setting("controller.quota.window.size.seconds", "600"))
	setQuota(dial(t, b), "client-id", "controller_mutation_rate", 0.001) // a burst of 3 partitions
	for _, c := range []struct {
		topic          string
		version, code  int16
		dry, throttled bool
	}{
		{"bad name", 5, 17, false, false}, // refunded
		{"a", 6, 0, true, false},
		{"a", 6, 0, false, false},
		{"b", 6, 0, false, false}, // overdraws
		{"b", 6, 36, false, false},
		{"c", 6, 89, false, true},
		{"c", 5, 0, false, true},
	} {
		r := ask[*kmsg.CreateTopicsResponse](dial(t, b), c.version, &kmsg.CreateTopicsRequest{
			ValidateOnly: c.dry, Topics: []kmsg.CreateTopicsRequestTopic{{Topic: c.topic, NumPartitions: 2, ReplicationFactor: 1}},
		})
		if r.Topics[0].ErrorCode != c.code || r.ThrottleMillis > 0 != c.throttled {
			t.Errorf("%+v: code %d, throttled for %d ms", c, r.Topics[0].ErrorCode, r.ThrottleMillis)
		}
	}
	grow := &kmsg.CreatePartitionsRequest{Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "a", Count: 3}}}
	want(t, "CreatePartitions v3", ask[*kmsg.CreatePartitionsResponse](dial(t, b), 3, grow).Topics[0].ErrorCode, 89)
	want(t, "CreatePartitions v2", ask[*kmsg.CreatePartitionsResponse](dial(t, b), 2, grow).Topics[0].ErrorCode, 0)
	remove := &kmsg.DeleteTopicsRequest{TopicNames: []string{"a"}}
	want(t, "DeleteTopics v5", ask[*kmsg.DeleteTopicsResponse](dial(t, b), 5, remove).Topics[0].ErrorCode, 89)
	want(t, "DeleteTopics v4", ask[*kmsg.DeleteTopicsResponse](dial(t, b), 4, remove).Topics[0].ErrorCode, 0)
}

func TestMutationQuotaCoversTheTopicsOfStreamsGroups(t *testing.T) {
	w, req := withStreams(t), streamsJoin("a")
	setQuota(w, "client-id", "controller_mutation_rate", 0.001)
	req.Topology.Subtopologies[0].StateChangelogTopics = []kmsg.TopicInfo{{Topic: "app-first"}, {Topic: "app-second"}}
	if status := fmt.Sprint(ask[streamsResponse](w, 1, req).Status); !strings.Contains(status, "controller_mutation_rate") {
		t.Errorf("status %s", status)
	}
}

// resetsConnections opens connections, twice as many each time, until the broker resets one.
func resetsConnections(t *testing.T, b *karsttest.Broker) bool {
	reset := make(chan struct{}, 1000)
	for n := 50; n <= 200; n *= 2 {
		for range n {
			conn, err := net.Dial("tcp", b.Bootstrap()[0])
			if err != nil {
				return true
			}
			defer conn.Close()
			go func() { _, _ = conn.Read(make([]byte, 1)); reset <- struct{}{} }()
		}
		select {
		case <-reset:
			return true
		case <-time.After(10 * time.Second):
		}
	}
	return false
}

func TestConnectionRates(t *testing.T) {
	testkit.Slow(t)
	for _, name := range []string{"ip=127.0.0.1", "max.connection.creation.rate", "listener.name.plaintext.max.connection.creation.rate"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := karsttest.Start(t)
			w := dial(t, b)
			if strings.HasPrefix(name, "ip") {
				setQuota(w, name, "connection_creation_rate", 1)
			} else {
				req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
					ResourceType: kmsg.ConfigResourceTypeBroker, ResourceName: "1",
					Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{op(0, name, "1")},
				}}}
				want(t, name, ask[*kmsg.IncrementalAlterConfigsResponse](w, 1, req).Resources[0].ErrorCode, 0)
			}
			metadataOf(dial(t, b), 12) // within the burst
			if !resetsConnections(t, b) {
				t.Error("a flood of connections is admitted")
			}
			metadataOf(w, 12) // established connections are untouched
		})
	}
}
