package coordinator

import (
	"context"
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/incomplete"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// DetectMetadataRollback finds transaction state that is in this broker's logs but not in the
// metadata; see txn.ProducerView.IsAheadOfMetadata. A broker calls it at startup, before any other
// method and before it registers. im is the first current image since startup. Producer ids below
// firstLocalID may have been imported.
//
// Clients can forge producer ids and epochs, so nothing that it finds stops the broker.
func (c *Coordinator) DetectMetadataRollback(ctx context.Context, im *metadata.Image, firstLocalID int64) {
	layers := c.o.Set.ConfigLayers(im, "")
	verified := layers.BrokerBool("transaction.partition.verification.enable")
	ids := sync.OnceValue(func() map[int64]string { return idsByProducer(im) })
	ahead := map[string][]replica.LocalLog{}
	for log := range c.o.Set.LocalLogs(im) {
		// A log that was not loaded at startup was idle. After a jump of the leader epoch, as at
		// the end of ingestion, the log's producers are not the current ones.
		if log.ProducerCount() == 0 || int32(log.Meta.LeaderEpoch)-producer.IngestEpochGap >= log.LastEpoch() {
			continue
		}
		for _, p := range log.Producers() {
			if p.TxnFirst < 0 && p.CoordinatorEpoch < 0 {
				continue // it uses no transactions
			}
			g, err := log.TxnGuard(p.ID)
			if err != nil {
				continue // the log is offline
			}
			l := txn.ProducerView{Image: im, ID: ids()[p.ID], At: log.At, ProducerID: p.ID, Guard: g}
			local := p.ID >= firstLocalID && p.ID < im.NextProducerID()
			if l.IsAheadOfMetadata() {
				t, _ := im.Txn(l.ID)
				c.rolledBackIDs[l.ID] = txn.RolledBackTransactionalID{
					Txn: t, LastUsedEpoch: max(c.rolledBackIDs[l.ID].LastUsedEpoch, l.HighestUsedEpoch(p.LastSequence)),
				}
				ahead[l.ID] = append(ahead[l.ID], log)
			}
			if (l.IsAheadOfMetadata() || verified && local) && l.DetectOrphanedTxn(c.isIntact(log), p.LastTimestamp) {
				c.marker.orphanedAtStartup[openTxn{log.At, g.First, log.EpochAt(g.First)}] = true
			}
		}
	}
	c.fenceRolledBackIDs(ctx, ahead)
}

func idsByProducer(im *metadata.Image) map[int64]string {
	ids := map[int64]string{}
	for t := range im.Txns() {
		ids[t.ProducerID] = t.ID
	}
	return ids
}

// isIntact reports whether a replica was in sync, and its partition has never lost records.
func (c *Coordinator) isIntact(l replica.LocalLog) bool {
	m := l.IncompleteMark()
	return slices.Contains(l.Meta.ISR, c.o.BrokerID) && !m.Causes.IndicatesLoss() && m.LossPoint.Epoch == 0
}

// fenceRolledBackIDs takes the first fencing step for each transactional id, given the logs that
// are ahead of its metadata. An ongoing transaction ends with the outcome that those logs show. If
// that is not possible, it is reported as possible data loss.
func (c *Coordinator) fenceRolledBackIDs(ctx context.Context, ahead map[string][]replica.LocalLog) {
	for id, logs := range ahead {
		c.o.Logger.Warn("partition logs contain newer state for a transactional id than the cluster metadata; "+
			"fencing its producer", "txn", id)
		o, known := c.rolledBackIDs[id], true
		if o.Txn.State == metadata.TxnOngoing {
			o.Commit, known = outcomeFromLogs(ctx, logs, o.Txn)
			c.rolledBackIDs[id] = o
		}
		c.skipUsedEpochs(ctx, o)
		t, ok := c.o.Quorum.Image().Txn(id)
		aborted := ok && t.Revision != o.Txn.Revision &&
			t.State != metadata.TxnPrepareCommit && t.State != metadata.TxnCompleteCommit
		if known && (!o.Commit || !aborted) {
			continue
		}
		if err := c.reportUncertainAbort(logs[0], o.Txn.ProducerID, incomplete.UnknownOffset); err != nil {
			c.o.Logger.Error("failed to record possible data loss: a transaction was aborted although its producer "+
				"may have committed it; kctl doctor may not report this loss", "txn", id, "err", err)
		}
	}
}

func outcomeFromLogs(ctx context.Context, logs []replica.LocalLog, t *metadata.Txn) (commit, known bool) {
	q, found := txn.NewOutcomeRecoveryForOngoingTxn(t), make([][]txn.MarkerEvidence, 1)
	for _, l := range logs {
		_ = searchLog(ctx, l, MarkerSearchRequest{Queries: []txn.MarkerQuery{q.MarkerQuery}}, found) // after an error, the log gives no evidence
	}
	d, known := q.Resolve(found[0])
	return d.Outcome == metadata.TxnOutcomeCommit, known
}

// skipUsedEpochs takes one step of txn.StateMachine.SkipUsedEpochs, and reports whether no step was
// left.
func (c *Coordinator) skipUsedEpochs(ctx context.Context, o txn.RolledBackTransactionalID) bool {
	t, _ := c.o.Quorum.Image().Txn(o.Txn.ID)
	d := c.o.Rules.SkipUsedEpochs(t, o, c.wallMillis())
	if d.Command != nil {
		c.reportProposal(c.o.Quorum.ProposeEach(ctx, []metadata.Command{d.Command})[0])
	}
	return d.NeedsNoAction()
}

// finishFencing takes the remaining steps for the rolled-back transactional ids, which had to wait
// for markers.
func (c *Coordinator) finishFencing(ctx context.Context) {
	for {
		changed, done := c.nextChange(), true
		for _, o := range c.rolledBackIDs {
			done = c.skipUsedEpochs(ctx, o) && done
		}
		if done || ctx.Err() != nil {
			return
		}
		timeutil.SleepOrWake(ctx.Done(), changed, orphanScanInterval)
	}
}

// isUsedEpoch reports whether a log already had this producer epoch from before a metadata
// rollback.
func (c *Coordinator) isUsedEpoch(id string, p txn.Producer) bool {
	o, ok := c.rolledBackIDs[id]
	return ok && p.ID == o.Txn.ProducerID && p.Epoch <= o.LastUsedEpoch
}
