package e2ekit

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/proc"
)

// ClusterDriver runs clients and kctl against a cluster of broker processes. Its methods end the
// test if they fail.
type ClusterDriver struct {
	*proc.Cluster
	T *testing.T

	// StartMirrorClusters sets these, for a test that starts kctl itself.
	Binary string
	Env    []string
}

// AwaitAllUp starts the brokers that are down, and waits until all serve clients and all replicas
// are in sync.
func (s ClusterDriver) AwaitAllUp() {
	s.T.Helper()
	s.Start()
	for _, b := range s.Brokers {
		b.Await("serve clients", b.ReportedReady)
	}
	testkit.Eventually(s.T, "all brokers vote and all replicas are in sync", func() bool {
		c, ok := s.Describe()
		voters := slices.DeleteFunc(c.Brokers, func(b kctlmsg.Broker) bool {
			return b.State != "alive" || b.Raft != "voter" && b.Raft != "leader"
		})
		return ok && len(voters) == len(s.Brokers) && c.Partitions.Leaderless+c.Partitions.UnderReplicated == 0
	})
}

// Describe asks the controller about the cluster. It reports false if there is none at the moment.
func (s ClusterDriver) Describe() (kctlmsg.Cluster, bool) {
	cl := s.Client(kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "1"), kgo.RequestRetries(0))
	defer cl.Close()
	time.Sleep(20 * time.Millisecond) // spaces the polls
	for _, b := range cl.SeedBrokers() {
		c, err := kctlmsg.DescribeCluster.Call(Within(s.T), b, kctlmsg.EmptyRequest{})
		if err == nil && c.RespondingBroker == c.Controller {
			return c, true
		}
	}
	return kctlmsg.Cluster{}, false
}

// BootstrapList returns the addresses of all brokers, separated by commas.
func (s ClusterDriver) BootstrapList() string { return strings.Join(s.BootstrapServers(), ",") }

// Client returns a client of all brokers that retries through elections and restarts.
func (s ClusterDriver) Client(opts ...kgo.Opt) *kgo.Client {
	return Client(s.T, "", append([]kgo.Opt{
		kgo.SeedBrokers(s.BootstrapServers()...), kgo.RequestRetries(3000), kgo.UnknownTopicRetries(-1), kgo.ProducerLinger(0),
		kgo.FetchMaxWait(100 * time.Millisecond),
	}, opts...)...)
}

// CreateTopic makes a topic with a replica on each broker. settings are name=value.
func (s ClusterDriver) CreateTopic(name string, partitions int, settings ...string) {
	s.T.Helper()
	args := []string{"topic", "create", name, "-p", strconv.Itoa(partitions), "-r", strconv.Itoa(len(s.Brokers))}
	for _, setting := range settings {
		args = append(args, "-c", setting)
	}
	s.MustKctl(args...)
}

// CreateOnBrokers makes a topic with one partition on some brokers, and writes a and b to it.
func (s ClusterDriver) CreateOnBrokers(topic, brokers string, settings ...string) {
	s.T.Helper()
	args := []string{"topic", "create", topic, "--assignments", "0:" + brokers}
	for _, setting := range settings {
		args = append(args, "-c", setting)
	}
	s.MustKctl(args...)
	s.Write(topic, "a", "b")
}

// Write produces the values to partition 0.
func (s ClusterDriver) Write(topic string, values ...string) {
	s.T.Helper()
	cl := s.Client(kgo.DefaultProduceTopic(topic))
	defer cl.Close()
	for _, v := range values {
		if err := cl.ProduceSync(Within(s.T), kgo.StringRecord(v)).FirstErr(); err != nil {
			s.T.Fatalf("produce %s to %s: %v", v, topic, err)
		}
	}
}

// CommitOne commits a value with a new producer of the transactional id "t".
func (s ClusterDriver) CommitOne(topic, value string) {
	s.T.Helper()
	cl := s.Client(kgo.TransactionalID("t"), kgo.DefaultProduceTopic(topic))
	defer cl.Close()
	NoError(s.T, cl.BeginTransaction(), cl.ProduceSync(Within(s.T), kgo.StringRecord(value)).FirstErr(),
		cl.EndTransaction(Within(s.T), kgo.TryCommit))
}

// CommittedRecords returns the committed records of a partition, once no transaction is open in it.
func (s ClusterDriver) CommittedRecords(topic string, partition int32) (records []*kgo.Record) {
	s.T.Helper()
	cl := s.Client(kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}))
	defer cl.Close()
	var end int64
	testkit.Eventually(s.T, topic+" has an end", func() bool {
		ends, err := kadm.NewClient(cl).ListEndOffsets(Within(s.T), topic)
		e, ok := ends.Lookup(topic, partition)
		end = e.Offset
		return err == nil && ok && e.Err == nil
	})
	for ctx, next := Within(s.T), int64(0); next < end; {
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			next = r.Offset + 1
			if !r.Attrs.IsControl() {
				records = append(records, r)
			}
		})
		if ctx.Err() != nil {
			s.T.Fatalf("read %s-%d: stuck at %d of %d", topic, partition, next, end)
		}
	}
	return records
}

// RequireValues checks the committed values of partition 0.
func (s ClusterDriver) RequireValues(topic, want string) {
	s.T.Helper()
	var got []string
	for _, r := range s.CommittedRecords(topic, 0) {
		got = append(got, string(r.Value))
	}
	if strings.Join(got, " ") != want {
		s.T.Fatalf("%s has %q, want %q", topic, got, want)
	}
}

// CommitOffset commits an offset of partition 0 for the group that has the topic's name.
func (s ClusterDriver) CommitOffset(topic string, offset int64) {
	s.T.Helper()
	admin := kadm.NewClient(s.Client())
	defer admin.Close()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	testkit.Eventually(s.T, "the offset is committed", func() bool {
		return admin.CommitAllOffsets(Within(s.T), topic, offsets) == nil
	})
}

// CommittedOffset returns the offset of partition 0 for the group that has the topic's name, or -1
// if there is none.
func (s ClusterDriver) CommittedOffset(topic string) int64 {
	s.T.Helper()
	admin := kadm.NewClient(s.Client())
	defer admin.Close()
	var fetched kadm.OffsetResponses
	testkit.Eventually(s.T, "the coordinator answers", func() bool {
		var err error
		fetched, err = groupoffsets.Fetch(Within(s.T), admin, topic)
		return err == nil && fetched.Error() == nil
	})
	if o, ok := fetched.Lookup(topic, 0); ok {
		return o.At
	}
	return -1
}

// RequireOutput runs a command of kctl, which must exit with a status and print the texts.
func (s ClusterDriver) RequireOutput(command string, status int, texts ...string) {
	s.T.Helper()
	out, printedText, got := s.Kctl(strings.Fields(command)...)
	if got != status {
		s.T.Fatalf("kctl %s: status %d, want %d\n%s%s", command, got, status, out, printedText)
	}
	RequireText(s.T, strings.Join(strings.Fields(out+printedText), " "), texts...)
}
