package coordinator

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/incomplete"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// Every broker ends the orphaned transactions in the partitions that it leads; txn.OutcomeRecovery
// has the rules. An orphaned transaction is open in a log, but was lost in a metadata rollback.
// Either it began before a metadata recovery, which its leader epoch shows, or
// DetectMetadataRollback has found it.

const (
	// The interval between two scans of all logs grows while they find no orphaned transaction.
	orphanScanInterval    = 500 * time.Millisecond
	maxOrphanScanInterval = 5 * time.Second
	// evidenceWait is how long a transaction of unknown outcome waits for partitions that cannot be
	// searched. It is the clients' default for transaction.timeout.ms.
	evidenceWait = time.Minute
)

// openTxn identifies a transaction in a log, also across a truncation.
type openTxn struct {
	at          metadata.TxnPartition
	first       int64
	leaderEpoch int32
}

// orphanedTxn is an orphaned transaction in a partition that this broker leads.
type orphanedTxn struct {
	openTxn
	txn.OutcomeRecovery
	guard     producer.TxnGuard
	log       replica.LocalLog
	part      *replica.Partition
	recovered bool
}

// recoveredSince reports whether a metadata recovery has happened between two leader epochs of a
// partition.
func recoveredSince(then int32, now metadata.LeaderEpoch) bool {
	return int32(now)-producer.RecoveryEpochGap >= then
}

// isOrphaned reports whether the transaction that is open in l was lost in a metadata rollback.
func (m *markerWriter) isOrphaned(l txn.ProducerView) bool {
	at, first := l.At, l.Guard.First
	p, err := m.set.ByID(at.Topic, at.Partition)
	if err != nil {
		return false
	}
	ends, err := p.OffsetBounds(-1)
	if err != nil || len(m.orphanedAtStartup) == 0 && !recoveredSince(0, ends.Epoch) {
		return false
	}
	then := int32(p.EpochAt(first))
	if then < 0 { // its first records are deleted, so only the metadata is left to check
		return recoveredSince(0, ends.Epoch) && !hasProducer(l.Image, l.ProducerID)
	}
	return recoveredSince(then, ends.Epoch) || m.orphanedAtStartup[openTxn{at, first, then}]
}

func hasProducer(im *metadata.Image, id int64) bool {
	for t := range im.Txns() {
		if t.ProducerID == id {
			return true
		}
	}
	return false
}

// wasRecovered reports whether the metadata has ever been recovered. The result cannot change while
// the broker runs, because a recovery requires all brokers to be stopped.
func wasRecovered(im *metadata.Image) bool {
	for t := range im.Topics() {
		if slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool { return recoveredSince(0, p.LeaderEpoch) }) {
			return true
		}
	}
	return false
}

// endOrphanedTxns periodically ends orphaned transactions, until ctx ends. It returns immediately
// if there can be none.
func (c *Coordinator) endOrphanedTxns(ctx context.Context) {
	if len(c.marker.orphanedAtStartup) == 0 && !wasRecovered(c.o.Quorum.Image()) {
		return
	}
	var since map[openTxn]time.Duration
	for delay := releaseInterval; timeutil.Sleep(ctx.Done(), delay); {
		since = c.recoverOutcomes(ctx, c.orphanedTxns(), since)
		delay = min(delay+delay/8, maxOrphanScanInterval)
		if len(since) > 0 {
			delay = orphanScanInterval
		}
	}
}

func (c *Coordinator) orphanedTxns() (all []orphanedTxn) {
	for log := range c.o.Set.LocalLogs(c.o.Quorum.Image()) {
		if log.Meta.Leader != c.o.BrokerID || log.StableOffset() >= log.HighWatermark() {
			continue // no consumer is blocked, and Producers would load the log
		}
		for _, p := range log.Producers() {
			if p.TxnFirst < 0 {
				continue
			}
			l, part, err := c.marker.producerState("", log.At, p.ID)
			if err != nil || !l.Orphaned {
				continue
			}
			open := openTxn{log.At, l.Guard.First, log.EpochAt(l.Guard.First)}
			recovered := !c.marker.orphanedAtStartup[open]
			var unsyncedTxns metadata.UnsyncedTxns
			if recovered { // otherwise the metadata may have used the same revisions again
				unsyncedTxns = metadata.UnsyncedTxnsOf(l.Image)
			}
			all = append(all, orphanedTxn{open, txn.NewOutcomeRecovery(l, unsyncedTxns, p.LastTimestamp), l.Guard, log, part, recovered})
		}
	}
	return all
}

