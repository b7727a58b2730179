package coordinator

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/txn"
)

// Transactional ids and producers each have a share of the memory limit. Beyond it, idle ones are
// evicted before they expire: ids by the coordinator, and producers by each broker in its own logs.

const (
	// evictionBackoffFactor sets the delay after an eviction that has left too many ids or
	// producers, as a multiple of the time that it took.
	evictionBackoffFactor = 20
	// evictionFindingTTL is how long an eviction is reported as a finding, so that the finding does
	// not flap between two evictions that are hours apart. The finding resolves sooner once a
	// quarter of the capacity is free.
	evictionFindingTTL = 24 * time.Hour
)

// evictor is the state of evictIdle. Request handlers use only the first three fields.
type evictor struct {
	// Once there are evictAt ids, a new id wakes evictIdle. Once there are blockAt ids, a new id
	// waits for an eviction, because many clients together can create ids faster than one goroutine
	// evicts them.
	evictAt, blockAt atomic.Int64
	wake             chan struct{}

	recentWrites   txn.RecentWrites
	ids, producers evictionState
}

// evictionState is the result of the last eviction, either of ids or of producers.
type evictionState struct {
	capacity  int
	notBefore time.Duration // the earliest time of the next eviction
	reported  taskhealth.Task
}

// admitID returns nil once an id exists or may be created.
func (c *Coordinator) admitID(ctx context.Context, id string, until time.Time) error {
	for {
		c.mu.Lock()
		dropped := c.mu.dropped
		c.mu.Unlock()
		im := c.o.Quorum.Image()
		_, known := im.Txn(id)
		count := int64(im.TxnCount())
		if !known && count >= c.eviction.evictAt.Load() {
			timeutil.Wake(c.eviction.wake)
		}
		if known || count < c.eviction.blockAt.Load() {
			return nil
		}
		select {
		case <-dropped:
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Until(until)):
			return fmt.Errorf("%w (currently %d)", txn.ErrTooManyIDs, count)
		}
	}
}

// evictIdle evicts idle producers and transactional ids until ctx ends. It runs on every broker, so
// that a new coordinator already knows which partitions were available.
func (c *Coordinator) evictIdle(ctx context.Context) {
	if c.o.IdleBytes == 0 {
		return
	}
	sample := time.After(0)
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.eviction.wake:
		case <-sample:
			sample = time.After(txn.AvailabilitySampleInterval)
			c.sampleAvailability()
			c.evictIdleProducers(ctx)
		}
		c.evictIdleIDs(ctx)
	}
}

func (c *Coordinator) sampleAvailability() {
	im := c.o.Quorum.Image()
	self, registered := im.Broker(c.o.BrokerID)
	if _, led := c.o.Quorum.Leader(); !led || !registered || self.Fenced {
		return
	}
	offline := map[metadata.TxnPartition]bool{}
	for t := range im.Topics() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if p.Leader == metadata.NoBroker || p.UnderReplicated() && len(p.ISR) < c.minISR(im, t.Name, p) {
				offline[metadata.TxnPartition{Topic: t.ID, Partition: int32(i)}] = true
			}
		}
	}
	c.eviction.recentWrites.RecordAvailability(txn.TimeAndIndex{Millis: c.wallMillis(), Revision: im.Index()}, offline)
}

func (c *Coordinator) minISR(im *metadata.Image, topic string, p *metadata.Partition) int {
	layers := c.o.Set.ConfigLayers(im, topic)
	return p.MinISR(layers.ConfiguredMinISR())
}

func (c *Coordinator) evictIdleIDs(ctx context.Context) {
	s, count := &c.eviction.ids, c.o.Quorum.Image().TxnCount()
	c.resolveEvictionFinding(s, count)
	grown, began := int64(count) >= c.eviction.evictAt.Load(), c.monotonicNow()
	if !grown && (count <= s.capacity || began < s.notBefore) || c.checkIsCoordinator(ctx) != nil {
		return
	}
	im := c.o.Quorum.Image()
	s.capacity = txn.IDCapacity(im, c.o.IdleBytes)
	if count <= s.capacity { // name lengths may change, so the capacity is recomputed as ids are added
		c.setIDThresholds(min(count+count/8, s.capacity), s.capacity)
		return
	}
	c.eviction.blockAt.Store(min(c.eviction.blockAt.Load(), int64(count+count/16)))
	drops, prefix := txn.PlanIDEviction(im, txn.EvictionTarget(s.capacity), &c.eviction.recentWrites)
	s.notBefore = began + evictionBackoffFactor*(c.monotonicNow()-began)
	// New ids must not replace all evicted ones, or each round would end with more ids than the
	// last. For the same reason, ids whose eviction fails, as in a change of controller, free no
	// capacity.
	stay := count - len(drops)
	c.eviction.blockAt.Store(int64(min(stay+s.capacity/8+1, metadata.MaxTxns)))
	c.eviction.evictAt.Store(int64(stay + s.capacity/8 + 1))
	dropped := 0
	for some := range slices.Chunk(drops, maxCommandsPerProposal) {
		if c.o.Quorum.IsLeader() {
			dropped += c.proposeAll(ctx, some)
		}
	}
	c.metrics.droppedIDs.Add(float64(dropped))
	if dropped > 0 || len(drops) == 0 {
		c.setIDThresholds(max(stay+stay/16, s.capacity), s.capacity)
	}

	outcome := "the ids that have been idle longest are being evicted"
	if len(drops) == 0 {
		outcome = fmt.Sprintf("no id can be evicted yet, and new ids will be rejected at the hard limit of %d",
			metadata.MaxTxns)
	}
	c.reportEviction(s, taskhealth.Task{Kind: taskhealth.KindTxnIDEviction, Name: prefix + "*"}, fmt.Errorf(
		"the cluster has %d transactional ids, but the %s memory budget holds only %d, and this prefix is the most "+
			"common; %s",
		count, humanize.Size(c.o.IdleBytes), s.capacity, outcome))
}

// setIDThresholds lets the number of ids grow to ids before the next eviction starts, and slightly
// further while it runs.
func (c *Coordinator) setIDThresholds(ids, capacity int) {
	most := max(ids, capacity)
	c.eviction.evictAt.Store(int64(ids + 1))
	c.eviction.blockAt.Store(int64(min(most+most/16+1, metadata.MaxTxns)))
	c.broadcast(&c.mu.dropped)
}

func (c *Coordinator) reportEviction(s *evictionState, work taskhealth.Task, why error) {
	work.Expiry = evictionFindingTTL
	if work != s.reported {
		c.o.Failures.Report(s.reported, nil)
		msg := "transactional ids exceed their memory budget; the name field shows their most common prefix"
		if work.Kind == taskhealth.KindProducerEviction {
			msg = "producer state exceeds its memory budget; the name field shows the topic with the most producers"
		}
		c.o.Logger.Warn(msg, "of", work.Kind, "name", work.Name, "why", why)
	}
	s.reported = work
	c.o.Failures.Report(work, why)
}

func (c *Coordinator) resolveEvictionFinding(s *evictionState, count int) {
	if count < s.capacity-s.capacity/4 {
		c.o.Failures.Report(s.reported, nil)
		s.reported = taskhealth.Task{}
	}
}
