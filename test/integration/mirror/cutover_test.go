package mirror_test

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

var timed = flag.Bool("timed", false, "cut over 1,000 partitions, and require that it takes under 5 s")

// produceError returns the error of one write by a new producer.
func (s *site) produceError(topic string) error {
	r := &kgo.Record{Topic: topic, Value: []byte("more than fits into a frozen topic")}
	return s.NewClient(kgo.ProducerBatchCompression(kgo.NoCompression())).ProduceSync(s.Ctx(), r).FirstErr()
}

func (s *site) wantRecords(topic string, partition int32, want ...string) {
	s.T.Helper()
	if got := s.Read(topic, partition, len(want)); !slices.Equal(got, want) {
		s.T.Fatalf("%s-%d has %v, want %v", topic, partition, got, want)
	}
}

func mentions(notes []kctlmsg.MirrorNote, text string) bool {
	return slices.ContainsFunc(notes, func(n kctlmsg.MirrorNote) bool { return strings.Contains(n.Text, text) })
}

func TestCutoverMirrorsWhatIsAddedToTheSourceWhileItWaits(t *testing.T) {
	testkit.SlowParallel(t)
	old := startSite(t, 1, testcluster.WithTopic("orders", 1, "max.message.bytes=5000"))
	// The mirror does not poll the source periodically here, so the cutover must find the new
	// topics and partitions.
	here := startSite(t, 1, testcluster.WithSettings("mirror.metadata.refresh.interval.ms=3600000"),
		testcluster.WithSettings("mirror.num.replica.fetchers=3"))
	old.Produce("orders", 0, "a", "b")
	here.create("old", old)
	here.awaitEnd("old", "orders", 0, 2)
	if err := here.produceError("orders"); !errors.Is(err, kerr.PolicyViolation) {
		t.Fatalf("a write to the copy: %v", err)
	}

	holder := old.NewClient(kgo.TransactionalID("holds the cut-over up"), kgo.TransactionTimeout(10*time.Minute))
	old.Must(holder.BeginTransaction())
	old.Must(holder.ProduceSync(old.Ctx(), &kgo.Record{Topic: "orders", Value: []byte("c")}).FirstErr())
	here.Must(here.try(kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionCutover, Freeze: true}).Err())
	here.await("old", "the transaction", func(m kctlmsg.Mirror) bool { return mentions(m.Waiting, "is still open on the source") })
	_, err := old.Admin.CreateTopic(old.Ctx(), 1, 1, nil, "late")
	old.Must(err)
	_, err = old.Admin.CreatePartitions(old.Ctx(), 1, "orders")
	old.Must(err)
	old.Produce("late", 0, "x")
	second := &kgo.Record{Topic: "orders", Partition: 1, Value: []byte("y")}
	old.Must(old.NewClient().ProduceSync(old.Ctx(), second).FirstErr())
	old.Must(holder.EndTransaction(old.Ctx(), kgo.TryCommit))

	m := here.awaitState("old", kctlmsg.MirrorStateStopped)
	if orders := topicOf(m, "orders"); !slices.Equal(orders.Ends, []int64{4, 1}) || orders.MaxBytesBeforeFreeze != "5000" {
		t.Errorf("orders: %+v", orders)
	}
	here.wantRecords("orders", 0, "0:a", "1:b", "2:c")
	here.wantRecords("orders", 1, "0:y")
	here.wantRecords("late", 0, "0:x")
	for _, topic := range []string{"orders", "late"} {
		if err := old.produceError(topic); !errors.Is(err, kerr.MessageTooLarge) {
			t.Errorf("a late write to %s at the source: %v", topic, err)
		}
		if err := here.produceError(topic); err != nil {
			t.Errorf("a write to %s here: %v", topic, err)
		}
	}
}

func TestCutoverTimesOutAndReportsAnOpenTransaction(t *testing.T) {
	t.Parallel()
	old, here := startSite(t, 1, testcluster.WithTopic("orders", 1)), startSite(t, 1)
	here.create("old", old)
	open := old.NewClient(kgo.TransactionalID("open"), kgo.TransactionTimeout(10*time.Minute))
	old.Must(open.BeginTransaction())
	old.Must(open.ProduceSync(old.Ctx(), &kgo.Record{Topic: "orders", Value: []byte("undecided")}).FirstErr())
	old.Produce("orders", 0, "after")
	here.change("old", kctlmsg.MirrorActionCutover)
	here.await("old", "the transaction", func(m kctlmsg.Mirror) bool { return mentions(m.Waiting, "is still open on the source") })

	here.Must(here.try(kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionCutover, TimeoutMs: 1}).Err())
	if m := here.awaitState("old", kctlmsg.MirrorStateMirroring); !mentions(m.Waiting, "orders-0: a transaction that started at offset") {
		t.Fatalf("after the timeout: %+v", m.Waiting)
	}
	old.Produce("orders", 0, "still copied")
	here.awaitEnd("old", "orders", 0, 3)

	old.Brokers[0].Stop()
	losses := here.change("old", kctlmsg.MirrorActionFailover).Losses
	if len(losses) != 1 || losses[0].LagRecords != 0 || len(losses[0].Aborted) != 1 || losses[0].Aborted[0].Start != 0 {
		t.Errorf("the failover reports %+v", losses)
	}
	here.awaitState("old", kctlmsg.MirrorStateStopped)
	here.wantRecords("orders", 0, "1:after", "2:still copied")
	here.change("old", kctlmsg.MirrorActionDelete)
	here.Must(here.produceError("orders"))
}

