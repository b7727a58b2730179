package coordinator

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/failing"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/txn"
)

// Transactional ids and producers each have a share of the memory limit. Beyond it, idle ones are
// dropped before they expire: ids by the coordinator, and producers by each broker in its own logs.

const (
	// crowdPauseFactor sets the pause after a search that has left too many, as a multiple of the
	// time that it took.
	crowdPauseFactor = 20
	// crowdToldFor is how long dropping stays a finding, so that it does not come and go between
	// two rounds that are hours apart. It ends sooner once a quarter of the room is free.
	crowdToldFor = 24 * time.Hour
)

// crowd is the state of dropIdle. Requests use only the first three fields.
type crowd struct {
	// With searchAt ids, a new one wakes dropIdle. With waitAt, it waits until some have gone: many
	// clients together can make ids faster than one goroutine drops them.
	searchAt, waitAt atomic.Int64
	wake             chan struct{}

	served         txn.Served
	ids, producers crowding
}

// crowding is what is known of the ids, or of the producers, since the last search.
type crowding struct {
	room      int
	notBefore time.Duration // of the next search
	told      failing.Work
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
		if !known && count >= c.crowd.searchAt.Load() {
			tick.Wake(c.crowd.wake)
		}
		if known || count < c.crowd.waitAt.Load() {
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

// dropIdle runs on every broker, so that a new coordinator knows which partitions were served.
func (c *Coordinator) dropIdle(ctx context.Context) {
	if c.o.IdleBytes == 0 {
		return
	}
	sample := time.After(0)
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.crowd.wake:
		case <-sample:
			sample = time.After(txn.SampleInterval)
			c.sampleServed()
			c.dropIdleProducers(ctx)
		}
		c.dropIdleIDs(ctx)
	}
}

func (c *Coordinator) sampleServed() {
	im := c.o.Quorum.Image()
	self, registered := im.Broker(c.o.BrokerID)
	if _, led := c.o.Quorum.Leader(); !led || !registered || self.Fenced {
		return
	}
	unserved := map[metadata.TxnPartition]bool{}
	for t := range im.Topics() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if p.Leader == metadata.NoBroker || p.UnderReplicated() && len(p.ISR) < c.minISR(im, t.Name, p) {
				unserved[metadata.TxnPartition{Topic: t.ID, Partition: int32(i)}] = true
			}
		}
	}
	c.crowd.served.Sample(txn.Moment{Millis: c.wallMillis(), Revision: im.Index()}, unserved)
}

func (c *Coordinator) minISR(im *metadata.Image, topic string, p *metadata.Partition) int {
	layers := c.o.Set.Layers(im, topic)
	return p.MinISR(layers.ConfiguredMinISR())
}

func (c *Coordinator) dropIdleIDs(ctx context.Context) {
	s, count := &c.crowd.ids, c.o.Quorum.Image().TxnCount()
	c.endCrowding(s, count)
	grown, began := int64(count) >= c.crowd.searchAt.Load(), c.monotonicNow()
	if !grown && (count <= s.room || began < s.notBefore) || c.checkIsCoordinator(ctx) != nil {
		return
	}
	im := c.o.Quorum.Image()
	s.room = txn.RoomForIDs(im, c.o.IdleBytes)
	if count <= s.room { // the names' lengths may change, so the room is measured again as the ids grow
		c.admitUntil(min(count+count/8, s.room), s.room)
		return
	}
	c.crowd.waitAt.Store(min(c.crowd.waitAt.Load(), int64(count+count/16)))
	drops, prefix := txn.Crowded(im, txn.LowWater(s.room), &c.crowd.served)
	s.notBefore = began + crowdPauseFactor*(c.monotonicNow()-began)
	// New ids must not take the place of all that go, or each round would end with more than the last.
	// For the same reason, ids that fail to go, as in a change of controller, make no room.
	stay := count - len(drops)
	c.crowd.waitAt.Store(int64(min(stay+s.room/8+1, metadata.MaxTxns)))
	c.crowd.searchAt.Store(int64(stay + s.room/8 + 1))
	dropped := 0
	for some := range slices.Chunk(drops, expireAtATime) {
		if c.o.Quorum.IsLeader() {
			dropped += c.proposeAll(ctx, some)
		}
	}
	c.metrics.droppedIDs.Add(float64(dropped))
	if dropped > 0 || len(drops) == 0 {
		c.admitUntil(max(stay+stay/16, s.room), s.room)
	}

	outcome := "the ids that have been idle longest are being evicted"
	if len(drops) == 0 {
		outcome = fmt.Sprintf("no id can be evicted yet, and new ids will be rejected at the hard limit of %d",
			metadata.MaxTxns)
	}
	c.tellCrowding(s, failing.Work{Part: failing.TxnIDs, Name: prefix + "*"}, fmt.Errorf(
		"the cluster has %d transactional ids, but the %s memory budget holds only %d, and this prefix is the most "+
			"common; %s",
		count, humanize.Size(c.o.IdleBytes), s.room, outcome))
}

// admitUntil lets the ids grow to a number before the next search, and a little further during it.
func (c *Coordinator) admitUntil(ids, room int) {
	most := max(ids, room)
	c.crowd.searchAt.Store(int64(ids + 1))
	c.crowd.waitAt.Store(int64(min(most+most/16+1, metadata.MaxTxns)))
	c.broadcast(&c.mu.dropped)
}

func (c *Coordinator) tellCrowding(s *crowding, work failing.Work, why error) {
	work.Expiry = crowdToldFor
	if work != s.told {
		c.o.Failures.Report(s.told, nil)
		msg := "transactional ids exceed their memory budget; the name field shows their most common prefix"
		if work.Part == failing.Producers {
			msg = "producer state exceeds its memory budget; the name field shows the topic with the most producers"
		}
		c.o.Logger.Warn(msg, "of", work.Part, "name", work.Name, "why", why)
	}
	s.told = work
	c.o.Failures.Report(work, why)
}

func (c *Coordinator) endCrowding(s *crowding, count int) {
	if count < s.room-s.room/4 {
		c.o.Failures.Report(s.told, nil)
		s.told = failing.Work{}
	}
}
