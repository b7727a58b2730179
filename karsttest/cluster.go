package karsttest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst"
	"github.com/karstlog/karst/cluster/metadata"
)

// Cluster is a running cluster of brokers.
type Cluster struct {
	t       testing.TB
	brokers []*Broker
}

// StartCluster runs n brokers as one cluster until the test ends: real Raft and replication over loopback, each broker with
// its data in memory (see OnDisk for one directory each). Options apply to every broker; topics get as many replicas as
// there are brokers, at most three.
func StartCluster(t testing.TB, n int, opts ...Option) *Cluster {
	t.Helper()
	c := &Cluster{t: t}
	var topics []topic
	for i := range n {
		o := options{config: karst.Config{InMemory: true, Listen: "127.0.0.1:0", Settings: map[string]string{}, Logger: slog.New(slog.DiscardHandler)}}
		for _, opt := range opts {
			opt(&o)
		}
		if o.config.Logger == nil {
			o.config.Logger = slog.New(slog.NewTextHandler(testWriter{t}, nil)).With("broker", i+1)
		}
		if o.config.DataDir != "" {
			o.config.DataDir = fmt.Sprintf("%s/%d", o.config.DataDir, i+1)
		}
		// The first broker bootstraps the cluster and the others join it, so no port must be known in advance.
		o.config.Settings["node.id"] = strconv.Itoa(i + 1)
		o.config.Settings["karst.cluster.addr"], o.config.Settings["karst.gossip.addr"] = "127.0.0.1:0", "127.0.0.1:0"
		if i == 0 {
			o.config.Settings["karst.bootstrap"] = "true"
		} else {
			o.config.Settings["karst.join"] = c.brokers[0].Broker().GossipAddr()
		}
		b := &Broker{t: t, config: o.config, cluster: c}
		b.start()
		t.Cleanup(b.stopOnce)
		c.brokers, topics = append(c.brokers, b), o.topics
	}
	if n > 0 {
		c.await(lists(func(m *kmsg.MetadataResponse) bool { return len(m.Brokers) == n }))
		c.await(hasVoters(metadata.Voters(n)))
		c.brokers[n-1].create(topics)
		c.await(lists(func(m *kmsg.MetadataResponse) bool {
			failed := func(t kmsg.MetadataResponseTopic) bool { return t.ErrorCode != 0 }
			return len(slices.DeleteFunc(m.Topics, failed)) >= len(topics)
		}))
	}
	return c
}

// rejoin starts a stopped broker. Its first settings no longer fit: the first broker would begin a
// cluster of its own, and each start has another gossip port.
func (c *Cluster) rejoin(b *Broker) {
	c.t.Helper()
	var others []string
	for _, other := range c.brokers {
		if !other.stopped() {
			others = append(others, other.Broker().GossipAddr())
		}
	}
	b.config.Settings["karst.join"] = strings.Join(others, ",")
	b.config.Settings["karst.bootstrap"] = strconv.FormatBool(len(others) == 0)
	b.start()
	if n := len(c.brokers); b.config.InMemory && len(others) == n-1 {
		c.await(hasVoters(metadata.Voters(n)))
		c.await(lists(func(m *kmsg.MetadataResponse) bool {
			return len(m.Brokers) == n && inSync(m, int32(slices.Index(c.brokers, b)+1))
		}))
	}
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

// condition asks one broker whether it knows something yet.
type condition func(context.Context, *kgo.Broker) (bool, error)

// await waits until every broker meets the condition.
func (c *Cluster) await(met condition) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startLimit)
	defer cancel()
	for _, b := range c.brokers {
		client, err := kgo.NewClient(kgo.SeedBrokers(b.Bootstrap()...))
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
				c.t.Fatalf("karsttest: the cluster is not complete after %s: %v", startLimit, err)
			}
			time.Sleep(2 * time.Millisecond)
		}
		client.Close()
	}
}

func lists(ok func(*kmsg.MetadataResponse) bool) condition {
	return func(ctx context.Context, b *kgo.Broker) (bool, error) {
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, b)
		return err == nil && ok(resp), err
	}
}

// hasVoters is met once the brokers that joined may vote. Until then, stopping the first broker
// would take the quorum. It is also met where ACLs hide the quorum.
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

// Stop stops all brokers at once. It may be called more than once.
func (c *Cluster) Stop() {
	c.t.Helper()
	var wg sync.WaitGroup
	for _, b := range c.brokers {
		wg.Go(b.stopOnce)
	}
	wg.Wait()
}
