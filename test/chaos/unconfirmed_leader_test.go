//go:build ostest

package chaos

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/test/internal/network"
	"github.com/karstlog/karst/test/internal/proc"
)

func latestAt(t *testing.T, b *proc.Broker) func() kmsg.ListOffsetsResponseTopicPartition {
	t.Helper()
	response := send[*kmsg.ListOffsetsResponse](t, b, &kmsg.ListOffsetsRequest{
		Version: 1, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{
			{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}}},
		},
	})
	return func() kmsg.ListOffsetsResponseTopicPartition { return response().Topics[0].Partitions[0] }
}

// appendAt sends a record to one broker. The returned function waits for the error code.
func appendAt(t *testing.T, b *proc.Broker, acks int16) func() error {
	t.Helper()
	build := batch.NewBuilder(batch.BuilderOptions{})
	if err := build.Append(batch.Record{Timestamp: time.Now().UnixMilli()}); err != nil {
		t.Fatal(err)
	}
	records, err := build.Build()
	if err != nil {
		t.Fatal(err)
	}
	response := send[*kmsg.ProduceResponse](t, b, &kmsg.ProduceRequest{
		Version: 3, Acks: acks, TimeoutMillis: 30_000, Topics: []kmsg.ProduceRequestTopic{
			{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: records}}},
		},
	})
	return func() error { return kerr.ErrorForCode(response().Topics[0].Partitions[0].ErrorCode) }
}

// consumeWithKcat reads partition 0 with librdkafka, with b as its only bootstrap server. The
// returned function counts the records so far.
func consumeWithKcat(t *testing.T, b *proc.Broker) func() int {
	t.Helper()
	out, err := os.Create(filepath.Join(t.TempDir(), "offsets"))
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("kcat", "-C", "-u", "-q", "-E", "-b", b.Addr, "-t", topic, "-p", "0", "-o", "beginning", "-f", "%o\n")
	cmd.Stdout = out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // it was killed
		_ = out.Close()
	})
	return func() int {
		offsets, _ := os.ReadFile(out.Name()) // an error counts as no records
		return strings.Count(string(offsets), "\n")
	}
}

// commitAt commits an offset of a group and returns its coordinator.
func commitAt(t *testing.T, c *proc.Cluster, l *load, group string, offset int64) (coordinator int) {
	t.Helper()
	admin := kadm.NewClient(l.Client())
	defer admin.Close()
	c.Broker(1).Await("see a commit", func() bool {
		at := kadm.Offsets{topic: {0: {Topic: topic, At: offset, LeaderEpoch: -1}}}
		err := admin.CommitAllOffsets(t.Context(), group, at)
		found := admin.FindGroupCoordinators(t.Context(), group)[group]
		coordinator = int(found.NodeID)
		return err == nil && found.Err == nil
	})
	return coordinator
}

// The leader's last follower is elected, and forms a new ISR with the broker that was down.
func TestOSStaleLeaderOfSmallISRRedirectsClients(t *testing.T) {
	testkit.NeedsRoot(t)
	c := startNetworkedCluster(t, 3)
	l := newLoad(t, c.BootstrapServers(), 1)
	l.createTopic(3)
	id := leaderOf(t, l, 0)
	old, away := c.Broker(id), c.Broker(id%3+1)
	group := "g"
	for i := 0; commitAt(t, c, l, group, 1) != id; i++ {
		group = "g" + strconv.Itoa(i)
	}
	away.Stop()
	l.Seeds = []string{old.Addr}
	l.produceLarge(0, 3)
	read := consumeWithKcat(t, old)
	old.Await("serve librdkafka", func() bool { return read() == 3 })
	dropInbound(t, id)
	away.Start()
	l.Seeds = []string{away.Addr}
	l.produceLarge(3, 6)
	commitAt(t, c, l, group, 2)

	old.Await("be not ready", func() bool {
		status, why := old.Readyz()
		return status == http.StatusServiceUnavailable &&
			strings.Contains(why, "no follower or controller has confirmed that this broker is still the leader")
	})
	old.Await("refuse the latest offset", func() bool {
		return latestAt(t, old)().ErrorCode == kerr.NotLeaderForPartition.Code
	})
	old.Await("refuse the group's offsets", func() bool {
		got := send[*kmsg.OffsetFetchResponse](t, old, &kmsg.OffsetFetchRequest{Version: 2, Group: group})()
		return got.ErrorCode == kerr.NotCoordinator.Code
	})
	if err := appendAt(t, old, 1)(); !errors.Is(err, kerr.NotLeaderForPartition) {
		t.Errorf("acks=1: %v", err)
	}
	txnID := "x"
	begin := &kmsg.InitProducerIDRequest{TransactionalID: &txnID, TransactionTimeoutMillis: 60_000}
	if got := send[*kmsg.InitProducerIDResponse](t, old, begin)(); got.ErrorCode != kerr.NotCoordinator.Code {
		t.Errorf("InitProducerId: %v", kerr.ErrorForCode(got.ErrorCode))
	}
	for kind, key := range []string{group, txnID} {
		find := &kmsg.FindCoordinatorRequest{Version: 1, CoordinatorType: int8(kind), CoordinatorKey: key}
		if got := send[*kmsg.FindCoordinatorResponse](t, old, find)(); got.ErrorCode != kerr.CoordinatorNotAvailable.Code {
			t.Errorf("coordinator of %s: %d, %v", key, got.NodeID, kerr.ErrorForCode(got.ErrorCode))
		}
	}
	old.Await("lose librdkafka to the new leader", func() bool { return read() == 6 })
	if !strings.Contains(old.Log(), "followers_silent") {
		t.Errorf("no reason is logged:\n%s", old.Log())
	}
	network.Heal(t)
	old.Await("be ready again", func() bool { status, _ := old.Readyz(); return status == http.StatusOK })
}

// Without a quorum, no broker can be fenced, however busy the test machine is.
func TestOSPausedLeaderResumesServingWithoutQuorum(t *testing.T) {
	testkit.NeedsRoot(t)
	c := startNetworkedCluster(t, 5)
	l := newLoad(t, c.BootstrapServers(), 1)
	l.createTopic(2)
	l.produceLarge(0, 1)
	admin := kadm.NewClient(l.Client())
	topics, err := admin.ListTopics(t.Context(), topic)
	admin.Close()
	if err != nil {
		t.Fatal(err)
	}
	p := topics[topic].Partitions[0]
	leader := c.Broker(int(p.Leader))
	for i, b := range c.Brokers {
		if !slices.Contains(p.Replicas, int32(i+1)) {
			b.Kill()
		}
	}
	for range 2 {
		leader.Signal(syscall.SIGSTOP)
		time.Sleep(700 * time.Millisecond) // the length of the pause
		appended, latest := appendAt(t, leader, -1), latestAt(t, leader)
		leader.Signal(syscall.SIGCONT)
		if err, code := appended(), latest().ErrorCode; err != nil || code != 0 {
			t.Fatalf("append: %v; latest offset: %v", err, kerr.ErrorForCode(code))
		}
	}
	for _, id := range p.Replicas {
		b := c.Broker(int(id))
		b.Await("be without a quorum", func() bool { return b.Metric("karst_quorum_leader") == 0 })
	}
	if n := leader.Metric("karst_cluster_pauses_total"); n < 2 {
		t.Errorf("%v pauses were counted", n)
	}
	leader.Await("log the pause", func() bool { return strings.Contains(leader.Log(), "this process was paused") })
}
