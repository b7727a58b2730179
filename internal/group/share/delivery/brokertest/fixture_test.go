package brokertest

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// shareFixture sends raw requests for one share group and partition 0 of one topic, which have the same name.
type shareFixture struct {
	testing.TB
	seeds []string
	name  string
	id    [16]byte
	cl    *kgo.Client
	adm   *kadm.Client
}

func shareOptions(settings ...string) (opts []karsttest.Option) {
	for _, s := range append([]string{
		"offsets.topic.num.partitions=3", "share.coordinator.state.topic.num.partitions=3", "group.share.min.record.lock.duration.ms=1000",
	}, settings...) {
		name, value, _ := strings.Cut(s, "=")
		opts = append(opts, karsttest.Setting(name, value))
	}
	return opts
}

// newShareFixture creates the topic and gives the group its settings.
func newShareFixture(t testing.TB, seeds []string, name string, settings ...string) *shareFixture {
	r := &shareFixture{TB: t, seeds: seeds, name: name}
	r.cl = r.client()
	r.adm = kadm.NewClient(r.cl)
	group := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: 32, ResourceName: name}
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		group.Configs = append(group.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value})
	}
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{group}}
	r.want(r.request(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode, 0)
	created, err := r.adm.CreateTopic(t.Context(), 1, -1, nil, name) // a broker that knows the topic has the settings too
	r.want(err, nil)
	r.id = created.ID
	return r
}

func (r *shareFixture) client(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(r.seeds...), kgo.DefaultProduceTopic(r.name), kgo.UnknownTopicRetries(-1),
		kgo.MetadataMinAge(20*time.Millisecond), kgo.RequestRetries(3000),
		kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }))...)
	r.want(err, nil)
	r.Cleanup(cl.Close)
	return cl
}

func (r *shareFixture) want(got, want any) {
	r.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		r.Fatalf("got %v, want %v", got, want)
	}
}

// await polls until get returns want.
func (r *shareFixture) await(want any, get func() any) {
	r.Helper()
	var got any
	defer func() {
		if r.Failed() {
			r.Logf("last value: %v", got)
		}
	}()
	testkit.Eventually(r.TB, fmt.Sprintf("the value is %v", want), func() bool {
		got = get()
		return fmt.Sprint(got) == fmt.Sprint(want)
	})
}

func (r *shareFixture) request(req kmsg.Request) kmsg.Response {
	r.Helper()
	resp, err := r.cl.Request(r.Context(), req)
	r.want(err, nil)
	return resp
}

// produce writes one record batch for each value.
func (r *shareFixture) produce(cl *kgo.Client, values ...string) {
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	for _, v := range values {
		r.want(cl.ProduceSync(ctx, kgo.KeyStringRecord("key", v)).FirstErr(), nil)
	}
}

// reset sets the start offset. It waits for the coordinator, which franz-go does not for this request.
func (r *shareFixture) reset(offset int64) (err error) {
	r.Helper()
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: r.name, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
		Topic: r.name, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: offset}},
	}}}
	testkit.Eventually(r.TB, "the coordinator is ready", func() bool {
		resp := r.request(req).(*kmsg.AlterShareGroupOffsetsResponse)
		if err = kerr.ErrorForCode(resp.ErrorCode); err == nil {
			err = kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
		}
		return !kerr.IsRetriable(err)
	})
	return err
}

// position is the start offset and the lag.
func (r *shareFixture) position() any {
	req := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: r.name}}}
	g := r.request(req).(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0]
	if len(g.Topics) == 0 {
		return kerr.ErrorForCode(g.ErrorCode)
	}
	return fmt.Sprintf("%d+%d", g.Topics[0].Partitions[0].StartOffset, g.Topics[0].Partitions[0].Lag)
}

func (r *shareFixture) heartbeat(member string, epoch int32) *kmsg.ShareGroupHeartbeatResponse {
	return r.request(&kmsg.ShareGroupHeartbeatRequest{
		GroupID: r.name, MemberID: member, MemberEpoch: epoch, SubscribedTopicNames: []string{r.name},
	}).(*kmsg.ShareGroupHeartbeatResponse)
}

// poll reads n records.
func (r *shareFixture) poll(cl *kgo.Client, n int) (records []*kgo.Record) {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
	defer cancel()
	for len(records) < n {
		records = append(records, cl.PollFetches(ctx).Records()...)
		r.want(ctx.Err(), nil)
	}
	return records
}

// shareSession is a share session with the first seed broker.
type shareSession struct {
	*shareFixture
	conn      *kgo.Client
	member    string
	epoch     int32
	throttled bool
	minBytes  int32
}

func (r *shareFixture) session(member string) *shareSession {
	return &shareSession{shareFixture: r, conn: r.client(), member: member}
}

func (s *shareSession) send(req kmsg.Request) kmsg.Response {
	s.Helper()
	resp, err := s.conn.SeedBrokers()[0].Request(s.Context(), req)
	s.want(err, nil)
	s.epoch++
	return resp
}

// fetch returns the acquired ranges as first-last#deliveries, or the error code.
func (s *shareSession) fetch(records int32, wait time.Duration) string {
	s.Helper()
	resp := s.send(&kmsg.ShareFetchRequest{
		GroupID: &s.name, MemberID: &s.member, ShareSessionEpoch: s.epoch, MaxWaitMillis: int32(wait.Milliseconds()),
		MinBytes: s.minBytes, MaxBytes: 1 << 20, MaxRecords: records, ShareAcquireMode: 1,
		Topics: []kmsg.ShareFetchRequestTopic{{TopicID: s.id, Partitions: make([]kmsg.ShareFetchRequestTopicPartition, 1)}},
	}).(*kmsg.ShareFetchResponse)
	s.throttled = resp.ThrottleMillis > 0
	code, ranges := resp.ErrorCode, []string{}
	for _, t := range resp.Topics {
		code = t.Partitions[0].ErrorCode
		for _, a := range t.Partitions[0].AcquiredRecords {
			ranges = append(ranges, fmt.Sprintf("%d-%d#%d", a.FirstOffset, a.LastOffset, a.DeliveryCount))
		}
	}
	return cmp.Or(strings.Join(ranges, " "), fmt.Sprint("E", code))
}

// next waits for records. Like a client, it retries while the leader is not ready.
func (s *shareSession) next(records int32) string {
	s.Helper()
	got := "E0"
	s.await(true, func() any {
		got = s.fetch(records, time.Second)
		return !slices.Contains([]string{"E0", "E5", "E6", "E78"}, got)
	})
	return got
}

// ack acknowledges one offset for each type, and returns the error code.
func (s *shareSession) ack(first int64, types ...kgo.AckStatus) int16 {
	s.Helper()
	b := kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{FirstOffset: first, LastOffset: first + int64(len(types)) - 1}
	for _, t := range types {
		b.AcknowledgeTypes = append(b.AcknowledgeTypes, int8(t))
	}
	p := kmsg.ShareAcknowledgeRequestTopicPartition{}
	p.AcknowledgementBatches = append(p.AcknowledgementBatches, b)
	resp := s.send(&kmsg.ShareAcknowledgeRequest{
		GroupID: &s.name, MemberID: &s.member, ShareSessionEpoch: s.epoch, IsRenewAck: types[0] == kgo.AckRenew,
		Topics: []kmsg.ShareAcknowledgeRequestTopic{{TopicID: s.id, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{p}}},
	}).(*kmsg.ShareAcknowledgeResponse)
	if resp.ErrorCode != 0 {
		return resp.ErrorCode
	}
	return resp.Topics[0].Partitions[0].ErrorCode
}
