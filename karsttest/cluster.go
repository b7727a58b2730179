package karsttest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
)

// Cluster is a running cluster of brokers.
type Cluster struct {
	t       testing.TB
	brokers []*Broker
	isNew   bool // it started without data; the topics are created once all brokers run
}

// StartCluster runs n brokers as one cluster until the test ends. They use real Raft and
// replication over loopback, and keep their data in memory; with OnDisk, each broker gets its own
// subdirectory. Options apply to every broker. Topics get as many replicas as there are brokers, at
// most three. If n brokers have used the directory before, that cluster is restarted.
func StartCluster(t testing.TB, n int, opts ...Option) *Cluster {
	t.Helper()
	c := &Cluster{t: t}
	for i := range n {
		b := newBroker(t, opts, "broker", i+1)
		if b.config.DataDir != "" {
			b.config.DataDir = fmt.Sprintf("%s/%d", b.config.DataDir, i+1)
		}
		b.cluster, b.config.Settings["node.id"] = c, strconv.Itoa(i+1)
		c.brokers = append(c.brokers, b)
	}
	t.Cleanup(c.Stop) // stopped one at a time, the last brokers would wait for a quorum
	if n == 0 {
		return c
	}
	if files, _ := os.ReadDir(c.brokers[0].config.DataDir); len(files) > 0 { // startup reports any error
		c.startTogether()
	} else {
		for i, b := range c.brokers {
			b.setJoinAddrs(c.runningGossipAddrs()[:min(i, 1)])
			b.start()
		}
	}
	c.finishSetup()
	return c
}

// finishSetup waits until the brokers know each other, and creates the topics.
func (c *Cluster) finishSetup() {
	c.t.Helper()
	n := len(c.brokers)
	c.await(metadataMatches(func(m *kmsg.MetadataResponse) bool { return len(m.Brokers) == n }))
	c.await(hasVoters(metadata.VoterCount(n)))
	last := c.brokers[n-1]
	last.createTopics()
	c.await(metadataMatches(func(m *kmsg.MetadataResponse) bool {
		failed := func(t kmsg.MetadataResponseTopic) bool { return t.ErrorCode != 0 }
		return len(slices.DeleteFunc(m.Topics, failed)) >= len(last.topics)
	}))
	c.isNew = false
}

// runningGossipAddrs returns the gossip addresses of the running brokers.
func (c *Cluster) runningGossipAddrs() (addrs []string) {
	for _, b := range c.brokers {
		if !b.stopped() {
			addrs = append(addrs, b.Broker().GossipAddr())
		}
	}
	return addrs
}

// setJoinAddrs configures how the broker joins the cluster when it next starts. The cluster and
// gossip ports change at every startup. A broker without data and without gossip addresses
// bootstraps a new cluster.
func (b *Broker) setJoinAddrs(gossip []string) {
	s := b.config.Settings
	s["karst.cluster.addr"], s["karst.gossip.addr"] = "127.0.0.1:0", "127.0.0.1:0"
	if len(gossip) == 0 {
		s["karst.bootstrap"] = "true"
		delete(s, "karst.join")
	} else {
		s["karst.join"] = strings.Join(gossip, ",")
		delete(s, "karst.bootstrap")
	}
}

