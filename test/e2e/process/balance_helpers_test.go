package process

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

// balanceCluster is a cluster whose balance is checked only through Kafka's APIs.
type balanceCluster struct {
	e2ekit.ClusterDriver
	cl       *kgo.Client
	settings []string
}

func newBalanceCluster(t *testing.T, brokers int, settings ...string) *balanceCluster {
	t.Helper()
	settings = append(settings, "offsets.topic.num.partitions=7", "group.initial.rebalance.delay.ms=0",
		"leader.imbalance.check.interval.seconds=1")
	g := &balanceCluster{T: t, Cluster: proc.NewCluster(t, brokers, settings...), settings: settings}
	g.Start()
	g.AwaitHealth()
	g.cl = g.Client()
	return g
}

// grow starts more brokers.
func (g *balanceCluster) grow(ids ...int) {
	for _, id := range ids {
		g.AddBroker(id, g.settings...)
	}
	g.Start()
}

// status is empty while the command fails.
func (g *balanceCluster) status() string {
	out, _, _ := g.Kctl("cluster", "status")
	return out
}

func (g *balanceCluster) awaitStatus(text string) {
	g.T.Helper()
	g.await("cluster status says "+text, func() string {
		if out := g.status(); !strings.Contains(out, text) {
			return "it says\n" + out
		}
		return ""
	})
}

// await waits until wrong returns no problem. It polls rarely, because polling costs the brokers
// CPU time.
func (g *balanceCluster) await(what string, wrong func() string) {
	g.T.Helper()
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(200 * time.Millisecond) {
		why := wrong()
		if why == "" {
			return
		}
		if time.Now().After(deadline) {
			g.T.Fatalf("not within two minutes: %s: %s\n%s", what, why, g.status())
		}
	}
}

func (g *balanceCluster) set(settings ...string) {
	g.T.Helper()
	g.MustKctl(append([]string{"config", "set", "broker", "default"}, settings...)...)
}

// fill creates a topic whose partitions each hold between two thirds and four thirds of the given
// KiB.
func (g *balanceCluster) fill(topic string, partitions, kib int, settings ...string) {
	g.T.Helper()
	g.CreateTopic(topic, partitions, settings...)
	random, value := rand.New(rand.NewPCG(uint64(partitions), uint64(kib))), make([]byte, 1024)
	var records []*kgo.Record
	for p := range int32(partitions) {
		for range kib*2/3 + random.IntN(kib*2/3+1) {
			records = append(records, &kgo.Record{Topic: topic, Partition: p, Value: value})
		}
	}
	cl := g.Client(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(64<<10))
	defer cl.Close()
	if err := cl.ProduceSync(e2ekit.Within(g.T), records...).FirstErr(); err != nil {
		g.T.Fatal(err)
	}
}

// replica is one partition on one broker.
type replica struct {
	topic             string
	partition, broker int32
}

// placement is the replica assignment that Metadata returns.
type placement struct {
	brokers []int32
	topics  map[string][]kmsg.MetadataResponseTopicPartition
}

// placement is empty after an error.
func (g *balanceCluster) placement(ctx context.Context) (p placement) {
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, g.cl)
	if err != nil {
		return p
	}
	p.topics = map[string][]kmsg.MetadataResponseTopicPartition{}
	for _, b := range resp.Brokers {
		p.brokers = append(p.brokers, b.NodeID)
	}
	for _, t := range resp.Topics {
		p.topics[*t.Topic] = t.Partitions
	}
	return p
}

func (p placement) replicas() map[replica]bool {
	all := map[replica]bool{}
	for topic, partitions := range p.topics {
		for _, part := range partitions {
			for _, id := range part.Replicas {
				all[replica{topic, part.Partition, id}] = true
			}
		}
	}
	return all
}

// imbalance describes why each topic's three replicas and its actual leaders are not spread evenly
// over n live brokers.
func (g *balanceCluster) imbalance(n int) string {
	p := g.placement(g.T.Context())
	if len(p.brokers) != n {
		return fmt.Sprint("the brokers are ", p.brokers)
	}
	for topic, partitions := range p.topics {
		replicas, leaders := make([]int, n), make([]int, n)
		for _, part := range partitions {
			if len(part.Replicas) != 3 || len(part.ISR) != 3 {
				return fmt.Sprintf("%s-%d has the replicas %v, in sync %v", topic, part.Partition, part.Replicas, part.ISR)
			}
			for i, id := range p.brokers {
				if slices.Contains(part.Replicas, id) {
					replicas[i]++
				}
				if part.Leader == id {
					leaders[i]++
				}
			}
		}
		if slices.Max(replicas)-slices.Min(replicas) > 1 || slices.Max(leaders)-slices.Min(leaders) > 1 {
			return fmt.Sprintf("%s has replicas %v and leaders %v", topic, replicas, leaders)
		}
	}
	return ""
}

