package mirror_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// freshMetadata requests a topic's metadata from a broker, bypassing the client's cache. The
// topic's first partition has a leader.
func (s *site) freshMetadata(topic string) (t kmsg.MetadataResponseTopic) {
	s.T.Helper()
	ctx := s.Ctx()
	s.Eventually(func() error {
		req := kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
		resp, err := req.RequestWith(ctx, s.Client)
		if err != nil {
			return err
		}
		if t = resp.Topics[0]; len(t.Partitions) == 0 || t.Partitions[0].Leader < 0 {
			return fmt.Errorf("%s has no leader", topic)
		}
		return nil
	})
	return t
}

// producerIDFrom takes a new producer id from one broker.
func (s *site) producerIDFrom(broker int) (id int64) {
	s.T.Helper()
	ctx := s.Ctx()
	s.Eventually(func() error {
		resp, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, s.Client.Broker(broker))
		if err != nil {
			return err
		}
		id = resp.ProducerID
		return kerr.ErrorForCode(resp.ErrorCode)
	})
	return id
}

// produceFirstAs writes the first batch of an idempotent producer, and retries as such a producer
// would.
func (s *site) produceFirstAs(id int64, topic, value string) {
	s.T.Helper()
	w := batch.NewBuilder(batch.BuilderOptions{HasProducer: true, ProducerID: id})
	s.Must(w.Append(batch.Record{Timestamp: time.Now().UnixMilli(), Value: []byte(value)}))
	b, err := w.Build()
	s.Must(err)
	ctx := s.Ctx()
	s.Eventually(func() error {
		t := s.freshMetadata(topic)
		req := kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 10_000, Topics: []kmsg.ProduceRequestTopic{{
			Topic: topic, TopicID: t.TopicID, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: b}},
		}}}
		resp, err := req.RequestWith(ctx, s.Client.Broker(int(t.Partitions[0].Leader)))
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	})
}

// recordsFrom reads n records of a topic's first partition. It fails the test if the broker rejects
// the position.
func (s *site) recordsFrom(topic string, from kgo.Offset, n int) (got []*kgo.Record) {
	s.T.Helper()
	c := s.NewClient(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: from}}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()))
	defer c.Close()
	for ctx := s.Ctx(); len(got) < n; {
		fetches := c.PollRecords(ctx, n-len(got))
		s.Must(fetches.Err())
		got = append(got, fetches.Records()...)
	}
	return got
}

