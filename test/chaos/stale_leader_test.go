//go:build ostest

package chaos

import (
	"encoding/binary"
	"io"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/network"
	"github.com/karstlog/karst/test/internal/proc"
)

// send writes a request to one broker, in a version without tagged fields. The returned function
// waits for the response.
func send[R kmsg.Response](t *testing.T, b *proc.Broker, req kmsg.Request) func() R {
	t.Helper()
	conn, err := net.Dial("tcp", b.Addr)
	if err == nil {
		_, err = conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 1))
	}
	if err != nil {
		t.Fatal(err)
	}
	return func() R {
		t.Helper()
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		var head struct{ Size, Correlation int32 }
		if err := binary.Read(conn, binary.BigEndian, &head); err != nil {
			t.Fatal(err)
		}
		resp := req.ResponseKind()
		body, err := io.ReadAll(io.LimitReader(conn, int64(head.Size-4)))
		if err == nil {
			err = resp.ReadFrom(body)
		}
		if err != nil {
			t.Fatal(err)
		}
		return resp.(R)
	}
}

func fetchAt(t *testing.T, b *proc.Broker, offset int64) kmsg.FetchResponseTopicPartition {
	t.Helper()
	return send[*kmsg.FetchResponse](t, b, &kmsg.FetchRequest{Version: 4, ReplicaID: -1, MaxBytes: 1 << 20, Topics: []kmsg.FetchRequestTopic{
		{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{{FetchOffset: offset, PartitionMaxBytes: 1 << 20}}},
	}})().Topics[0].Partitions[0]
}

// dropInbound drops everything that the other brokers send to one.
func dropInbound(t *testing.T, id int) {
	t.Helper()
	network.CutOneWay(t, id%3+1, id)
	network.CutOneWay(t, (id+1)%3+1, id)
}

func TestOSStaleLeaderRewindsNoConsumer(t *testing.T) {
	testkit.NeedsRoot(t)
	c := startNetworkedCluster(t, 3)
	l := newLoad(t, c.BootstrapServers(), 1)
	l.createTopic(3)
	l.produceLarge(0, 3)
	id := leaderOf(t, l, 0)
	old := c.Broker(id)
	old.Await("answer out of range", func() bool { return fetchAt(t, old, 5).ErrorCode == kerr.OffsetOutOfRange.Code })
	dropInbound(t, id)
	expect := func(what string, got int16, want *kerr.Error) {
		t.Helper()
		if got != want.Code {
			t.Errorf("%s: %v, want %s", what, kerr.ErrorForCode(got), want.Message)
		}
	}
	expect("beyond the end, right after the cut", fetchAt(t, old, 5).ErrorCode, kerr.NotLeaderForPartition)
	l.produceLarge(3, 6)
	expect("beyond the end", fetchAt(t, old, 5).ErrorCode, kerr.NotLeaderForPartition)
	epoch := send[*kmsg.OffsetForLeaderEpochResponse](t, old, &kmsg.OffsetForLeaderEpochRequest{Version: 1, Topics: []kmsg.OffsetForLeaderEpochRequestTopic{
		{Topic: topic, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{LeaderEpoch: 99}}},
	}})()
	expect("end of a newer epoch", epoch.Topics[0].Partitions[0].ErrorCode, kerr.UnknownLeaderEpoch)
	old.Await("refuse a fetch at the end", func() bool { return fetchAt(t, old, 3).ErrorCode == kerr.NotLeaderForPartition.Code })
	latest := send[*kmsg.ListOffsetsResponse](t, old, &kmsg.ListOffsetsRequest{Version: 1, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}}},
	}})()
	expect("latest offset", latest.Topics[0].Partitions[0].ErrorCode, kerr.NotLeaderForPartition)
	if got := fetchAt(t, old, 0); got.ErrorCode != 0 || len(got.RecordBatches) == 0 {
		t.Errorf("committed records: %d bytes, %v", len(got.RecordBatches), kerr.ErrorForCode(got.ErrorCode))
	}
	if n := old.Metric("karst_partitions_unconfirmed"); n < 1 {
		t.Errorf("%v unconfirmed partitions", n)
	}
}

// The request waits in the socket of a paused coordinator. When the coordinator resumes, its
// inbound traffic from other brokers is dropped, so it cannot learn that it was replaced.
func TestOSPausedCoordinatorReturnsNoStaleOffset(t *testing.T) {
	testkit.NeedsRoot(t)
	c := startNetworkedCluster(t, 3)
	l := newLoad(t, c.BootstrapServers(), 1)
	l.createTopic(3)
	commit := func(offset int64) (coordinator int) {
		admin := kadm.NewClient(l.Client())
		defer admin.Close()
		c.Broker(1).Await("see a commit", func() bool {
			err := admin.CommitAllOffsets(t.Context(), "g", kadm.Offsets{topic: {0: {Topic: topic, At: offset, LeaderEpoch: -1}}})
			found := admin.FindGroupCoordinators(t.Context(), "g")["g"]
			coordinator = int(found.NodeID)
			return err == nil && found.Err == nil
		})
		return coordinator
	}
	id := commit(1)
	old := c.Broker(id)
	old.Signal(syscall.SIGSTOP)
	next := c.Broker(id%3 + 1)
	next.Await("name another coordinator", func() bool {
		found := send[*kmsg.FindCoordinatorResponse](t, next, &kmsg.FindCoordinatorRequest{CoordinatorKey: "g"})()
		return found.ErrorCode == 0 && int(found.NodeID) != id
	})
	l.Seeds = slices.Delete(l.Seeds, id-1, id)
	commit(2)
	response := send[*kmsg.OffsetFetchResponse](t, old, &kmsg.OffsetFetchRequest{Version: 2, Group: "g"})
	dropInbound(t, id)
	old.Signal(syscall.SIGCONT)
	if got := response(); got.ErrorCode != kerr.NotCoordinator.Code {
		t.Errorf("%v, offsets %+v", kerr.ErrorForCode(got.ErrorCode), got.Topics)
	}
}
