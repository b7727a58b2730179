package taskfailures

import (
	"context"
	"flag"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/txn"
)

var waitForIdle = flag.Bool("idle", false, "run the test that waits for minutes, until producers are idle")

// jobID returns a long transactional id, so that 2,000 ids fill their share of 128 MiB.
func jobID(i int) string { return fmt.Sprint("job-", i, "-", strings.Repeat("x", 3900)) }

func (s *testCluster) initIDs(from, to int) {
	cl := s.client()
	defer cl.Close()
	for i := from; i < to; i++ {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID, req.TransactionTimeoutMillis = new(jobID(i)), 60_000
		resp, err := req.RequestWith(s.Context(), cl)
		s.must(err)
		s.must(kerr.ErrorForCode(resp.ErrorCode))
	}
}

func commitOne(ctx context.Context, cl *kgo.Client, records ...*kgo.Record) error {
	if err := cl.BeginTransaction(); err != nil {
		return err
	}
	if err := cl.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	return cl.EndTransaction(ctx, kgo.TryCommit)
}

func TestIdleTransactionalIDsAreEvicted(t *testing.T) {
	testkit.SlowParallel(t)
	s := &testCluster{T: t, Cluster: proc.NewCluster(t, 1, "karst.memory.limit=128MiB"), part: taskhealth.KindTxnIDEviction}
	s.Start()
	s.createTopic("t")
	quiet := s.client(kgo.TransactionalID("quiet"))
	_, _, err := quiet.ProducerID(s.timeoutContext())
	s.must(err)
	s.initIDs(0, 2400)
	testkit.AwaitCostly(t, func() error {
		ids := s.Broker(1).Metric("karst_txn_ids")
		return testkit.ErrorUnless(ids > 1700 && ids < 2100, "%v ids", ids)
	})
	if f := s.AwaitFinding("dropped-early"); !strings.Contains(f.Evidence, ": job-*: ") {
		t.Errorf("the prefix is not named: %+v", f)
	}
	s.AwaitHealth()
	s.must(commitOne(s.timeoutContext(), quiet, &kgo.Record{Topic: "t"}))
}

func TestNewReplicaGetsNoProducersThatItsLeaderEvicted(t *testing.T) {
	testkit.SlowParallel(t)
	s := &testCluster{T: t, Cluster: proc.NewCluster(t, 3, "log.retention.check.interval.ms=200")}
	s.Start()
	s.MustKctl("topic", "create", "t", "-p", "1", "-r", "1")
	awaitProducers := func(want float64) {
		testkit.AwaitCostly(t, func() error {
			sum := 0.0
			for _, b := range s.Brokers {
				sum += b.Metric("karst_txn_producers")
			}
			return testkit.ErrorUnless(sum == want, "the brokers have %v producers, want %v", sum, want)
		})
	}
	for range 120 {
		s.produce("t", "old")
	}
	awaitProducers(120)
	s.MustKctl("config", "set", "broker", "default", "producer.id.expiration.ms=1")
	awaitProducers(0)
	s.MustKctl("config", "unset", "broker", "default", "producer.id.expiration.ms")
	s.produce("t", "live")
	s.MustKctl("partition", "reassign", "t", "-r", "3", "--yes", "--wait")
	awaitProducers(3)
}

