// Package testcluster runs complete brokers in the test's own process, with the real Raft, gossip,
// codecs, storage, coordinators and health checks. Package proc runs brokers as separate processes.
//
// By default, the brokers have default settings, and their network and their logs are in memory. A
// test can therefore isolate them, fill their disks and simulate a power loss. The metadata log is
// in a real directory, because bbolt needs one. It is always synced, so a power loss would not
// affect it.
//
// The brokers use the real clock, except inside RunOnVirtualClock, which needs the build tag
// virtualclock. AdvanceWallClock shifts their wall clocks in both cases.
package testcluster

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/memnet"
)

// Cluster is a set of running brokers with a connected client. Its methods fail the test on any
// error that they do not return. To use it in a subtest, copy it and replace T.
type Cluster struct {
	T           *testing.T
	Brokers     []*Broker    // broker n is at n-1
	Client      *kgo.Client  // produces to the partition that each record names
	Admin       *kadm.Client // wraps Client
	AuthOptions []kgo.Opt    // SASL and TLS options, for ReconnectClients and NewClient
	*world
}

// world is what the machines of a cluster share.
type world struct {
	t           *testing.T
	size        int
	net         *memnet.Network
	clients     *memnet.Process
	clockOffset atomic.Int64 // of the wall clocks, as a time.Duration
}

// Start starts n brokers, and connects an unauthenticated client. Later options override earlier
// ones. Broker 1 bootstraps the cluster. The brokers must stop without an error when the test ends.
func Start(t *testing.T, n int, opts ...Option) Cluster {
	t.Helper()
	c := Cluster{T: t, world: &world{t: t, size: n, net: memnet.New(latency)}}
	c.clients = c.net.NewProcess(clientHost)
	for id := 1; id <= n; id++ {
		b := c.newBroker(id, opts)
		c.Brokers = append(c.Brokers, b)
		t.Cleanup(b.Stop)
		c.StartBrokers(b)
	}
	c.ReconnectClients()
	if n > 1 {
		c.AwaitBrokers()
	}
	for _, topic := range c.Brokers[0].topics {
		c.CreateTopic(topic.name, topic.partitions, topic.pairs...)
	}
	return c
}

// Wall reads the brokers' wall clock.
func (w *world) Wall() time.Time { return time.Now().Add(time.Duration(w.clockOffset.Load())) }

// AdvanceWallClock shifts the brokers' wall clock, but affects no timer. Brokers treat a single
// jump of up to an hour as elapsed time, and a larger one as a wrong clock.
func (w *world) AdvanceWallClock(d time.Duration) { w.clockOffset.Add(int64(d)) }

// AwaitBrokers waits until each broker lists all of them, and the quorum has all its voters.
func (c *Cluster) AwaitBrokers() {
	c.T.Helper()
	c.awaitEach(func(b *kgo.Broker, _ *kmsg.MetadataResponse) error {
		req := kmsg.DescribeQuorumRequest{Topics: []kmsg.DescribeQuorumRequestTopic{
			{Topic: metadata.QuorumTopic, Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)},
		}}
		resp, err := req.RequestWith(c.T.Context(), b)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if errors.Is(err, kerr.ClusterAuthorizationFailed) { // ACLs hide the quorum
			return nil
		} else if err != nil {
			return err
		}
		voters := resp.Topics[0].Partitions[0].CurrentVoters
		return testkit.ErrorUnless(len(voters) >= metadata.VoterCount(c.size), "the voters are %+v", voters)
	})
}

// AwaitInSync is AwaitBrokers, and also waits until all replicas are in sync.
func (c *Cluster) AwaitInSync() {
	c.T.Helper()
	c.AwaitBrokers()
	c.AwaitPartitions(func(p kmsg.MetadataResponseTopicPartition) bool {
		return p.Leader >= 0 && len(p.ISR) == len(p.Replicas)
	})
}

// AwaitPartitions waits until all partitions meet a condition, in the metadata of each broker.
func (c *Cluster) AwaitPartitions(ok func(kmsg.MetadataResponseTopicPartition) bool) {
	c.T.Helper()
	c.awaitEach(func(_ *kgo.Broker, m *kmsg.MetadataResponse) error {
		for _, t := range m.Topics {
			for _, p := range t.Partitions {
				if !ok(p) {
					return fmt.Errorf("%s has the partition %+v", *t.Topic, p)
				}
			}
		}
		return nil
	})
}

func (c *Cluster) awaitEach(check func(*kgo.Broker, *kmsg.MetadataResponse) error) {
	c.T.Helper()
	for _, b := range c.Client.SeedBrokers() {
		testkit.Poll(c.T, 300*time.Millisecond, 2*RequestTimeout, func() error {
			m, err := kmsg.NewPtrMetadataRequest().RequestWith(c.T.Context(), b)
			if err != nil {
				return err
			}
			if len(m.Brokers) != c.size {
				return fmt.Errorf("the brokers are %+v", m.Brokers)
			}
			return check(b, m)
		})
	}
}
