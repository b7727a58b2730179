package coordinator

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// producerCapacityPerLog limits the producers of one log, even if the broker has memory for more.
// The log's appends wait while its producers are written to a snapshot.
const producerCapacityPerLog = commitlog.DefaultMaxProducers / 4 * 3

// evictIdleProducers keeps the number of producers in this broker's logs within their memory
// budget.
func (c *Coordinator) evictIdleProducers(ctx context.Context) {
	s, im, capacity := &c.eviction.producers, c.o.Quorum.Image(), int(c.o.IdleBytes/producer.BytesPerProducer)
	count, most := 0, 0
	for l := range c.o.Set.AllLogs(im) {
		n := l.ProducerCount()
		count, most = count+n, max(most, n)
	}
	c.metrics.producers.Set(float64(count))
	c.resolveEvictionFinding(s, count)
	began := c.monotonicNow()
	if count <= capacity && most <= producerCapacityPerLog || began < s.notBefore {
		return
	}
	logs, needed := slices.Collect(c.o.Set.AllLogs(im)), txn.UnevictableProducers(im)
	topic, dropped := topicWithMostProducers(im, logs), 0
	for i, l := range logs {
		if n := l.ProducerCount(); n > producerCapacityPerLog {
			dropped += c.evictOldestProducers(ctx, logs[i:i+1], n-txn.EvictionTarget(producerCapacityPerLog), needed)
		}
	}
	if count-dropped > capacity {
		dropped += c.evictOldestProducers(ctx, logs, count-dropped-txn.EvictionTarget(capacity), needed)
	}
	c.metrics.droppedProducers.Add(float64(dropped))
	s.notBefore = began + min(evictionBackoffFactor*(c.monotonicNow()-began), txn.MinIdleBeforeEviction/10)
	// Many active producers are not a problem, unless a log nears the hard limit at which it evicts
	// active ones too.
	if dropped > 0 || most > txn.EvictionTarget(max(capacity, commitlog.DefaultMaxProducers)) {
		s.capacity = min(capacity, count-dropped)
		c.reportEviction(s, taskhealth.Task{Kind: taskhealth.KindProducerEviction, Topic: topic, Name: topic}, fmt.Errorf(
			"the broker tracks %d producers in total, and this topic has the most; the limit is %d per broker "+
				"and %d per partition",
			count, capacity, min(capacity, producerCapacityPerLog)))
	}
}

// evictOldestProducers evicts about n producers from the given logs, as far as they are evictable,
// and returns how many it has evicted.
func (c *Coordinator) evictOldestProducers(ctx context.Context, logs []replica.LocalLog, n int, needed map[int64]bool,
) (dropped int) {
	evictable := func(l replica.LocalLog, newest int64) func(id, wroteMs int64) bool {
		recent := c.eviction.recentWrites.IsRecentFunc(l.At)
		return func(id, wroteMs int64) bool { return wroteMs <= newest && !recent(wroteMs) && !needed[id] }
	}
	var times []int64
	for _, l := range logs {
		idle := evictable(l, math.MaxInt64)
		l.IdleProducerSet().Each(func(id, wroteMs int64) {
			if idle(id, wroteMs) {
				times = append(times, wroteMs)
			}
		})
	}
	slices.Sort(times)
	for _, l := range logs {
		if len(times) > 0 && ctx.Err() == nil {
			dropped += l.IdleProducerSet().Drop(evictable(l, times[min(n, len(times))-1]))
		}
	}
	return dropped
}

func topicWithMostProducers(im *metadata.Image, logs []replica.LocalLog) (most string) {
	counts := map[string]int{}
	for _, l := range logs {
		topic, _ := partitionOf(im, l.At)
		counts[topic] += l.ProducerCount()
		if counts[topic] > counts[most] {
			most = topic
		}
	}
	return most
}