// recoverOutcomes searches for the outcomes of orphaned transactions, and ends those that need not
// wait for more evidence. before and the result hold the time since which each transaction has been
// waiting.
func (c *Coordinator) recoverOutcomes(ctx context.Context, all []orphanedTxn, before map[openTxn]time.Duration,
) map[openTxn]time.Duration {
	if len(all) == 0 {
		return nil
	}
	q, index := MarkerSearchRequest{Recovered: true}, map[txn.MarkerQuery]int{}
	for _, f := range all {
		q.Recovered = q.Recovered && f.recovered
		if _, listed := index[f.MarkerQuery]; !listed {
			index[f.MarkerQuery], q.Queries = len(q.Queries), append(q.Queries, f.MarkerQuery)
		}
	}
	now, since := c.monotonicNow(), map[openTxn]time.Duration{}
	a := c.searchAllLeaders(ctx, q)
	for _, f := range all {
		since[f.openTxn] = now
		if began, waits := before[f.openTxn]; waits {
			since[f.openTxn] = began
		}
		d, known := f.Resolve(a.Found[index[f.MarkerQuery]])
		final := a.Complete || known && f.KnownRevision == 0 || now-since[f.openTxn] >= evidenceWait
		if final && c.leadsWithLongestLog(f.at) && ctx.Err() == nil {
			c.endOrphanedTxn(f, d, known)
		}
	}
	return since
}

// endOrphanedTxn starts to write the marker of an orphaned transaction. The next scan shows whether
// the write has succeeded.
func (c *Coordinator) endOrphanedTxn(f orphanedTxn, d metadata.TxnDecision, known bool) {
	if g, err := f.part.ProducerTxnState(d.ProducerID); err != nil || g != f.guard {
		return
	}
	if !known && !c.abortsReported[f.openTxn] {
		if err := c.reportUncertainAbort(f.log, d.ProducerID, f.first); err != nil {
			c.marker.reportWrite(f.part, err)
			return
		}
		c.abortsReported[f.openTxn] = true
	}
	c.marker.write(f.part, d, &f.guard, int32(min(c.o.Quorum.Term(), math.MaxInt32)), func(err error) {
		if err == nil {
			c.o.Logger.Warn("ended an open transaction that was missing from the cluster metadata", "topic", f.part.Topic(),
				"partition", f.part.Index(), "producer", d.ProducerID, "commit", d.Outcome == metadata.TxnOutcomeCommit,
				"outcome_known", known)
		}
	})
}

func (c *Coordinator) reportUncertainAbort(l replica.LocalLog, producerID, first int64) error {
	return c.o.Set.ReportAbortedTxnLoss(l, incomplete.Range{From: first, To: l.End()}, fmt.Sprintf("a transaction of producer %d was "+
		"aborted, because the restored metadata does not record whether it was committed", producerID))
}

// deferUndecidedReleases filters out the releases for transactions that were ongoing at a metadata
// recovery, as long as the leader of one of their partitions may still need the list of the other
// partitions. seen is the last time at which a partition of such a transaction had no leader.
func (c *Coordinator) deferUndecidedReleases(releases []metadata.Command, seen *time.Duration) []metadata.Command {
	im := c.o.Quorum.Image()
	held := map[string]bool{}
	for k := range metadata.UnsyncedTxnsOf(im).All() {
		for _, p := range k.Partitions {
			if !slices.ContainsFunc(p.Decisions, metadata.TxnDecision.Undecided) {
				continue
			}
			held[k.ID] = true
			if leaderless(im, []metadata.TxnPartition{p.At}) {
				*seen = c.monotonicNow()
			}
		}
	}
	return slices.DeleteFunc(releases, func(cmd metadata.Command) bool {
		release, ok := cmd.(metadata.AddToTxn)
		return ok && held[release.ID] && c.monotonicNow()-*seen < 3*evidenceWait
	})
}