// A noisy neighbour uses a new transactional id for each transaction, and writes to the partitions
// of an application that copies numbers exactly once. The coordinator is killed while ids and
// producers are being evicted.
func TestExactlyOnceDuringEviction(t *testing.T) {
	if !*waitForIdle {
		t.Skip("slow: `make txn-eviction` runs it")
	}
	const partitions = 100
	s := &testCluster{T: t, Cluster: proc.NewCluster(t, 3, "karst.memory.limit=128MiB", "log.retention.check.interval.ms=5000")}
	s.Start()
	s.createTopic("in")
	s.MustKctl("topic", "create", "out", "-p", fmt.Sprint(partitions))
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stopAll := context.WithCancel(t.Context())
	defer stopAll()
	writing, stopWriting := context.WithCancel(ctx)
	defer stopWriting()
	running.Go(func() { s.copyNumbers(ctx) })
	running.Go(func() { s.churnTransactionalIDs(writing, partitions) })
	written, numbers := make(chan int, 1), s.client()
	running.Go(func() {
		n := 0
		for ; timeutil.Sleep(writing.Done(), 200*time.Millisecond); n++ {
			if err := numbers.ProduceSync(ctx, &kgo.Record{Topic: "in", Value: fmt.Append(nil, n)}).FirstErr(); err != nil {
				t.Error(err)
			}
		}
		written <- n
	})
	awaitDrops := func() *proc.Broker {
		id, _ := proc.DescribeQuorum(t, func(r kmsg.Request) (kmsg.Response, error) { return numbers.Request(ctx, r) })
		for _, name := range []string{"karst_txn_dropped_ids_total", "karst_txn_dropped_producers_total"} {
			before, until := s.Broker(id).Metric(name), time.Now().Add(3*txn.MinIdleBeforeEviction)
			for s.Broker(id).Metric(name) == before && timeutil.Sleep(ctx.Done(), time.Second) {
				if time.Now().After(until) || t.Failed() {
					t.Fatalf("%s stays at %v", name, before)
				}
			}
		}
		return s.Broker(id)
	}
	s.initIDs(-1800, 0)
	first := awaitDrops()
	first.Kill()
	testkit.AwaitCostly(t, func() error { return commitOne(ctx, s.client(kgo.TransactionalID("probe"))) })
	awaitDrops()
	first.Start()
	s.AwaitHealth()
	stopWriting()
	s.expectEachNumberOnce(<-written)

	found, _, _ := s.Findings("dropped-early")
	for _, f := range found {
		if strings.HasSuffix(f.Subject, " producers") {
			s.RunFixCommands(f)
		}
	}
	s.part = taskhealth.KindProducerEviction
	for until := time.Now().Add(3 * txn.MinIdleBeforeEviction); s.metric("karst_background_failures") > 0; time.Sleep(time.Second) {
		if time.Now().After(until) {
			t.Fatalf("the advice does not end the finding: %+v", found)
		}
	}
}

func (s *testCluster) churnTransactionalIDs(ctx context.Context, partitions int32) {
	for i := 0; timeutil.Sleep(ctx.Done(), 200*time.Millisecond); i++ {
		var records []*kgo.Record
		for p := range partitions {
			records = append(records, &kgo.Record{Topic: "out", Partition: p})
		}
		cl := s.client(kgo.TransactionalID(jobID(i)), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		if err := commitOne(ctx, cl, records...); err != nil && ctx.Err() == nil {
			s.Errorf("the neighbour's transaction %d: %v", i, err)
		}
		cl.Close()
	}
}

// copyNumbers is the exactly-once application. Its transactional id has the same prefix as the
// neighbour's.
func (s *testCluster) copyNumbers(ctx context.Context) {
	app, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(s.BootstrapServers()...), kgo.TransactionalID("job-live"),
		kgo.ConsumerGroup("app"), kgo.ConsumeTopics("in"))
	if err != nil {
		s.Error(err)
		return
	}
	defer app.Close()
	for err == nil && ctx.Err() == nil {
		var copies []*kgo.Record
		for _, r := range app.PollFetches(ctx).Records() {
			copies = append(copies, &kgo.Record{Topic: "out", Key: r.Value, Value: r.Value})
		}
		if err = app.Begin(); err == nil {
			_, err = app.End(ctx, app.ProduceSync(ctx, copies...).FirstErr() == nil)
		}
	}
	if ctx.Err() == nil {
		s.Errorf("the application has failed: %v", err)
	}
}

func (s *testCluster) expectEachNumberOnce(count int) {
	s.MustKctl("group", "wait", "app")
	testkit.AwaitCostly(s.T, func() error {
		seen := map[int]int{}
		out := s.MustKctl("consume", "out", "-s", "start", "--exit", "--isolation", "read_committed")
		for word := range strings.FieldsSeq(out) {
			if n, err := strconv.Atoi(word); err == nil {
				seen[n]++
			}
		}
		for n := range count {
			if seen[n] != 1 {
				return fmt.Errorf("number %d of %d was copied %d times", n, count, seen[n])
			}
		}
		return nil
	})
	s.Logf("%d numbers were copied once", count)
}
