//go:build compare && linux

package compare

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/test/internal/proc"
)

var zoneTime = flag.Duration("zone-time", 500*time.Millisecond,
	"measured time of a run across zones, to which 20 round trips are added")

const latencyMetric, bulkMetric = "p50", "MB/s"

// writers is the most clients of a run. Each has a partition of its own.
const writers = 8

// zoneLoad is the clients of one cluster in three zones.
type zoneLoad struct {
	target
	roundTrip     time.Duration
	topic         string   // for small records
	transactional []string // an id for each writer
}

// placed returns the load with the same network distances in every cluster, whichever broker has
// won its election. One broker leads all partitions, and another is the controller and coordinates
// the transactions.
func (l zoneLoad) placed(t *testing.T) zoneLoad {
	controller := l.controller(t)
	l.replicas = []int32{controller%3 + 1, (controller+1)%3 + 1, controller}
	l.topic, l.transactional = newTopicName(), nil
	l.create(t, l.topic, writers)
	client := l.connect(t)
	defer client.Close()
	tried := 0
	await(t, "the controller coordinates some transactional ids", func() bool {
		tried++
		id := fmt.Sprint(l.topic, "-", tried)
		found := kadm.NewClient(client).FindTxnCoordinators(t.Context(), id)[id]
		if found.Err == nil && found.NodeID == controller {
			l.transactional = append(l.transactional, id)
		}
		return len(l.transactional) == writers
	})
	return l
}

func (l zoneLoad) controller(t *testing.T) int32 {
	client := l.connect(t)
	defer client.Close()
	id, _ := proc.DescribeQuorum(t, func(req kmsg.Request) (kmsg.Response, error) { return client.Request(t.Context(), req) })
	return int32(id)
}

// checkPlaces fails the test if the leaders or the controller have changed since they were placed.
func (l zoneLoad) checkPlaces(t *testing.T) {
	client := l.connect(t)
	defer client.Close()
	topics, err := kadm.NewClient(client).ListTopics(t.Context(), l.topic)
	must(t, err)
	p, controller := topics[l.topic].Partitions[0], l.controller(t)
	if p.Leader != l.replicas[0] || controller != l.replicas[2] || len(p.ISR) < len(l.replicas) {
		t.Fatalf("the cluster at %s has changed: the controller is %d, and a partition is %+v", l.addr, controller, p)
	}
}

// warmUp exercises every code path, so that a JIT compiler can optimize it.
func (l zoneLoad) warmUp(t *testing.T) {
	for began := time.Now(); time.Since(began) < 25*time.Second; {
		t.Log("warm-up:", l.latency(t, writers, 0, l.writer), l.latency(t, writers, 0, l.transactor), l.bulk(t))
	}
}

func (l zoneLoad) oneWriter(t *testing.T) sample {
	return l.latency(t, 1, 50*time.Millisecond, l.writer)
}

func (l zoneLoad) eightWriters(t *testing.T) sample {
	return l.latency(t, writers, l.roundTrip/3+time.Millisecond, l.writer)
}

func (l zoneLoad) spacedTransactions(t *testing.T) sample {
	return l.latency(t, 1, 10*l.roundTrip, l.transactor)
}

func (l zoneLoad) transactionsInARow(t *testing.T) sample { return l.latency(t, 1, 0, l.transactor) }

func (l zoneLoad) besideBulk(t *testing.T) sample {
	return l.duringBulk(t, 6, func(*atomic.Int64) sample { return l.latency(t, 1, 7*time.Millisecond, l.writer) })
}

func (l zoneLoad) bulk(t *testing.T) sample {
	return l.duringBulk(t, 1, func(acknowledged *atomic.Int64) sample {
		began, before := time.Now(), acknowledged.Load()
		time.Sleep(l.window())
		return sample{bulkMetric: float64(acknowledged.Load()-before) / 1e6 / time.Since(began).Seconds()}
	})
}

func (l zoneLoad) window() time.Duration { return *zoneTime + 20*l.roundTrip }

func (l zoneLoad) producer(t *testing.T, topic string, opts ...kgo.Opt) *kgo.Client {
	return l.connect(t, append(opts, kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.DisableClientMetrics())...)
}

// actor makes the client with an index, and the step that it repeats.
type actor func(t *testing.T, index int) (_ *kgo.Client, step func(context.Context) error)

func writeByte(ctx context.Context, c *kgo.Client, partition int) error {
	return c.ProduceSync(ctx, &kgo.Record{Partition: int32(partition), Value: []byte("x")}).FirstErr()
}

func (l zoneLoad) writer(t *testing.T, index int) (*kgo.Client, func(context.Context) error) {
	c := l.producer(t, l.topic)
	return c, func(ctx context.Context) error { return writeByte(ctx, c, index) }
}

func (l zoneLoad) transactor(t *testing.T, index int) (*kgo.Client, func(context.Context) error) {
	c := l.producer(t, l.topic, kgo.TransactionalID(l.transactional[index]))
	return c, func(ctx context.Context) error {
		if err := c.BeginTransaction(); err != nil {
			return err
		}
		if err := writeByte(ctx, c, index); err != nil {
			return err
		}
		return c.EndTransaction(ctx, kgo.TryCommit)
	}
}

// latency returns the median time of the clients' steps. Each client's first step connects, and is
// not counted. The clients then begin at different times within a round trip, and wait for the
// delay before each step.
func (l zoneLoad) latency(t *testing.T, clients int, delay time.Duration, newActor actor) sample {
	const leastSteps = 3
	ctx, cancel := context.WithTimeout(t.Context(), l.window()+time.Minute)
	defer cancel()
	var connected, running sync.WaitGroup
	connected.Add(clients)
	took := make([][]float64, clients)
	for i := range clients {
		client, step := newActor(t, i)
		defer client.Close()
		running.Go(func() {
			err := step(ctx)
			connected.Done()
			connected.Wait()
			time.Sleep(l.roundTrip * time.Duration(i) / time.Duration(clients))
			for end := time.Now().Add(l.window()); err == nil && (len(took[i]) < leastSteps || time.Now().Before(end)); {
				time.Sleep(delay)
				began := time.Now()
				err = step(ctx)
				took[i] = append(took[i], millis(time.Since(began)))
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	running.Wait()
	return sample{latencyMetric: median(slices.Concat(took...))}
}

// duringBulk writes records of 100 kB to a new topic as fast as the cluster accepts them. It calls
// measure, with the count of acknowledged bytes, once TCP has had time to open its windows.
func (l zoneLoad) duringBulk(t *testing.T, partitions int, measure func(acknowledged *atomic.Int64) sample) sample {
	return onNewTopic(partitions, func(t *testing.T, _ target, topic string) sample {
		ctx, stop := context.WithCancel(t.Context())
		client, value := l.producer(t, topic, kgo.MaxBufferedRecords(400)), make([]byte, 100_000)
		var acknowledged atomic.Int64
		var writing sync.WaitGroup
		defer client.Close()
		defer writing.Wait()
		defer stop()
		count := func(_ *kgo.Record, err error) {
			if err == nil {
				acknowledged.Add(int64(len(value)))
			} else if ctx.Err() == nil {
				t.Error(err)
				stop()
			}
		}
		writing.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				client.Produce(ctx, &kgo.Record{Partition: int32(n % partitions), Value: value}, count)
			}
		})
		await(t, "bulk flows", func() bool { return acknowledged.Load() > 0 || ctx.Err() != nil })
		time.Sleep(200*time.Millisecond + 10*l.roundTrip)
		return measure(&acknowledged)
	})(t, l.target)
}
