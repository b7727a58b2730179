package broker

import (
	"bytes"
	"errors"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
)

// clusterWithTruncatedLeader commits ten records on three brokers. Then, while the partition has no
// leader, broker 1 loses six of them and stays in the ISR.
func clusterWithTruncatedLeader(t *testing.T) (c *testCluster, committed []byte) {
	c = newTestCluster(t, 3, clusterOptions{})
	c.topic("t", map[string]string{"min.insync.replicas": "2"}, 1, 2, 3)
	for range 5 {
		c.mustCommit(1, "t", 2)
	}
	for _, n := range c.nodes {
		l, _ := n.dirs.Get(tp("t"))
		c.until("the high watermark on all replicas", func() bool { return l.HighWatermark() == 10 })
	}
	c.elect("t", metadata.NoBroker)
	l, _ := c.nodes[1].dirs.Get(tp("t"))
	if err := l.TruncateTo(int32(c.meta("t").LeaderEpoch), 4); err != nil {
		t.Fatal(err)
	}
	return c, c.contents(2, "t")
}

func TestLeaderBelowAFollowersHighWatermarkResigns(t *testing.T) {
	c, committed := clusterWithTruncatedLeader(t)
	hold := func(on bool) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.mu.dropsProposals = on
	}
	hold(true)
	c.elect("t", 1)
	c.until("a proposal", func() bool { return c.counter(1, "karst_replica_isr_proposals_total") > 0 })
	if _, err := c.append(1, "t", 1); !errors.As(err, new(*replica.NotLeaderError)) {
		t.Errorf("append during the hand-over: %v", err)
	}
	hold(false)
	c.until("another leader", func() bool { return c.meta("t").Leader != 1 })
	c.untilISR("t", 1, 2, 3)
	for id := range c.nodes {
		if got := c.contents(id, "t"); !bytes.Equal(got, committed) {
			t.Errorf("broker %d has %d of %d bytes", id, len(got), len(committed))
		}
	}
}

func TestFollowersOfAnUncleanLeaderTruncateAndCountIt(t *testing.T) {
	c, _ := clusterWithTruncatedLeader(t)
	c.change("t", func(ch *metadata.PartitionChange) {
		ch.Kind, ch.Leader, ch.ISR = metadata.ElectionUnclean, 1, []metadata.Member{{Broker: 1}}
	})
	c.untilISR("t", 1, 2, 3)
	c.untilEqual("t")
	if n := c.counter(2, "karst_replica_committed_truncations_total"); n != 1 {
		t.Errorf("%v truncations of committed records were counted", n)
	}
}

func TestInSyncFollowerKeepsItsLogIfLeaderStartsPastItsEnd(t *testing.T) {
	c, committed := clusterWithTruncatedLeader(t)
	l, _ := c.nodes[1].dirs.Get(tp("t"))
	if err := l.TruncateFully(int32(c.meta("t").LeaderEpoch), 50); err != nil {
		t.Fatal(err)
	}
	c.elect("t", 1)
	c.until("the follower's report", func() bool {
		troubles := c.nodes[2].set.Problems()
		return len(troubles) == 1 && troubles[0].AheadOfLeader != nil &&
			*troubles[0].AheadOfLeader == replica.DivergentRange{From: 0, To: 10, Leader: 1}
	})
	if got := c.contents(2, "t"); !bytes.Equal(got, committed) {
		t.Errorf("the follower has %d of %d bytes", len(got), len(committed))
	}
}

// counter is the sum of all series of a broker's counter.
func (c *testCluster) counter(id metadata.BrokerID, name string) (sum float64) {
	c.t.Helper()
	families, err := c.nodes[id].counts.Gather()
	if err != nil {
		c.t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name {
				sum += m.GetCounter().GetValue()
			}
		}
	}
	return sum
}
