package broker

import (
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/testkit"
)

// fakeLease is a lease whose broker is in contact with a controller unless isolated is set. The
// controller renews the lease only if confirms is set.
type fakeLease struct {
	mu                 sync.Mutex
	resumed, confirmed time.Time
	confirms, isolated bool
}

func (l *fakeLease) with(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func (l *fakeLease) LastControllerContact() (t time.Time) {
	l.with(func() {
		if !l.isolated {
			t = time.Now()
		}
	})
	return t
}

func (l *fakeLease) Resumed() (t time.Time) {
	l.with(func() { t = l.resumed })
	return t
}

func (l *fakeLease) Confirmed() (t time.Time) {
	l.with(func() { t = l.confirmed })
	return t
}

func (l *fakeLease) Renew(time.Time) {
	l.with(func() {
		if l.confirms {
			l.resumed, l.confirmed = time.Time{}, time.Now()
		}
	})
}

// clusterWithPausedLeader returns a cluster in which the leader of topic t has just resumed from a
// process pause, and no follower can reach it.
func clusterWithPausedLeader(t *testing.T) *testCluster {
	t.Helper()
	lease := &fakeLease{}
	c := newTestCluster(t, 2, clusterOptions{maxLag: time.Hour, lease: lease})
	c.topic("t", nil, 1, 2)
	c.topic(coordinator.OffsetsTopic, nil, 1, 2)
	c.mustCommit(1, "t", 1)
	c.isolate(1, true)
	// The resume time is later than any fetch that is still in flight.
	lease.with(func() { lease.resumed = time.Now().Add(100 * time.Millisecond) })
	return c
}

func (c *testCluster) untilWaiting(requests float64) {
	c.t.Helper()
	c.until("the requests wait", func() bool { return c.counter(1, "karst_replica_confirmation_waits_total") >= requests })
}

func produced(resp kmsg.Response) kmsg.ProduceResponseTopicPartition {
	return resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
}

// The controller never responds, as if the quorum were lost.
func TestRequestsWaitInOrderForAPausedLeader(t *testing.T) {
	c := clusterWithPausedLeader(t)
	producer, consumer, member := c.nodes[1].serveClients(), c.nodes[1].serveClients(), c.nodes[1].serveClients()
	var appends []kmsg.Request
	for n := range 3 {
		appends = append(appends, produceReq(9, 1, part{"t", 0, plainBatch(t, n+1)}))
		producer.send(appends[n])
	}
	fetch := fetchReq(11, 0, 0, from{topic: "t", offset: 1})
	consumer.send(fetch)
	c.untilWaiting(2)
	c.isolate(1, false)
	c.until("the coordinator has loaded", func() bool { return member.offsetFetchCode() == codeNone })
	for i, want := range []int64{1, 2, 4} {
		if got := produced(producer.receive(appends[i])); got.ErrorCode != codeNone || got.BaseOffset != want {
			t.Errorf("append %d: code %d, offset %d", i, got.ErrorCode, got.BaseOffset)
		}
	}
	if got := flatten(consumer.receive(fetch).(*kmsg.FetchResponse))[0]; got.ErrorCode != codeNone {
		t.Errorf("fetch: code %d", got.ErrorCode)
	}
	if n := c.counter(1, "karst_replica_confirmation_refusals_total"); n > 0 {
		t.Errorf("%v refusals", n)
	}
}

func TestWaitForAPausedLeaderEndsWithTheTimeoutOrTheLeadership(t *testing.T) {
	c := clusterWithPausedLeader(t)
	cl := c.nodes[1].serveClients()
	req := produceReq(9, 1, part{"t", 0, plainBatch(t, 1)})
	req.TimeoutMillis = 20
	if got := produced(cl.ask(req)); got.ErrorCode != codeNotLeader {
		t.Errorf("after the timeout: code %d", got.ErrorCode)
	}
	if n := c.counter(1, "karst_replica_confirmation_refusals_total"); n != 1 {
		t.Errorf("%v refusals", n)
	}
	waits := c.counter(1, "karst_replica_confirmation_waits_total")
	req.TimeoutMillis = 60_000
	cl.send(req)
	c.untilWaiting(waits + 1)
	c.elect("t", 2)
	if got := produced(cl.receive(req)); got.ErrorCode != codeNotLeader {
		t.Errorf("after the election: code %d", got.ErrorCode)
	}
	if l, _ := c.nodes[1].dirs.Get(tp("t")); l.End() != 1 {
		t.Errorf("the log ends at %d", l.End())
	}
}

func TestControllerConfirmsALeaderWithoutFollowers(t *testing.T) {
	testkit.Slow(t)
	lease := &fakeLease{}
	c := newTestCluster(t, 3, clusterOptions{maxLag: time.Hour, lease: lease})
	c.topic("t", map[string]string{"min.insync.replicas": "2"}, 1, 2, 3)
	c.mustCommit(1, "t", 1)
	c.nodes[3].stop()
	c.change("t", func(ch *metadata.PartitionChange) { ch.ISR, ch.MinInsync = ch.ISR[:2], 2 })
	c.isolate(1, true)
	c.until("the confirmation ends", func() bool { return !c.part(1, "t").IsLeadershipConfirmed() })
	cl := c.nodes[1].serveClients()
	req := &kmsg.ListOffsetsRequest{Version: 1, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{
		{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: tsLatest}}},
	}}
	cl.send(req)
	c.untilWaiting(1)
	lease.with(func() { lease.confirms = true })
	if got := cl.receive(req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]; got.ErrorCode != codeNone || got.Offset != 1 {
		t.Errorf("code %d, offset %d", got.ErrorCode, got.Offset)
	}
}
