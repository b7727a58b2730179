// Package taskfailures makes each kind of background task fail. It checks that the metric, the
// finding and the exit status of `kctl doctor` report the failure, and that they stop reporting it
// when the cause is gone.
//
// The brokers run in this process, so that individual disk operations can be made to fail. kctl is
// the real binary.
package taskfailures

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/testcluster"
)

func TestMain(m *testing.M) { os.Exit(proc.Main(m)) }

// testCluster is an in-process cluster at the addresses of a proc.Cluster, whose processes are
// never started.
type testCluster struct {
	*testing.T
	*proc.Cluster
	part  taskhealth.Kind
	nodes testcluster.Cluster
}

// start starts n brokers. In a setting, {data} stands for the broker's data directory, {addr} for
// its address, and {spare} for a free one.
func (s *testCluster) start(n int, extra ...string) {
	s.Cluster = proc.NewCluster(s.T, n)
	settings := append([]string{
		"offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
		"group.initial.rebalance.delay.ms=0", "log.retention.check.interval.ms=100", "log.cleaner.backoff.ms=100",
		"replica.high.watermark.checkpoint.interval.ms=200", "karst.disk.reserve=1MiB",
	}, extra...)
	s.nodes = testcluster.Start(s.T, n, testcluster.WithLogWriter(s.Output()), func(b *testcluster.Broker) {
		at := s.Broker(b.ID)
		b.Data, b.Addr, b.Settings = at.Data, at.Addr, []string{"karst.http.addr=" + at.HTTP}
		places := strings.NewReplacer("{data}", at.Data, "{addr}", at.Addr, "{spare}", at.Cluster)
		for _, set := range settings {
			b.Settings = append(b.Settings, places.Replace(set))
		}
	})
	s.Cleanup(s.stop)
}

func (s *testCluster) boot() { s.nodes.StartBrokers(s.nodes.Brokers...) }

func (s *testCluster) stop() {
	s.repairDisk()
	for _, b := range s.nodes.Brokers {
		if err := b.TryStop(); !errors.Is(err, errDisk) { // a log that could not be opened makes the shutdown fail
			s.must(err)
		}
	}
}

func (s *testCluster) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// errDisk is an error that does not take a log directory offline.
const errDisk = syscall.EMFILE

// breakDisk fails the last broker's operations of one kind on the paths that contain text.
func (s *testCluster) breakDisk(kind vfs.OpKind, text string) {
	s.breakDiskIf(func(op vfs.Op) bool { return op.Kind == kind && strings.Contains(op.Path, text) })
}

func (s *testCluster) breakDiskIf(fails func(vfs.Op) bool) {
	s.nodes.Brokers[len(s.Brokers)-1].FaultyFS.SetHook(func(op vfs.Op) *vfs.Fault {
		if fails(op) {
			return &vfs.Fault{Err: errDisk}
		}
		return nil
	})
}

func (s *testCluster) repairDisk() {
	for _, b := range s.nodes.Brokers {
		b.FaultyFS.SetHook(nil)
	}
}

func (s *testCluster) timeoutContext() context.Context {
	ctx, cancel := context.WithTimeout(s.Context(), 2*time.Minute)
	s.Cleanup(cancel)
	return ctx
}

func (s *testCluster) client(opts ...kgo.Opt) *kgo.Client {
	s.Helper()
	cl, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(s.BootstrapServers()...), kgo.MetadataMinAge(50 * time.Millisecond), kgo.ProducerLinger(0),
		kgo.FetchMaxWait(200 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }),
		kgo.RequestRetries(1000), kgo.RetryTimeout(2 * time.Minute), kgo.UnknownTopicRetries(-1),
	}, opts...)...)
	s.must(err)
	s.Cleanup(cl.Close)
	return cl
}

func (s *testCluster) createTopic(name string, configs ...string) {
	s.Helper()
	args := []string{"topic", "create", name, "-p", "1"}
	for _, c := range configs {
		args = append(args, "-c", c)
	}
	s.MustKctl(args...)
}

// produce writes each value in a batch of its own, with the same key.
func (s *testCluster) produce(topic string, values ...string) {
	s.Helper()
	cl := s.client()
	defer cl.Close()
	for _, v := range values {
		s.must(cl.ProduceSync(s.timeoutContext(), &kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte(v)}).FirstErr())
	}
}

// poll waits for a record with a value.
func (s *testCluster) poll(cl *kgo.Client, value string) *kgo.Record {
	s.Helper()
	for ctx := s.timeoutContext(); ctx.Err() == nil; {
		for _, r := range cl.PollFetches(ctx).Records() {
			if string(r.Value) == value {
				return r
			}
		}
	}
	s.Fatalf("no record %q", value)
	return nil
}

// metric returns the sum over all brokers, for the kind of task under test.
func (s *testCluster) metric(name string) (sum float64) {
	for _, b := range s.Brokers {
		sum += b.Metric(fmt.Sprintf("%s{part=%q}", name, s.part))
	}
	return sum
}

func (s *testCluster) findings() (found []proc.Finding, status int, ok bool) {
	found, status, ok = s.Findings("background-failing")
	return slices.DeleteFunc(found, func(f proc.Finding) bool {
		return !strings.HasSuffix(f.Subject, " "+string(s.part))
	}), status, ok
}

// awaitFailure waits until the task is reported as failing with a cause. If the failure stops
// clients, the cluster must be unhealthy.
func (s *testCluster) awaitFailure(cause string, clients clientImpact) {
	s.Helper()
	testkit.AwaitCostly(s.T, func() error {
		return testkit.ErrorUnless(s.metric("karst_background_failures") > 0, "the metric shows no failure")
	})
	if s.metric("karst_background_failing_seconds") <= 0 {
		s.Error("the failure has no age")
	}
	found, status, _ := s.findings()
	if status != 10 || len(found) == 0 || !strings.Contains(found[0].Evidence, cause) {
		s.Fatalf("want status 10 and the cause %q, got %d and %+v", cause, status, found)
	}
	if strings.Contains(found[0].Evidence, cause+": "+cause) {
		s.Errorf("the evidence repeats its subject: %s", found[0].Evidence)
	}
	out, _, status := s.Kctl("cluster", "health")
	if named := strings.Contains(out, string(s.part)); named != bool(clients) || clients == stopped && status != 10 {
		s.Errorf("cluster health has the status %d:\n%s", status, out)
	}
	if clients == stopped && found[0].Severity != "critical" {
		s.Errorf("%+v", found[0])
	}
}

// clientImpact indicates whether a failure stops clients.
type clientImpact bool

const stopped, working clientImpact = true, false

// awaitRecovery waits until nothing is reported as failing.
func (s *testCluster) awaitRecovery() {
	s.Helper()
	testkit.AwaitCostly(s.T, func() error {
		sum := s.metric("karst_background_failures") + s.metric("karst_background_failing_seconds")
		return testkit.ErrorUnless(sum == 0, "the metrics still show a failure")
	})
	testkit.AwaitCostly(s.T, func() error {
		found, status, ok := s.Findings("background-failing")
		return testkit.ErrorUnless(ok && status == 0 && len(found) == 0, "doctor exits with %d: %+v", status, found)
	})
}