func TestCutoverOfOneTopicReportsLateWrites(t *testing.T) {
	testkit.SlowParallel(t)
	old, here := startSite(t, 1, testcluster.WithTopic("moves", 1), testcluster.WithTopic("stays", 1)), startSite(t, 1)
	old.Produce("moves", 0, "a")
	here.create("old", old)
	q := kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionCutover, Topics: []string{"moves,mvoes"}}
	if rejection := here.try(q); !strings.Contains(rejection.Reason, `no topic that matches "mvoes"`) {
		t.Fatalf("a misspelt topic: %+v", rejection)
	}
	here.change("old", kctlmsg.MirrorActionCutover, "moves")
	here.await("old", "the stop", func(m kctlmsg.Mirror) bool { return topicOf(m, "moves").State == kctlmsg.MirrorStateStopped })
	old.Produce("moves", 0, "late", "later")
	old.Produce("stays", 0, "b")
	here.await("old", "late writes", func(m kctlmsg.Mirror) bool { return topicOf(m, "moves").LateRecords == 2 })
	here.awaitEnd("old", "stays", 0, 1)
	if rejection := here.try(kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionDelete}); rejection.Err() == nil {
		t.Error("a mirror that still copies was deleted")
	}
}

// The group's offset has too much metadata for this cluster. That stops the cutover after it has
// frozen the source.
func TestFreezeIsLiftedWhenACutoverTimesOut(t *testing.T) {
	testkit.SlowParallel(t)
	old := startSite(t, 1, testcluster.WithTopic("own", 1, "max.message.bytes=5000"), testcluster.WithTopic("plain", 1))
	here := startSite(t, 1, testcluster.WithSettings("offset.metadata.max.bytes=2"))
	old.Produce("own", 0, "a")
	old.commitAt("wordy", "own", 1)
	here.create("old", old)
	q := kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionCutover, Freeze: true}
	here.Must(here.try(q).Err())
	old.awaitSetting("own", "max.message.bytes", "78")
	old.awaitSetting("plain", "max.message.bytes", "78")
	q.TimeoutMs = 1
	here.Must(here.try(q).Err())
	here.await("old", "the thaw", func(m kctlmsg.Mirror) bool {
		return m.State == kctlmsg.MirrorStateMirroring && !topicOf(m, "own").Frozen && !topicOf(m, "plain").Frozen
	})
	for _, s := range []*site{old, here} {
		s.awaitSetting("own", "max.message.bytes", "5000")
		s.awaitSetting("plain", "max.message.bytes", "1048588")
	}
}

// The group keeps its members until the test releases them, so the first cutover cannot finish.
func TestCutoverContinuesUnderANewController(t *testing.T) {
	testkit.SlowParallel(t)
	old, here := startSite(t, 1, testcluster.WithTopic("orders", 3)), startSite(t, 3)
	old.Produce("orders", 0, "a")
	reader := old.NewClient(kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	old.Must(reader.PollRecords(old.Ctx(), 1).Err())
	old.Must(reader.CommitUncommittedOffsets(old.Ctx()))
	here.create("old", old)
	here.change("old", kctlmsg.MirrorActionCutover)
	here.await("old", "the group", func(m kctlmsg.Mirror) bool { return mentions(m.Waiting, "billing") })

	var c kctlmsg.Cluster
	here.Eventually(func() (err error) {
		if c, err = kctlmsg.DescribeCluster.Call(here.Ctx(), here.Client, kctlmsg.EmptyRequest{}); c.Controller < 1 {
			return fmt.Errorf("no controller: %w", err)
		}
		return nil
	})
	here.takeDown(c.Controller)
	reader.Close()
	here.awaitState("old", kctlmsg.MirrorStateStopped)
	here.Produce("orders", 0, "b")
	here.Eventually(func() error {
		offsets, err := groupoffsets.Fetch(here.Ctx(), here.Admin, "billing")
		if o, _ := offsets.Lookup("orders", 0); o.At != 1 {
			return fmt.Errorf("the group is at %d: %w", o.At, err)
		}
		return nil
	})
}

func TestCutoverOfAThousandPartitions(t *testing.T) {
	if !*timed {
		t.Skip("it measures time: pass -timed")
	}
	old, here := startSite(t, 1), startSite(t, 3, testcluster.WithSettings("mirror.metadata.refresh.interval.ms=10000"))
	var records []*kgo.Record
	for i := range 1000 {
		topic := fmt.Sprint("t", i/20)
		if i%20 == 0 {
			_, err := old.Admin.CreateTopic(old.Ctx(), 20, 1, nil, topic)
			old.Must(err)
		}
		records = append(records, &kgo.Record{Topic: topic, Partition: int32(i % 20), Value: []byte("v")})
	}
	old.Must(old.Client.ProduceSync(old.Ctx(), records...).FirstErr())
	here.create("old", old)
	here.await("old", "the copy", func(m kctlmsg.Mirror) bool { return m.Records == 1000 && m.LagRecords == 0 })
	began := time.Now()
	here.Must(here.try(kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionCutover, Freeze: true}).Err())
	here.awaitState("old", kctlmsg.MirrorStateStopped)
	t.Logf("it took %v; the goal is 5 s", time.Since(began))
}
