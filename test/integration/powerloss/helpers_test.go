// Package powerloss simulates the power loss of whole in-process brokers, to find state that is
// synced while something that it depends on is not.
//
// The partition logs are on an in-memory disk, and the metadata log, which is always synced, is on
// the real one. No log is flushed in the background. A test decides what survives: a topic with
// karst.durability=fsync keeps everything, and any other topic keeps only what the broker had a
// reason to sync.
package powerloss

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/testcluster"
)

const (
	synced   = "fsync"
	unsynced = "cache"
	// allCached makes cache the default, also of the internal topics.
	allCached = "karst.durability=" + unsynced
)

// testCluster is a cluster whose machines share one power supply.
type testCluster struct {
	*testing.T
	testcluster.Cluster
	reads int
	// mayLose is set once a topic is not synced. Until then, a power loss must not lose a committed
	// record.
	mayLose atomic.Bool
}

// onEachSize runs a test on one broker and on three.
func onEachSize(t *testing.T, test func(*testCluster), extra ...string) {
	t.Parallel()
	for _, n := range []int{1, 3} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			test(newCluster(t, n, extra...))
		})
	}
}

// newCluster starts n brokers. Internal topics are synced unless extra sets karst.durability.
func newCluster(t *testing.T, n int, extra ...string) *testCluster {
	s := &testCluster{T: t}
	s.mayLose.Store(slices.Contains(extra, allCached))
	return s.open(n, testcluster.WithSettings(extra...))
}

// newSource starts a broker that a mirror can reach.
func newSource(t *testing.T) *testCluster {
	return (&testCluster{T: t}).open(1, testcluster.WithLoopbackPort)
}

func (s *testCluster) open(n int, more testcluster.Option) *testCluster {
	s.Cluster = testcluster.Start(s.T, n, testcluster.WithLogWriter(brokerLog{s}), testcluster.WithSettings(
		"karst.flush.interval.ms=3600000", "group.initial.rebalance.delay.ms=0",
		"offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
	), more)
	s.Cleanup(s.cutAllPower)
	return s
}

func (s *testCluster) start() {
	s.Helper()
	s.StartBrokers(s.Brokers...)
	s.ReconnectClients()
	s.AwaitBrokers()
}

// brokerLog forwards the brokers' log lines to the test, and fails it if they report a data loss
// that no power loss explains.
type brokerLog struct{ *testCluster }

func (l brokerLog) Write(line []byte) (int, error) {
	if !l.mayLose.Load() && testkit.IsDataLossLogLine(string(line)) {
		l.Errorf("all topics are synced, but: %s", line)
	}
	return l.Output().Write(line)
}

// cutPower cuts the power of the given machines simultaneously.
func (s *testCluster) cutPower(brokers ...*testcluster.Broker) {
	s.Kill(brokers...)
	for _, b := range brokers {
		b.Disk.LoseUnsyncedData()
	}
}

func (s *testCluster) cutAllPower() { s.cutPower(s.Brokers...) }

// powerCycle cuts the power and starts the brokers again.
func (s *testCluster) powerCycle() {
	s.Helper()
	s.cutAllPower()
	s.start()
}

// admin returns a new client, which has cached no metadata.
func (s *testCluster) admin() *kadm.Client { return kadm.NewClient(s.NewClient()) }

// create makes a topic of one partition with a replica on each broker.
func (s *testCluster) create(topic, durability string, configs ...string) {
	s.Helper()
	s.CreateTopic(topic, 1, append(configs, s.durability(durability))...)
}

func (s *testCluster) setDurability(topic, durability string) {
	s.Helper()
	s.AlterConfigs(topic, s.durability(durability))
}

// durability returns the durability setting for a topic, and records whether a power loss may now
// lose records.
func (s *testCluster) durability(value string) string {
	if value == unsynced {
		s.mayLose.Store(true)
	}
	return "karst.durability=" + value
}

// produce writes one batch for each value.
func (s *testCluster) produce(topic string, values ...string) {
	s.Helper()
	cl := s.NewClient(kgo.DefaultProduceTopic(topic))
	for _, v := range values {
		s.Must(cl.ProduceSync(s.Ctx(), kgo.StringRecord(v)).FirstErr())
	}
}

// poll reads records up to the value last.
func (s *testCluster) poll(cl *kgo.Client, last string) (records []*kgo.Record) {
	s.Helper()
	for ctx := s.Ctx(); len(records) == 0 || string(records[len(records)-1].Value) != last; {
		records = append(records, cl.PollFetches(ctx).Records()...)
		if ctx.Err() != nil {
			s.Fatalf("%q did not arrive after %v", last, values(records))
		}
	}
	return records
}

// read returns the values of a topic. It writes a sentinel record to find the end, and omits
// sentinel records from the result.
func (s *testCluster) read(topic string, opts ...kgo.Opt) []string {
	s.Helper()
	s.reads++
	end := fmt.Sprint("end ", s.reads)
	s.produce(topic, end)
	all := values(s.poll(s.NewClient(append(opts, kgo.ConsumeTopics(topic))...), end))
	return slices.DeleteFunc(all, func(v string) bool { return strings.HasPrefix(v, "end ") })
}

func values(records []*kgo.Record) (out []string) {
	for _, r := range records {
		out = append(out, string(r.Value))
	}
	return out
}

func (s *testCluster) want(got any, want string) {
	s.Helper()
	if fmt.Sprint(got) != want {
		s.Fatalf("got %v, want %s", got, want)
	}
}
