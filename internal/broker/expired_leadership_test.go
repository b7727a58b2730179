package broker

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/testkit"
)

// No new leader is elected, as if the quorum were lost too, so the leader continues in the same
// epoch.
func TestExpiredLeaderFailsPendingWritesAndRecovers(t *testing.T) {
	testkit.SlowParallel(t)
	lease := &fakeLease{}
	c := newTestCluster(t, 2, clusterOptions{maxLag: time.Hour, lease: lease})
	c.topic("t", nil, 1, 2)
	c.topic(coordinator.OffsetsTopic, nil, 1, 2)
	producer := c.nodes[1].serveClients()
	commit := &kmsg.OffsetCommitRequest{Version: 6, Group: "g", Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{
		{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{LeaderEpoch: -1}}},
	}}
	code := func(r kmsg.Response) int16 { return r.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode }
	commits := func() bool { return code(producer.ask(commit)) == codeNone }
	write := produceReq(9, -1, part{"t", 0, plainBatch(t, 1)})
	write.TimeoutMillis = 20_000
	for range 2 {
		c.until("offsets are committed", commits)
		c.isolate(1, true)
		lease.with(func() { lease.isolated = true })
		producer.send(write)
		producer.send(commit)
		if got := produced(producer.receive(write)).ErrorCode; got != codeNotLeader {
			t.Errorf("produce: code %d", got)
		}
		if got := code(producer.receive(commit)); got != codeOf(coordinator.ErrNotCoordinator) {
			t.Errorf("commit: code %d", got)
		}
		c.until("the broker is deserted", c.nodes[1].set.IsolatedWithoutLeadership)
		c.isolate(1, false)
		c.until("its follower is back", func() bool { return !c.nodes[1].set.IsolatedWithoutLeadership() })
	}
	c.until("offsets are committed", commits)
}

func TestIsolatedFollowerRedirectsConsumers(t *testing.T) {
	testkit.SlowParallel(t)
	c := newTestCluster(t, 2, clusterOptions{maxLag: time.Hour, lease: &fakeLease{isolated: true}})
	c.topic("t", nil, 2, 1)
	c.mustCommit(2, "t", 1)
	consumer := c.nodes[1].serveClients()
	respondsWith := func(offset int64, code int16) func() bool {
		return func() bool {
			resp := consumer.ask(fetchReq(11, 0, 0, from{topic: "t", offset: offset}))
			return flatten(resp.(*kmsg.FetchResponse))[0].ErrorCode == code
		}
	}
	c.until("a follower that only lacks a controller serves", respondsWith(1, codeNone))
	c.isolate(2, true)
	c.until("it no longer says that there is nothing new", respondsWith(1, codeNotLeader))
	near := fetchReq(11, 0, 0, from{topic: "t", offset: 1})
	near.Rack = "a"
	c.until("a client with a rack is sent to the leader", func() bool {
		return flatten(consumer.ask(near).(*kmsg.FetchResponse))[0].PreferredReadReplica == 2
	})
	c.isolate(2, false)
	c.until("it serves again", respondsWith(1, codeNone))
}
