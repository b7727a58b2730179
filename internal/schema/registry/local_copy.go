package registry

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
)

// maxRecordBytes limits the size of a replayed record. It is larger than any record that a registry
// accepts.
const maxRecordBytes = 16 << 20

// noRecords is the leader epoch of a local copy of the registry that has no records. It is above
// every real leader epoch.
const noRecords = math.MaxInt32

// snapshot is this broker's copy of the registry after it has reached the leader's high watermark.
// Later records are applied to the same State, until the topic must be reloaded from the beginning.
type snapshot struct {
	state *state.State
	topic uuid.UUID // zero: there is no topic, and the state is empty
	owned bool      // Karst owns the topic, according to the leader
	end   int64     // the next offset to read
	// epoch is the leader epoch of the last record that is not a transaction marker, or noRecords.
	epoch metadata.LeaderEpoch
}

// hasOtherOwner reports whether the topic belongs to another registry or a mirror.
func (s *snapshot) hasOtherOwner() bool { return !s.owned && !s.topic.IsZero() }

// localCopy is this broker's copy of the registry. It changes only by replaying committed records,
// and only when a request asks for it, so an idle registry costs nothing.
type localCopy struct {
	leader    *leaderClient
	published atomic.Pointer[snapshot] // nil before the first load
	loads     atomic.Int64

	// Concurrent requests share one read from the leader, but only a read that started after they
	// arrived. An earlier read may miss a write that was acknowledged in the meantime. readsStarted
	// numbers the reads.
	readsStarted atomic.Uint64
	readLock     tasks.Semaphore // guards the fields below
	// The numbers of the last successful read from the leader, and of the last one for which the
	// leader confirmed its leadership.
	lastRead, lastStrictRead uint64

	// The state into which the next page of records is replayed. If a request times out during a
	// load, the next request resumes the load.
	building *state.State
	topic    uuid.UUID
	position *wire.PbSchemaPosition
	epoch    metadata.LeaderEpoch
}

// errLeaderBusy is returned when a request times out while it waits for earlier requests.
var errLeaderBusy = errors.New("earlier requests are still waiting for the leader of the schemas topic")

// catchUpWithLeader returns a copy of the registry with every write that was acknowledged before
// the call. Unless strict is set, the response may come from a stale leader that has just been
// partitioned from the cluster, which is good enough to find a schema by its id.
func (c *localCopy) catchUpWithLeader(ctx context.Context, strict bool) (*snapshot, error) {
	arrived := c.readsStarted.Load()
	if c.readLock.Acquire(ctx) != nil {
		return nil, errLeaderBusy
	}
	defer c.readLock.Release()
	if c.lastStrictRead > arrived || !strict && c.lastRead > arrived {
		return c.published.Load(), nil
	}
	round := c.readsStarted.Add(1)
	if err := c.read(ctx, strict); err != nil {
		c.leader.o.Failures.Retry(c.healthTask(), err, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, shortLeaderTimeout) // requests are blocked meanwhile
			defer cancel()
			_, err := c.catchUpWithLeader(ctx, strict)
			return err
		})
		return nil, err
	}
	c.leader.o.Failures.Report(c.healthTask(), nil)
	c.reportSpace()
	c.lastRead = round
	if strict {
		c.lastStrictRead = round
	}
	return c.published.Load(), nil
}

func (c *localCopy) healthTask() taskhealth.Task {
	return taskhealth.Task{Kind: taskhealth.KindSchemaRegistry, Topic: c.leader.o.Topic, Grace: taskhealth.FailoverGrace}
}

func (c *localCopy) read(ctx context.Context, strict bool) error {
	t, err := c.leader.topic(ctx)
	if err != nil {
		return err
	}
	if t == nil {
		if c.building == nil || !c.topic.IsZero() {
			c.resetForTopic(uuid.UUID{})
			c.published.Store(&snapshot{state: c.building})
		}
		return nil
	}
	if t.ID != c.topic {
		c.resetForTopic(t.ID)
	}
	// All responses of one load reuse the same buffers. Otherwise garbage would let the heap grow
	// to twice the size of the state.
	var batches []byte
	var pending pendingRecords
	for {
		page, err := c.leader.read(ctx, t, &wire.PbSchemaRead{Topic: t.ID[:], From: c.position, Strict: strict}, batches[:0])
		if err != nil {
			return err
		}
		if page.GetRestart() {
			c.resetForTopic(t.ID)
		}
		batches = page.GetBatches()
		if err := c.replay(batches, &pending); err != nil {
			c.resetForTopic(t.ID)
			return fmt.Errorf("the schemas topic cannot be read: %w", err)
		}
		c.position = page.GetTo()
		if !page.GetMore() {
			c.published.Store(&snapshot{
				state: c.building, topic: t.ID, owned: page.GetOwned(), end: c.position.GetNext(), epoch: c.epoch,
			})
			return nil
		}
	}
}

func (c *localCopy) resetForTopic(topic uuid.UUID) {
	c.building, c.topic, c.position, c.epoch = state.New(c.leader.o.Memory.Schemas.ParsedBytes), topic, nil, noRecords
	if !topic.IsZero() {
		c.loads.Add(1)
	}
}

// replay applies whole batches of the schemas topic. Like other registries, it ignores whether a
// transaction was committed or aborted.
func (c *localCopy) replay(batches []byte, pending *pendingRecords) error {
	r := batch.NewReader(0)
	defer r.Close()
	for len(batches) > 0 {
		b, rest, err := batch.SplitFirst(batches)
		if err != nil {
			return err
		}
		batches = rest
		if b.Control() {
			continue
		}
		_ = r.Reset(b) // r.Err reports the same error below
		for r.NextWithSizeLimit(maxRecordBytes) {
			key, value := r.Record().Key, r.Record().Value
			if b.Codec() != batch.None { // the next record overwrites the decompressed bytes
				key, value = pending.clone(key), pending.clone(value)
			}
			record := state.Record{Key: key, Value: value}
			for _, h := range r.Record().Headers {
				if string(h.Key) == state.PrincipalHeader {
					record.Principal = string(h.Value)
				}
			}
			pending.records = append(pending.records, record)
			if 64*len(pending.records)+len(pending.clones) > maxRecordBytes { // only other writers produce batches this large
				pending.applyTo(c.building)
			}
		}
		if r.Err() != nil { // karst.record.validation=header admits malformed records
			pending.records = append(pending.records, state.Record{}) // counts as skipped
		}
		pending.applyTo(c.building)
		c.epoch = metadata.LeaderEpoch(b.LeaderEpoch())
	}
	return nil
}

// pendingRecords holds the records of one batch, which take effect together.
type pendingRecords struct {
	records []state.Record
	clones  []byte
}

func (p *pendingRecords) clone(b []byte) []byte {
	if b == nil {
		return nil
	}
	if len(b) >= cap(p.clones)-len(p.clones) {
		p.clones = slices.Grow(p.clones, max(len(b), len(p.clones))+1) // doubling minimizes garbage
	}
	p.clones = append(p.clones, b...)
	return p.clones[len(p.clones)-len(b):]
}

func (p *pendingRecords) applyTo(s *state.State) {
	s.Apply(p.records...)
	p.records, p.clones = p.records[:0], p.clones[:0]
}
