package coordinator

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// The outcome of a completed transaction stays in the metadata (metadata.UnsyncedTxns) until its markers
// are synced to disk. Every broker maintains these unsynced outcomes for the partitions that it
// leads. It rewrites the markers that a log has lost, and releases an outcome once the log is
// synced on the in-sync replicas. It requests no sync for that, and no producer waits for one. The
// coordinator is not involved, so a change of coordinator does not matter here. txn.ProducerView
// and txn.UnsyncedOutcomeReleaser have the rules.

const (
	releaseInterval = 200 * time.Millisecond
	// releaseBackoffFactor sets the delay after each pass over the unsynced outcomes, as a multiple
	// of the time that the pass took. That limits the work while many outcomes cannot be released.
	releaseBackoffFactor = 20
	// maxReleaseBackoff bounds the delay after a pass over the unsynced outcomes. A pass can be
	// slow because it had to load logs.
	maxReleaseBackoff = 2 * time.Second
)

// ContinuesOpenTxn reports whether a batch belongs to the transaction that is already open in a
// partition's log. The caller reads the producer's state (the guard) before the call. If the result
// is false, the caller verifies the batch and calls WriteMarkersBeforeBatch.
func (c *Coordinator) ContinuesOpenTxn(id string, p txn.Producer, at metadata.TxnPartition, g producer.TxnGuard) bool {
	return c.marker.viewOf(id, at, p.ID, g).ContinuesOpenTxn(p.Epoch)
}

// WriteMarkersBeforeBatch writes the markers that must precede a verified batch in a partition that
// this broker leads. There are none unless the log has lost some. Writing one invalidates any guard
// that was read earlier.
//
// Errors: txn.ErrConcurrentTransactions, txn.ErrFenced, ErrNotAvailable.
func (c *Coordinator) WriteMarkersBeforeBatch(ctx context.Context, id string, p txn.Producer, at metadata.TxnPartition) error {
	if c.isUsedEpoch(id, p) {
		return txn.ErrFenced
	}
	for tries := range maxMarkerAppendAttempts {
		l, part, err := c.marker.producerState(id, at, p.ID)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrNotAvailable, err)
		}
		d, write, err := l.MarkerBeforeBatch(p.Epoch)
		switch {
		case !write:
			return err
		case tries == 0:
			err = c.awaitLatestMetadata(ctx)
		default:
			err = c.marker.rewriteAndWait(ctx, part, l, d)
		}
		if err != nil && !errors.As(err, new(*producer.TxnChangedError)) {
			return fmt.Errorf("%w: %w", ErrNotAvailable, err)
		}
	}
	return txn.ErrConcurrentTransactions
}

// awaitLatestMetadata waits until this broker has applied all metadata that was committed before
// the call. If batches are not verified, older metadata may not contain the transaction that is
// open in a log.
func (c *Coordinator) awaitLatestMetadata(ctx context.Context) error {
	if c.isOnlyBroker() {
		return nil
	}
	return c.confirmImageIsCurrent(ctx)
}

// rewriteLostMarker writes a completed transaction's marker again, to a log that has lost it.
func (m *markerWriter) rewriteLostMarker(p *replica.Partition, l txn.ProducerView, d metadata.TxnDecision, done func(error)) {
	m.write(p, d, &l.Guard, int32(min(m.quorum.Term(), math.MaxInt32)), func(err error) {
		if err == nil {
			m.metrics.rewritten.Inc()
			m.logger.Info("rewrote a transaction marker that was missing from the log", "txn", l.ID, "topic", p.Topic(),
				"partition", p.Index(), "commit", d.Outcome == metadata.TxnOutcomeCommit)
		}
		done(err)
	})
}

func (m *markerWriter) rewriteAndWait(ctx context.Context, p *replica.Partition, l txn.ProducerView, d metadata.TxnDecision) error {
	result := make(chan error, 1)
	m.rewriteLostMarker(p, l, d, func(err error) { result <- err })
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// maintainUnsyncedOutcomes periodically rewrites lost transaction markers, and releases the
// outcomes whose markers are synced. It sleeps while there are no unsynced outcomes.
func (c *Coordinator) maintainUnsyncedOutcomes(ctx context.Context) {
	var releaser txn.UnsyncedOutcomeReleaser
	recovered, leaderlessAt := wasRecovered(c.o.Quorum.Image()), c.monotonicNow()
	for {
		applied := c.nextApplied()
		began, unsyncedTxns := time.Now(), metadata.UnsyncedTxnsOf(c.o.Set.Image())
		c.metrics.unsyncedIDs.Set(float64(unsyncedTxns.Len()))
		lost, releases := releaser.RunPass(unsyncedTxns, &c.marker)
		delay := max(min(releaseBackoffFactor*time.Since(began), maxReleaseBackoff), timeutil.UntilTick(time.Now(), releaseInterval))
		if len(lost) > 0 && c.awaitLatestMetadata(ctx) == nil {
			c.marker.rewriteLostMarkers(lost)
		}
		if recovered {
			releases = c.deferUndecidedReleases(releases, &leaderlessAt)
		}
		c.proposeAll(ctx, releases)
		if unsyncedTxns.Len() == 0 {
			select {
			case <-applied:
			case <-ctx.Done():
			}
		}
		if !timeutil.Sleep(ctx.Done(), delay) {
			return
		}
	}
}

// rewriteLostMarkers starts to write the transaction markers that the logs have lost. It does not
// wait: the next pass of maintainUnsyncedOutcomes sees the result.
func (m *markerWriter) rewriteLostMarkers(lost []txn.ProducerView) {
	for _, was := range lost {
		if l, p, err := m.producerState(was.ID, was.At, was.ProducerID); err == nil {
			if d, ok := l.DecisionOfLostMarker(); ok {
				m.rewriteLostMarker(p, l, d, func(error) {})
			}
		}
	}
}

// ViewProducer implements txn.LeaderPartitions.
func (m *markerWriter) ViewProducer(id string, at metadata.TxnPartition, producerID int64) (txn.ProducerView, bool) {
	l, _, err := m.producerState(id, at, producerID)
	return l, err == nil
}

// Progress implements txn.LeaderPartitions.
func (m *markerWriter) Progress(at metadata.TxnPartition) (txn.SyncProgress, bool) {
	p, err := m.set.ByID(at.Topic, at.Partition)
	if err != nil {
		return txn.SyncProgress{}, false
	}
	now, err := p.LeaderProgress()
	return txn.SyncProgress{Epoch: now.Epoch, End: now.End, Synced: now.Synced}, err == nil
}