func TestLocalProducersWithTheSourcesProducerIDsLoseNothing(t *testing.T) {
	testkit.SlowParallel(t)
	old := startSite(t, 1, testcluster.WithTopic("orders", 1), testcluster.WithTopic("other", 1))
	here := startSite(t, 3)
	var ids []int64
	var want []string
	for i := range 4 {
		ids, want = append(ids, here.producerIDFrom(1+i%3)), append(want, fmt.Sprint(i, ":copied"))
		old.produceFirstAs(ids[i], "orders", "copied")
	}
	old.produceFirstAs(1<<30, "other", "copied")
	here.create("old", old)
	here.awaitEnd("old", "orders", 0, 4)
	here.awaitEnd("old", "other", 0, 1)
	here.change("old", kctlmsg.MirrorActionFailover)
	here.awaitState("old", kctlmsg.MirrorStateStopped)

	write := func(id int64, value string) {
		here.produceFirstAs(id, "orders", value)
		want = append(want, fmt.Sprint(len(want), ":", value))
	}
	write(ids[0], "old producer")
	write(ids[1], "old producer")
	for broker := 1; broker <= 3; broker++ { // each had a block of ids from before the mirror
		here.Eventually(func() error {
			if id := here.producerIDFrom(broker); id < 1<<40 {
				return fmt.Errorf("broker %d gives out producer id %d", broker, id)
			}
			return nil
		})
		write(here.producerIDFrom(broker), "new producer")
	}
	here.produceFirstAs(ids[0], "other", "no marker")
	if got := here.Read("other", 0, 2); !slices.Equal(got, []string{"0:copied", "1:no marker"}) {
		t.Errorf("a log without such ids has %v", got)
	}

	here.Eventually(func() error {
		if isr := here.freshMetadata("orders").Partitions[0].ISR; len(isr) < 3 {
			return fmt.Errorf("only %v are in sync", isr)
		}
		return nil
	})
	here.takeDown(here.freshMetadata("orders").Partitions[0].Leader)
	write(ids[2], "under a new leader")
	write(ids[3], "under a new leader")
	if got := here.Read("orders", 0, len(want)); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Three clusters form a chain of mirrors. A failover in the middle cluster raises its leader epoch
// far above that of the last cluster, which is mirroring it at the time.
func TestMirrorOfAMirrorFollowsItsEpochs(t *testing.T) {
	t.Parallel()
	first, middle, last := startSite(t, 1, testcluster.WithTopic("orders", 1)), startSite(t, 1), startSite(t, 1)
	first.Produce("orders", 0, "first")
	middle.create("first", first)
	middle.awaitEnd("first", "orders", 0, 1)
	last.create("middle", middle)
	first.Produce("orders", 0, "through both")
	last.awaitEnd("middle", "orders", 0, 2)

	middle.change("first", kctlmsg.MirrorActionFailover)
	middle.awaitState("first", kctlmsg.MirrorStateStopped)
	middle.Produce("orders", 0, "middle")
	last.awaitEnd("middle", "orders", 0, 3)
	source, own := middle.freshMetadata("orders").Partitions[0], last.freshMetadata("orders").Partitions[0]
	if source.LeaderEpoch < 10_000 || own.LeaderEpoch <= source.LeaderEpoch {
		t.Errorf("the copy is at epoch %d, and its source at %d", own.LeaderEpoch, source.LeaderEpoch)
	}

	last.change("middle", kctlmsg.MirrorActionFailover)
	last.awaitState("middle", kctlmsg.MirrorStateStopped)
	last.Produce("orders", 0, "last")
	start := kgo.NewOffset().At(0)
	copied := last.recordsFrom("orders", start, 4)
	if epoch := copied[3].LeaderEpoch; epoch < source.LeaderEpoch+10_000 {
		t.Errorf("a local record has epoch %d, and the source is at %d", epoch, source.LeaderEpoch)
	}
	for i, r := range middle.recordsFrom("orders", start, 3) { // a consumer that switches clusters after each record
		if copied[i].LeaderEpoch != r.LeaderEpoch || copied[i].Offset != r.Offset {
			t.Errorf("offset %d has epoch %d, and %d at the source", r.Offset, copied[i].LeaderEpoch, r.LeaderEpoch)
		}
		next := last.recordsFrom("orders", kgo.NewOffset().At(r.Offset+1).WithEpoch(r.LeaderEpoch), 1)[0]
		if next.Offset != copied[i+1].Offset {
			t.Errorf("a consumer goes on at %d after offset %d", next.Offset, r.Offset)
		}
	}
}

func TestMirroredTransactionStaysOpenUntilTheFailover(t *testing.T) {
	t.Parallel()
	old, here := startSite(t, 1, testcluster.WithTopic("orders", 1)), startSite(t, 1)
	open := old.NewClient(kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
	old.Must(open.BeginTransaction())
	old.Must(open.ProduceSync(old.Ctx(), &kgo.Record{Topic: "orders", Value: []byte("undecided")}).FirstErr())
	id, epoch, err := open.ProducerID(old.Ctx())
	old.Must(err)
	old.Produce("orders", 0, "after")
	here.create("old", old)
	here.awaitEnd("old", "orders", 0, 2)

	logs, err := kctlmsg.DescribeLogs.Call(here.Ctx(), here.Client, kctlmsg.EmptyRequest{})
	if err != nil || len(logs.Hanging) > 0 {
		t.Errorf("hanging transactions: %+v, %v", logs.Hanging, err)
	}
	var below kadm.Offsets
	below.AddOffset("orders", 0, 1, -1)
	deleted, err := here.Admin.DeleteRecords(here.Ctx(), below)
	here.Must(err)
	grown, err := here.Admin.ValidateCreatePartitions(here.Ctx(), 1, "orders")
	here.Must(err)
	for _, err := range []error{deleted.Error(), grown.Error()} {
		if !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("DeleteRecords or CreatePartitions: %v", err)
		}
	}
	marker := kmsg.WriteTxnMarkersRequest{Markers: []kmsg.WriteTxnMarkersRequestMarker{{
		ProducerID: id, ProducerEpoch: epoch, Committed: true,
		Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: "orders", Partitions: []int32{0}}},
	}}}
	written, err := marker.RequestWith(here.Ctx(), here.Client)
	here.Must(err)
	if code := written.Markers[0].Topics[0].Partitions[0].ErrorCode; code != kerr.PolicyViolation.Code {
		t.Errorf("an admin's marker: %v", kerr.ErrorForCode(code))
	}
	old.Produce("orders", 0, "at the offset that the marker did not take")
	here.awaitEnd("old", "orders", 0, 3)

	here.change("old", kctlmsg.MirrorActionFailover)
	here.awaitState("old", kctlmsg.MirrorStateStopped)
	here.Produce("orders", 0, "local")
	want := []string{"1:after", "2:at the offset that the marker did not take", "5:local"} // after two markers
	if got := here.Read("orders", 0, 3); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
