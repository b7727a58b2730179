package replica

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/producer"
)

// The leader of an ingesting partition needs two kinds of metadata change: one raises its leader
// epoch above the source's, and one opens the partition for producers when the ingest ends. One
// loop proposes both for the whole broker, with one command for all partitions that are ready, and
// sleeps while the queue is empty.
//
// A partition is opened only after its closing markers are synced on all in-sync replicas.
// Otherwise the metadata change could survive a power loss that the records do not, and nothing
// would ingest them again. Each pass of the loop reads the partition's current role and log, so a
// failed pass is simply repeated.

// While partitions keep waiting, the backoff between two passes over the queue grows from
// minIngestBackoff to maxIngestBackoff.
const (
	minIngestBackoff = 5 * time.Millisecond
	maxIngestBackoff = 200 * time.Millisecond
)

// ingestQueue holds the mirrored or restored partitions whose leader needs a higher leader epoch or
// the end of the ingest (metadata.AlterIngest).
type ingestQueue struct {
	alter func(context.Context, metadata.AlterIngest) error
	image func() *metadata.Image
	more  chan struct{}
	mu    struct {
		sync.Mutex
		// waiting maps a partition to the source's epoch that its leader epoch must exceed, or to
		// -1 if its ingest is ending.
		waiting map[*Partition]metadata.LeaderEpoch
	}
}

func (q *ingestQueue) queueEpochRaise(p *Partition, source metadata.LeaderEpoch) {
	q.put(p, source)
	timeutil.Wake(q.more)
}

func (q *ingestQueue) queueIngestEnd(p *Partition) { q.queueEpochRaise(p, -1) }

func (q *ingestQueue) put(p *Partition, source metadata.LeaderEpoch) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.waiting == nil {
		q.mu.waiting = map[*Partition]metadata.LeaderEpoch{}
	}
	if old, ok := q.mu.waiting[p]; !ok || old < source {
		q.mu.waiting[p] = source
	}
}

func (q *ingestQueue) take() map[*Partition]metadata.LeaderEpoch {
	q.mu.Lock()
	defer q.mu.Unlock()
	all := q.mu.waiting
	q.mu.waiting = nil
	return all
}

// run serves the queue until ctx ends.
func (q *ingestQueue) run(ctx context.Context, log *rateLimitedLog) {
	var again <-chan time.Time
	backoff := timeutil.Backoff{First: minIngestBackoff, Max: maxIngestBackoff}
	for repeats := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-q.more:
			repeats = 0
		case <-again:
			repeats++
		}
		again = nil
		if q.proposeReadyChanges(ctx, log) {
			again = time.After(backoff.Delay(repeats))
		}
	}
}

// proposeReadyChanges proposes the changes of all partitions that are ready, and reports whether
// any partition still waits.
func (q *ingestQueue) proposeReadyChanges(ctx context.Context, log *rateLimitedLog) (left bool) {
	var changes []metadata.IngestChange
	var proposed []*Partition
	waiting := q.take()
	for p, source := range waiting {
		r := p.role.Load()
		c := metadata.IngestChange{TopicID: p.TopicID(), Partition: p.index, LeaderEpoch: r.meta.LeaderEpoch}
		switch leads := r.checkLeader() == nil; {
		case leads && r.meta.Ingest.Ending():
			ready, err := p.appendClosingMarkers(r, q.image())
			if err != nil {
				log.warn("cannot finish mirroring or restoring the partition yet",
					"log", "topic", p.Topic(), "partition", p.index, "err", err)
			}
			if !ready {
				continue
			}
			c.Step = metadata.IngestStepClear
		case leads && r.meta.Ingest.AcceptsBatches() && r.meta.LeaderEpoch <= source:
			c.Step, c.SourceEpoch = metadata.IngestStepRaiseEpoch, source
		default:
			delete(waiting, p)
			continue
		}
		changes, proposed = append(changes, c), append(proposed, p)
	}
	if err := q.propose(ctx, changes); err == nil {
		for _, p := range proposed {
			delete(waiting, p)
		}
	} else if ctx.Err() == nil {
		log.warn("cannot update the mirror or restore state of partitions yet",
			"metadata", "partitions", len(changes), "err", err)
	}
	for p, source := range waiting {
		q.put(p, source)
	}
	return len(waiting) > 0
}

func (q *ingestQueue) propose(ctx context.Context, changes []metadata.IngestChange) error {
	const perCommand = 10_000
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	for part := range slices.Chunk(changes, perCommand) {
		if err := q.alter(ctx, metadata.AlterIngest{Changes: part}); err != nil {
			return err
		}
	}
	return nil
}

// syncsEveryAppend reports whether the replica syncs after every append, which it does with
// karst.durability=fsync and while an ingest is about to end.
func (p *Partition) syncsEveryAppend() bool {
	return p.Settings().Log.Fsync || isIngestFinishing(p.role.Load().meta.Ingest)
}

// appendClosingMarkers appends the transaction markers that end an ingest, and reports whether the
// partition may be opened for producers. It derives everything from the log, so it is safe to
// repeat, also for the next leader.
func (p *Partition) appendClosingMarkers(r *role, im *metadata.Image) (ready bool, err error) {
	if err := p.ensureLogLoaded(); err != nil {
		return false, p.handleReadError(err)
	}
	if err := p.log.DropIngestedProducers(int32(r.meta.LeaderEpoch)); err != nil {
		return false, p.handleAppendError(err)
	}
	now := time.Now()
	markers := producer.IngestEndMarkers(p.log.Producers(), r.meta.Ingest.LocalIDsBelow, now.UnixMilli())
	for _, b := range markers {
		if _, err := p.append(r, b, AppendOptions{Acks: 1, Now: now, Records: 1, marker: true}); err != nil {
			if _, unconfirmed := err.(*NotLeaderError); unconfirmed {
				err = nil
			}
			return false, err
		}
	}
	end, synced := p.log.End(), p.log.SyncedEnd()
	if synced < end {
		p.env.requestSync(p.log)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	same := p.mu.lead != nil && p.role.Load().meta.LeaderEpoch == r.meta.LeaderEpoch
	return same && p.mu.lead.CanFinishIngest(end, synced), nil
}
