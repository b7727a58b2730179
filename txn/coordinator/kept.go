package coordinator

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// Every broker looks after the kept decisions (metadata.Ledger) of the partitions that it leads. It
// writes the markers that a log has lost, and releases a decision once the log is synced on the
// in-sync replicas. It requests no sync for that, and no producer waits for one. The coordinator
// takes no part, so its changes do not matter here. txn.Log has the rules.

const (
	keptInterval = 200 * time.Millisecond
	// keptShare limits the work to that part of the time, when many decisions cannot be released.
	keptShare = 20
	// maxKeptPause bounds the pause after a round that was slow because it had to load logs.
	maxKeptPause = 2 * time.Second
)

// Continues reports whether a batch belongs to the transaction that is open in a log, whose guard
// was taken before the call. If not, verify it and call EndEarlier.
func (c *Coordinator) Continues(id string, p txn.Producer, at metadata.TxnPartition, g producer.TxnGuard) bool {
	return txn.Log{Image: c.o.Quorum.Image(), ID: id, At: at, ProducerID: p.ID, Guard: g}.Continues(p.Epoch)
}

// EndEarlier writes the markers that must come before a verified batch in a partition that this
// broker leads. There are none unless the log has lost some. A guard taken before then fails.
//
// Errors: txn.ErrBusy, ErrNotAvailable.
func (c *Coordinator) EndEarlier(ctx context.Context, id string, p txn.Producer, at metadata.TxnPartition) error {
	for tries := 0; tries < markTries; tries++ {
		l, part, err := c.marker.look(id, at, p.ID)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrNotAvailable, err)
		}
		d, write, err := l.Before(p.Epoch)
		switch {
		case !write:
			return err
		case tries == 0:
			err = c.catchUp(ctx)
		default:
			err = c.marker.rewriteAndWait(ctx, part, l, d)
		}
		if err != nil && !errors.As(err, new(*producer.TxnChangedError)) {
			return fmt.Errorf("%w: %w", ErrNotAvailable, err)
		}
	}
	return txn.ErrBusy
}

// catchUp returns once the image is not older than the call. An older one may lack the transaction
// that is open in a log, if batches are not verified.
func (c *Coordinator) catchUp(ctx context.Context) error {
	if c.alone() {
		return nil
	}
	return c.confirm(ctx)
}

// rewrite writes the marker of a completed decision.
func (m *marker) rewrite(p *replica.Partition, l txn.Log, d metadata.Decision, done func(error)) {
	m.write(p, d, &l.Guard, int32(min(m.quorum.Term(), math.MaxInt32)), func(err error) {
		if err == nil {
			m.metrics.rewritten.Inc()
			m.logger.Info("wrote a transaction marker that the log had lost", "txn", l.ID, "topic", p.Topic(),
				"partition", p.Index(), "commit", d.Outcome == metadata.OutcomeCommit)
		}
		done(err)
	})
}

func (m *marker) rewriteAndWait(ctx context.Context, p *replica.Partition, l txn.Log, d metadata.Decision) error {
	answer := make(chan error, 1)
	m.rewrite(p, l, d, func(err error) { answer <- err })
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// keptKey names the kept decisions of a transactional id in a partition.
type keptKey struct {
	id string
	at metadata.TxnPartition
}

// unsynced says that a log needs no marker of the decisions up to revision, as long as it keeps
// everything below end. It holds in one leader epoch.
type unsynced struct {
	revision uint64
	epoch    metadata.LeaderEpoch
	end      int64
}

// keptRound is one pass over the kept decisions.
type keptRound struct {
	marker         *marker
	before, waits  map[keptKey]unsynced // of the last round, and for the next
	current, stale bool                 // the round began with catchUp; it did not, and found a lost marker
	releases       []metadata.Command
}

// tendKept runs rounds while there are kept decisions, and sleeps otherwise.
func (c *Coordinator) tendKept(ctx context.Context) {
	var last keptRound
	for ctx.Err() == nil {
		applied := c.nextApplied()
		r := keptRound{marker: &c.marker, before: last.waits, waits: map[keptKey]unsynced{}}
		r.current = last.stale && c.catchUp(ctx) == nil
		began, ledger := time.Now(), metadata.LedgerOf(c.o.Set.Image())
		c.metrics.kept.Set(float64(ledger.Len()))
		for k := range ledger.All() {
			r.visit(k)
		}
		pause := max(keptShare*time.Since(began), tick.Until(time.Now(), keptInterval))
		c.proposeAll(ctx, r.releases)
		if ledger.Len() == 0 {
			select {
			case <-applied:
			case <-ctx.Done():
			}
		}
		if !r.stale || last.stale { // a lost marker blocks readers, so its round follows at once
			tick.Sleep(ctx.Done(), min(pause, maxKeptPause))
		}
		last = r
	}
}

// visit handles the partitions of one transactional id that this broker leads.
func (r *keptRound) visit(k *metadata.Kept) {
	var revisions []uint64
	synced := map[uint64][]metadata.TxnPartition{}
	for _, p := range k.Partitions {
		w, ok := r.synced(k.ID, p)
		if !ok || w.revision < p.Decisions[0].Revision { // the run has grown: a release would drop nothing
			continue
		}
		if synced[w.revision] == nil {
			revisions = append(revisions, w.revision)
		}
		synced[w.revision] = append(synced[w.revision], p.At)
	}
	for _, revision := range revisions {
		r.releases = append(r.releases, metadata.ReleaseDecisions(k.ID, revision, synced[revision]))
	}
}

// synced writes lost markers, and reports whether the wait of an earlier round is over.
func (r *keptRound) synced(id string, kept metadata.KeptPartition) (unsynced, bool) {
	p, err := r.marker.set.ByID(kept.At.Topic, kept.At.Partition)
	if err != nil {
		return unsynced{}, false
	}
	_, epoch := p.Leader()
	if !r.whole(id, kept) {
		return unsynced{}, false
	}
	now, err := replica.ProgressOf(p)
	if err != nil || now.Epoch != epoch {
		return unsynced{}, false
	}
	key := keptKey{id, kept.At}
	w, ok := r.before[key]
	if !ok || w.epoch != epoch {
		w = unsynced{revision: kept.Decisions[len(kept.Decisions)-1].Revision, epoch: epoch, end: now.End}
	}
	if now.Synced < w.end {
		r.waits[key] = w
		return unsynced{}, false
	}
	return w, true
}

// whole reports whether this broker leads a log that lacks no marker. It starts to write one that is
// lacking; the next round sees the result.
func (r *keptRound) whole(id string, kept metadata.KeptPartition) bool {
	for _, producerID := range txn.ProducersOf(kept.Decisions) {
		l, p, err := r.marker.look(id, kept.At, producerID)
		if err != nil {
			return false
		}
		if d, lost := l.Lost(); lost {
			if r.stale = r.stale || !r.current; r.current {
				r.marker.rewrite(p, l, d, func(error) {})
			}
			return false
		}
	}
	return true
}
