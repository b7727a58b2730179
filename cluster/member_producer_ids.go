package cluster

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// producerIDBlock is how many producer ids a broker allocates from the metadata log at a time,
	// as in Kafka.
	producerIDBlock = 1000
	// producerIDsLow is the number of remaining ids at which the next block is requested.
	producerIDsLow        = producerIDBlock / 2
	producerIDLoadTimeout = 5 * time.Second
	// ProducerIDGap is how far this cluster's producer id counter is advanced beyond the ids that
	// another cluster has assigned. The other cluster can then continue to assign ids without a
	// collision.
	ProducerIDGap = 1_000_000_000
)

// producerIDs hands out the producer ids of the current block. The next block is loaded before the
// current one is used up.
type producerIDs struct {
	mu struct {
		sync.Mutex
		next, end int64 // the unused ids of the current block
		ahead     metadata.ProducerIDBlock
		waiters   []chan error // notified when loading a block succeeds or fails
		stopped   bool         // no more blocks will be loaded
	}
	want chan struct{} // capacity 1: a block is needed
}

func newProducerIDs() *producerIDs {
	return &producerIDs{want: make(chan struct{}, 1)}
}

// NextProducerID returns an id that no producer of this cluster has had. It waits only if a block
// of ids was used up before the next one arrived.
//
// Errors: those of quorum.Quorum.Propose, *metadata.StaleIncarnationError if this broker is not
// registered, *quorum.StoppedError once Run has ended, and the error of ctx.
func (m *Member) NextProducerID(ctx context.Context) (int64, error) {
	for {
		m.ids.dropBelow(m.Image().NextProducerID() - ProducerIDGap)
		id, wait := m.ids.nextID()
		if wait == nil {
			return id, nil
		}
		select {
		case err := <-wait:
			if err != nil {
				return 0, err
			}
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// SkipProducerIDs raises the cluster's producer id counter to at least the given value. It needs a
// registered broker.
func SkipProducerIDs(ctx context.Context, m *Member, next int64) error {
	const perRound = 1000
	skip := metadata.AllocateProducerIDs{
		Broker: m.o.BrokerID, Incarnation: m.Incarnation(), Count: metadata.MaxProducerIDBlock,
	}
	for m.Image().NextProducerID() < next {
		blocks := (next-m.Image().NextProducerID()-1)/metadata.MaxProducerIDBlock + 1
		skips := slices.Repeat([]metadata.Command{skip}, int(min(blocks, perRound)))
		if err := cmp.Or(m.log.propose(ctx, skips)...); err != nil {
			return err
		}
	}
	m.ids.dropBelow(next) // after an interrupted skip, this broker's block may lie in the skipped range
	return nil
}

// dropBelow discards the blocks of ids that begin below first. They were allocated before this or
// another broker advanced the counter, and may contain ids that occur in an imported or mirrored
// log.
func (p *producerIDs) dropBelow(first int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.next < first {
		p.mu.next = p.mu.end
	}
	if p.mu.ahead.First < first {
		p.mu.ahead = metadata.ProducerIDBlock{}
	}
}

// nextID returns an unused producer id. If none is left, it returns a channel that signals when to
// try again.
func (p *producerIDs) nextID() (int64, <-chan error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.next == p.mu.end && p.mu.ahead.Count > 0 {
		p.mu.next = p.mu.ahead.First
		p.mu.end = p.mu.ahead.First + int64(p.mu.ahead.Count)
		p.mu.ahead = metadata.ProducerIDBlock{}
	}
	left := p.mu.end - p.mu.next
	if left <= producerIDsLow && p.mu.ahead.Count == 0 {
		timeutil.Wake(p.want)
	}
	if left == 0 {
		wait := make(chan error, 1)
		p.mu.waiters = append(p.mu.waiters, wait)
		if p.mu.stopped {
			p.wakeLocked(&quorum.StoppedError{})
		}
		return 0, wait
	}
	p.mu.next++
	return p.mu.next - 1, nil
}

// addBlock stores the next block of ids and wakes the callers that wait for one.
func (p *producerIDs) addBlock(b metadata.ProducerIDBlock) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b.Count == 0 || b.First < p.mu.end || p.mu.ahead.Count > 0 {
		return // this block is already stored
	}
	p.mu.ahead = b
	p.wakeLocked(nil)
}

func (p *producerIDs) failWaiters(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wakeLocked(err)
}

// stop fails all waiters.
func (p *producerIDs) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.stopped = true
	p.wakeLocked(&quorum.StoppedError{})
}

func (p *producerIDs) wakeLocked(err error) {
	for _, w := range p.mu.waiters {
		w <- err
	}
	p.mu.waiters = nil
}

// hasSpareBlock reports whether an unused block is ready.
func (p *producerIDs) hasSpareBlock() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.ahead.Count > 0
}

func (m *Member) runProducerIDs(ctx context.Context) {
	for {
		select {
		case <-m.ids.want:
		case <-ctx.Done():
			m.ids.stop()
			return
		}
		if m.ids.hasSpareBlock() {
			continue
		}
		if err := m.loadProducerIDs(ctx); err != nil {
			m.ids.failWaiters(err)
		}
	}
}

func (m *Member) loadProducerIDs(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, producerIDLoadTimeout)
	defer cancel()
	incarnation := m.Incarnation()
	err := m.log.propose(ctx, []metadata.Command{
		metadata.AllocateProducerIDs{Broker: m.o.BrokerID, Incarnation: incarnation, Count: producerIDBlock},
	})[0]
	if err != nil {
		return err
	}
	m.metrics.producerIDBlocks.Inc()
	me, ok := m.Image().Broker(m.o.BrokerID)
	if !ok || me.Incarnation != incarnation {
		return &metadata.StaleIncarnationError{Broker: m.o.BrokerID, Incarnation: incarnation}
	}
	m.ids.addBlock(me.ProducerIDs)
	return nil
}