// startTogether starts all brokers concurrently from their disks. No broker is ready before a
// majority runs, and a broker's ports are known only once it is ready. So the first broker gets a
// gossip port that is chosen in advance.
func (c *Cluster) startTogether() {
	c.t.Helper()
	meeting, err := reserveAddr(c.t)
	if err != nil {
		c.t.Fatalf("karsttest: %v", err)
	}
	c.brokers[0].setJoinAddrs(nil)
	c.brokers[0].config.Settings["karst.gossip.addr"] = meeting
	for _, b := range c.brokers[1:] {
		b.setJoinAddrs([]string{meeting})
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	errs := make([]error, len(c.brokers))
	var wg sync.WaitGroup
	for i, b := range c.brokers {
		wg.Go(func() {
			if err := b.tryStart(ctx); err != nil {
				errs[i] = fmt.Errorf("broker %d: %w", i+1, err)
				cancel() // the others may be waiting for this one
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		c.t.Fatalf("karsttest: %v", err)
	}
}

// rejoin starts a stopped broker.
func (c *Cluster) rejoin(b *Broker) {
	c.t.Helper()
	n, others := len(c.brokers), c.runningGossipAddrs()
	onlyVoter := metadata.VoterCount(n) == 1 && b == c.brokers[0]
	if len(others) == 0 && !b.config.InMemory && !onlyVoter {
		c.Restart()
		return
	}
	b.setJoinAddrs(others)
	b.start()
	if !b.config.InMemory {
		return
	}
	if len(others) == 0 {
		c.isNew = true
	}
	if len(others) == n-1 {
		if c.isNew {
			c.finishSetup()
		}
		c.await(hasVoters(metadata.VoterCount(n)))
		c.await(brokerCaughtUp(n, int32(slices.Index(c.brokers, b)+1)))
	}
}

// Restart simulates an outage of the whole cluster: it stops the brokers that still run, and starts
// all again on their addresses. It returns once they have caught up with each other. In-memory data
// is lost; see OnDisk.
func (c *Cluster) Restart() {
	c.t.Helper()
	c.Stop()
	if len(c.brokers) > 0 && !c.brokers[0].config.InMemory {
		c.startTogether()
		for i := range c.brokers {
			c.await(brokerCaughtUp(len(c.brokers), int32(i+1)))
		}
		return
	}
	for _, b := range c.brokers {
		c.rejoin(b)
	}
}

// brokerCaughtUp is met once n brokers are alive, and the broker with the given id is in sync.
func brokerCaughtUp(n int, id int32) condition {
	return metadataMatches(func(m *kmsg.MetadataResponse) bool { return len(m.Brokers) == n && inSync(m, id) })
}

// inSync reports whether a broker has caught up in all of its partitions that have a leader.
func inSync(m *kmsg.MetadataResponse, id int32) bool {
	for _, t := range m.Topics {
		for _, p := range t.Partitions {
			if p.Leader >= 0 && slices.Contains(p.Replicas, id) && !slices.Contains(p.ISR, id) {
				return false
			}
		}
	}
	return true
}

// condition queries one broker and reports whether it has reached the expected state.
type condition func(context.Context, *kgo.Broker) (bool, error)

// await waits until every broker meets the condition.
func (c *Cluster) await(met condition) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	for _, b := range c.brokers {
		client, err := kgo.NewClient(kgo.SeedBrokers(requireAddrs(c.t, b.Bootstrap())...))
		if err != nil {
			c.t.Fatalf("karsttest: %v", err)
		}
		for {
			// Query this broker directly; the client would otherwise pick any broker.
			ok, err := met(ctx, client.SeedBrokers()[0])
			if ok {
				break
			}
			if ctx.Err() != nil {
				c.t.Fatalf("karsttest: the cluster was not ready after %s: %v", startTimeout, err)
			}
			time.Sleep(2 * time.Millisecond)
		}
		client.Close()
	}
}

func metadataMatches(ok func(*kmsg.MetadataResponse) bool) condition {
	return func(ctx context.Context, b *kgo.Broker) (bool, error) {
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, b)
		return err == nil && ok(resp), err
	}
}

// hasVoters is met once the metadata quorum has n voters. Until then, stopping the first broker
// would make the quorum unavailable. It is also met if ACLs deny DescribeQuorum.
func hasVoters(n int) condition {
	return func(ctx context.Context, b *kgo.Broker) (bool, error) {
		req := kmsg.DescribeQuorumRequest{Topics: []kmsg.DescribeQuorumRequestTopic{
			{Topic: metadata.QuorumTopic, Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)},
		}}
		resp, err := req.RequestWith(ctx, b)
		if err != nil {
			return false, err
		}
		if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
			return errors.Is(err, kerr.ClusterAuthorizationFailed), err
		}
		return len(resp.Topics[0].Partitions[0].CurrentVoters) >= n, nil
	}
}

// Bootstrap returns the bootstrap servers for clients.
func (c *Cluster) Bootstrap() []string {
	var addrs []string
	for _, b := range c.brokers {
		addrs = append(addrs, b.Bootstrap()...)
	}
	return addrs
}

// Broker returns the broker with the given id, from 1 to n.
func (c *Cluster) Broker(id int) *Broker { return c.brokers[id-1] }

// Stop stops all brokers concurrently. It may be called more than once.
func (c *Cluster) Stop() {
	c.t.Helper()
	var wg sync.WaitGroup
	for _, b := range c.brokers {
		wg.Go(b.stopOnce)
	}
	wg.Wait()
}
