package process

import (
	"bytes"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

// testCluster is a cluster of broker processes with test helpers, such as one of the two clusters
// of a mirror.
type testCluster struct {
	*proc.Cluster
	t      *testing.T
	binary string
	env    []string
}

// startMirrorClusters starts a source cluster and a destination cluster. o applies to all brokers
// and to kctl.
func startMirrorClusters(t *testing.T, sources, copies int, o proc.Options) (source, local testCluster) {
	t.Helper()
	o.Settings = append([]string{
		"mirror.metadata.refresh.interval.ms=2000", "offsets.topic.num.partitions=1",
		"group.initial.rebalance.delay.ms=0", "log.cleaner.backoff.ms=500",
	}, o.Settings...)
	if o.Binary == "" {
		o.Binary = proc.Binary(t)
	}
	site := func(n int) testCluster {
		c := proc.NewClusterOf(t, n, func(int) proc.Options { return o })
		c.SetBinary(o.Binary)
		for _, b := range c.Brokers {
			b.StartWithoutWaiting()
		}
		return testCluster{c, t, o.Binary, o.Env}
	}
	source, local = site(sources), site(copies)
	source.awaitAllUp()
	local.awaitAllUp()
	return source, local
}

// awaitAllUp starts the brokers that are down, and waits until all serve clients and all replicas
// are in sync.
func (s testCluster) awaitAllUp() {
	s.t.Helper()
	s.Start()
	for _, b := range s.Brokers {
		b.Await("serve clients", b.ReportedReady)
	}
	testkit.Eventually(s.t, "all brokers vote and all replicas are in sync", func() bool {
		c, ok := s.view()
		voters := slices.DeleteFunc(c.Brokers, func(b kctlmsg.Broker) bool {
			return b.State != "alive" || b.Raft != "voter" && b.Raft != "leader"
		})
		return ok && len(voters) == len(s.Brokers) && c.Partitions.Leaderless+c.Partitions.UnderReplicated == 0
	})
}

// view asks the controller about the cluster. It reports false if there is none at the moment.
func (s testCluster) view() (kctlmsg.Cluster, bool) {
	cl := s.client(kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "1"), kgo.RequestRetries(0))
	defer cl.Close()
	time.Sleep(20 * time.Millisecond) // spaces the polls
	for _, b := range cl.SeedBrokers() {
		c, err := kctlmsg.DescribeCluster.Call(e2ekit.Within(s.t), b, kctlmsg.EmptyRequest{})
		if err == nil && c.RespondingBroker == c.Controller {
			return c, true
		}
	}
	return kctlmsg.Cluster{}, false
}

func (s testCluster) address() string { return strings.Join(s.BootstrapServers(), ",") }

func (s testCluster) client(opts ...kgo.Opt) *kgo.Client {
	return e2ekit.Client(s.t, "", append([]kgo.Opt{
		kgo.SeedBrokers(s.BootstrapServers()...), kgo.RequestRetries(3000), kgo.UnknownTopicRetries(-1), kgo.ProducerLinger(0),
		kgo.FetchMaxWait(100 * time.Millisecond),
	}, opts...)...)
}

// topic makes a topic with a replica on each broker. settings are name=value.
func (s testCluster) topic(name string, partitions int, settings ...string) {
	s.t.Helper()
	args := []string{"topic", "create", name, "-p", strconv.Itoa(partitions), "-r", strconv.Itoa(len(s.Brokers))}
	for _, setting := range settings {
		args = append(args, "-c", setting)
	}
	s.MustKctl(args...)
}

// mirror runs `kctl mirror`, which must exit with a status, and returns all that it has printed.
func (s testCluster) mirror(status int, args ...string) string {
	s.t.Helper()
	out, printedText, got := s.Kctl(append([]string{"mirror"}, args...)...)
	if got != status {
		s.t.Fatalf("kctl mirror %s: status %d, want %d\n%s%s", strings.Join(args, " "), got, status, out, printedText)
	}
	return out + printedText
}

// awaitEqual waits until `verify` has compared all that the source holds now. It must never differ.
func (s testCluster) awaitEqual(name string) {
	s.t.Helper()
	e2ekit.RequireText(s.t, s.mirror(0, "verify", name, "--wait", "60s", "--timeout", "60s"), "identical in both clusters")
}

// mirrorJob is a `kctl mirror` in the background.
type mirrorJob struct {
	site        testCluster
	cmd         *exec.Cmd
	printedText bytes.Buffer
	wait        func() error
}

func (s testCluster) launch(args ...string) *mirrorJob {
	s.t.Helper()
	j := &mirrorJob{site: s, cmd: exec.Command(s.binary, append([]string{"mirror"}, args...)...)}
	j.cmd.Env = slices.Concat(j.cmd.Environ(), s.env, []string{"KCTL_BOOTSTRAP_SERVER=" + s.address(), "KCTL_TIMEOUT=60s"})
	j.cmd.Stdout, j.cmd.Stderr, j.wait = &j.printedText, &j.printedText, sync.OnceValue(j.cmd.Wait)
	if err := j.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(j.kill)
	return j
}

func (j *mirrorJob) kill() {
	_ = j.cmd.Process.Kill() // it may have ended
	_ = j.wait()             // with any status
}