// sizes returns the sizes that DescribeLogDirs reports.
func (g *balanceCluster) sizes() (replicas map[replica]int64, brokers map[int32]int64) {
	g.T.Helper()
	dirs, err := kadm.NewClient(g.Client()).DescribeAllLogDirs(e2ekit.Within(g.T), nil)
	if err != nil {
		g.T.Fatal(err)
	}
	replicas, brokers = map[replica]int64{}, map[int32]int64{}
	dirs.Each(func(d kadm.DescribedLogDir) {
		brokers[d.Broker] += d.Size()
		d.Topics.Each(func(p kadm.DescribedLogDirPartition) { replicas[replica{p.Topic, p.Partition, d.Broker}] = p.Size })
	})
	return replicas, brokers
}

// reassignmentTargets lists the brokers that the running reassignments add.
func (g *balanceCluster) reassignmentTargets() (targets []int32) {
	resp, err := kmsg.NewPtrListPartitionReassignmentsRequest().RequestWith(g.T.Context(), g.cl)
	if err != nil {
		return nil
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			targets = append(targets, p.AddingReplicas...)
		}
	}
	return targets
}

// watch collects every replica that Metadata shows until stop is called, including those that are
// removed again.
func (g *balanceCluster) watch() (stop func() map[replica]bool) {
	ctx, cancel := context.WithCancel(g.T.Context())
	seen := map[replica]bool{}
	var running sync.WaitGroup
	running.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			maps.Copy(seen, g.placement(ctx).replicas())
		}
	})
	g.T.Cleanup(running.Wait)
	return func() map[replica]bool {
		cancel()
		running.Wait()
		maps.Copy(seen, g.placement(g.T.Context()).replicas())
		return seen
	}
}

// startTxnLoad writes transactions to each partition of a new topic, and consumes them in a group
// that commits. stop checks that each committed one was read once and, with strict, that no client
// saw an error.
func (g *balanceCluster) startTxnLoad(topic string, partitions int32, strict bool) (stop func()) {
	t := g.T
	g.CreateTopic(topic, int(partitions))
	load := newTransactor(g.ClusterDriver, partitions, 10, topic)
	load.Start()
	ctx, cancel := context.WithCancel(t.Context())
	reader := g.Client(kgo.ConsumerGroup("readers"), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(200*time.Millisecond))
	var mu sync.Mutex
	read, commits := make([][]*kgo.Record, partitions), 0
	var reading sync.WaitGroup
	reading.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			fetches := reader.PollFetches(ctx)
			err := errors.Join(fetches.Err(), reader.CommitUncommittedOffsets(ctx))
			if err != nil && strict && ctx.Err() == nil {
				t.Errorf("the consumer saw an error: %v", err)
			}
			mu.Lock()
			commits++
			fetches.EachRecord(func(r *kgo.Record) {
				// After an error the group may begin again at its last commit.
				if had := read[r.Partition]; strict || len(had) == 0 || r.Offset > had[len(had)-1].Offset {
					read[r.Partition] = append(had, r)
				}
			})
			mu.Unlock()
		}
	})
	t.Cleanup(reading.Wait)
	locked := func(ok func() bool) func() bool {
		return func() bool {
			mu.Lock()
			defer mu.Unlock()
			return ok()
		}
	}
	testkit.Eventually(t, "the group commits", locked(func() bool { return commits > 0 }))
	return func() {
		t.Helper()
		load.Stop()
		load.Run(3)
		committed, release := load.Suspend()
		defer release()
		last := strconv.Itoa(slices.Max(committed))
		testkit.Eventually(t, "the group has read everything", locked(func() bool {
			return !slices.ContainsFunc(read, func(records []*kgo.Record) bool {
				return len(records) == 0 || string(records[len(records)-1].Headers[0].Value) != last
			})
		}))
		cancel()
		reading.Wait()
		reader.Close()
		h, logs := load.History(), workload.PartitionLogs{}
		logs.Add(t, slices.Concat(read...)...)
		h.Final = logs
		workload.CheckHistory(t, h)
		if strict {
			load.RequireNoErrors()
		}
	}
}
