package producer

import (
	"maps"
	"math"

	"github.com/karstlog/karst/protocol/batch"
)

// A log that was ingested from another cluster has the state of that cluster's producers, which
// causes two problems. No local coordinator will end their open transactions, so the leader aborts
// them when the ingest ends. And a local producer may have one of their ids, so that its batches
// would be rejected, or mistaken for retries and dropped.
//
// The log therefore drops those producers where its leader epoch jumps by IngestEpochGap, as it
// does when an ingest ends. The jump is visible in the batches, so followers and recovery arrive at
// the same state. A marker would achieve that too, but it occupies an offset, and some clients pass
// it to the application as a message. The marker of ResetProducerID is therefore used only for the
// case that the jump does not cover: a producer whose transaction is aborted after the jump. Older
// releases also wrote it at the end of every ingest.

// IngestEpochGap is the minimum distance between the leader epochs of an ingested batch and of a
// local one.
const IngestEpochGap = 10_000

// ResetProducerID is the producer id of the abort marker that makes a log drop all producers
// without an open transaction.
const ResetProducerID = math.MaxInt64

// IngestEndMarkers returns the markers that end the ingest of a log with the given producers: an
// abort for each open transaction, and the marker of ResetProducerID if an id is below
// localIDsBelow. Once they are appended, it returns none.
func IngestEndMarkers(producers []Info, localIDsBelow, nowMs int64) (markers []batch.Batch) {
	collides := false
	for _, p := range producers {
		collides = collides || p.ID < localIDsBelow
		if p.TxnFirst >= 0 {
			markers = append(markers, batch.EndTxnMarker(batch.TxnMarker{
				ProducerID: p.ID, ProducerEpoch: p.Epoch, CoordinatorEpoch: max(p.CoordinatorEpoch, 0), Timestamp: nowMs,
			}))
		}
	}
	if collides {
		markers = append(markers, batch.EndTxnMarker(batch.TxnMarker{ProducerID: ResetProducerID, Timestamp: nowMs}))
	}
	return markers
}

// DropIngestedProducers drops the producers if the given leader epoch is at least IngestEpochGap
// above that of the last batch, and reports whether there were any. ApplyBatch and ApplyMarker call
// it themselves. A leader calls it before it looks up a local producer in the state. See
// RecoveryEpochGap for longer jumps.
func (ps *State) DropIngestedProducers(leaderEpoch int32) bool {
	if leaderEpoch >= RecoveryEpochGap && leaderEpoch-RecoveryEpochGap >= ps.leaderEpoch {
		return ps.markProducersFormer()
	}
	before := len(ps.byID)
	if leaderEpoch >= IngestEpochGap && leaderEpoch-IngestEpochGap >= ps.leaderEpoch {
		ps.dropProducers()
	}
	return len(ps.byID) < before
}

// noteLeaderEpoch records the leader epoch of a batch that is about to be applied.
func (ps *State) noteLeaderEpoch(epoch int32) {
	ps.DropIngestedProducers(epoch)
	if epoch >= 0 {
		ps.leaderEpoch = epoch
	}
}

// BackfillLeaderEpoch completes a state from a snapshot of Kafka or of an earlier release, which
// does not include the leader epoch of the last batch. The function find returns that epoch, or -1.
// While the epoch is unknown, the producers count as ingested in every epoch of at least
// IngestEpochGap, because storing a retry twice does less harm than dropping a batch.
func (ps *State) BackfillLeaderEpoch(find func() int32) {
	if ps.leaderEpoch < 0 && len(ps.byID) > 0 {
		ps.leaderEpoch = find()
	}
}

// dropProducers drops all producers except those with an open transaction, whose outcome consumers
// still need.
func (ps *State) dropProducers() {
	maps.DeleteFunc(ps.byID, func(_ int64, p *entry) bool { return p.txnFirst < 0 })
}