// mustSucceed runs the command again, as a user would, if it times out during an election.
func (j *mirrorJob) mustSucceed(t *testing.T) string {
	t.Helper()
	const timedOut = 6
	for left := 3; j.wait() != nil; left-- {
		t.Logf("kctl %s: %v\n%s", strings.Join(j.cmd.Args[1:], " "), j.wait(), &j.printedText)
		if j.cmd.ProcessState.ExitCode() != timedOut || left == 0 {
			t.FailNow()
		}
		j = j.site.launch(j.cmd.Args[2:]...)
	}
	return j.printedText.String()
}

// write produces the values to partition 0.
func (s testCluster) write(topic string, values ...string) {
	s.t.Helper()
	cl := s.client(kgo.DefaultProduceTopic(topic))
	defer cl.Close()
	for _, v := range values {
		if err := cl.ProduceSync(e2ekit.Within(s.t), kgo.StringRecord(v)).FirstErr(); err != nil {
			s.t.Fatalf("produce %s to %s: %v", v, topic, err)
		}
	}
}

// committed returns the committed records of a partition, once no transaction is open in it.
func (s testCluster) committed(topic string, partition int32) (records []*kgo.Record) {
	s.t.Helper()
	cl := s.client(kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().AtStart()}}))
	defer cl.Close()
	var end int64
	testkit.Eventually(s.t, topic+" has an end", func() bool {
		ends, err := kadm.NewClient(cl).ListEndOffsets(e2ekit.Within(s.t), topic)
		e, ok := ends.Lookup(topic, partition)
		end = e.Offset
		return err == nil && ok && e.Err == nil
	})
	for ctx, next := e2ekit.Within(s.t), int64(0); next < end; {
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			next = r.Offset + 1
			if !r.Attrs.IsControl() {
				records = append(records, r)
			}
		})
		if ctx.Err() != nil {
			s.t.Fatalf("read %s-%d: stuck at %d of %d", topic, partition, next, end)
		}
	}
	return records
}

// requireValues checks the committed values of partition 0.
func (s testCluster) requireValues(topic, want string) {
	s.t.Helper()
	var got []string
	for _, r := range s.committed(topic, 0) {
		got = append(got, string(r.Value))
	}
	if strings.Join(got, " ") != want {
		s.t.Fatalf("%s has %q, want %q", topic, got, want)
	}
}

// requireSameRecords compares what a consumer gets from both sides.
func requireSameRecords(t *testing.T, got, want []*kgo.Record, withOffsets bool) {
	t.Helper()
	text := func(r *kgo.Record) string {
		s := fmt.Sprintf("%s-%d %q=%.40q %q %d", r.Topic, r.Partition, r.Key, r.Value, r.Headers, r.Timestamp.UnixMilli())
		if withOffsets {
			s += fmt.Sprint(" at ", r.Offset)
		}
		return s
	}
	for i := range min(len(got), len(want)) {
		if text(got[i]) != text(want[i]) || !bytes.Equal(got[i].Value, want[i].Value) {
			t.Fatalf("record %d is %s, want %s", i, text(got[i]), text(want[i]))
		}
	}
	if len(got) != len(want) {
		t.Fatalf("%d records, want %d", len(got), len(want))
	}
}

// commitAt commits an offset of partition 0 for the group that has the topic's name.
func (s testCluster) commitAt(topic string, offset int64) {
	s.t.Helper()
	admin := kadm.NewClient(s.client())
	defer admin.Close()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, -1)
	testkit.Eventually(s.t, "the offset is committed", func() bool {
		return admin.CommitAllOffsets(e2ekit.Within(s.t), topic, offsets) == nil
	})
}

// groupOffset is the reverse of commitAt; -1: there is none.
func (s testCluster) groupOffset(topic string) int64 {
	s.t.Helper()
	admin := kadm.NewClient(s.client())
	defer admin.Close()
	var fetched kadm.OffsetResponses
	testkit.Eventually(s.t, "the coordinator answers", func() bool {
		var err error
		fetched, err = groupoffsets.Fetch(e2ekit.Within(s.t), admin, topic)
		return err == nil && fetched.Error() == nil
	})
	if o, ok := fetched.Lookup(topic, 0); ok {
		return o.At
	}
	return -1
}

// transactor returns an application that writes transactions to the cluster.
func (s testCluster) transactor(partitions int32, padding int, topics ...string) *workload.TxnProducer {
	l := e2ekit.NewLoad(s.t, s.BootstrapServers(), padding, kgo.RequestRetries(3000), kgo.UnknownTopicRetries(-1),
		kgo.TransactionTimeout(time.Minute))
	return &workload.TxnProducer{Load: l, Topics: topics, Partitions: partitions}
}

// checkTransactions compares this cluster's topic with the outcomes that an application received
// from either cluster. A rollback assigns new offsets to records, so offsets are not compared after
// one.
func (s testCluster) checkTransactions(load *workload.TxnProducer, topic string, withOffsets bool) {
	s.t.Helper()
	h := load.History()
	h.Writes = slices.DeleteFunc(h.Writes, func(w check.Write) bool { return w.Partition.Topic != topic })
	if !withOffsets {
		for i := range h.Writes {
			h.Writes[i].Offset = -1
		}
	}
	h.Final = workload.New(s.t, s.BootstrapServers(), load.Options...).ReadTopics(topic)
	workload.CheckHistory(s.t, h)
}
