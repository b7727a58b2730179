package producer

import (
	"maps"
	"math"

	"github.com/karstlog/karst/protocol/batch"
)

// A log that was copied from another cluster remembers that cluster's producers, which causes two
// problems. No coordinator here will end their open transactions, so the leader aborts them when
// the copy ends. And a local producer may have one of their ids: its batches would be refused, or
// taken for retries and dropped. So the log forgets those producers where its leader epoch jumps by
// IngestEpochGap, as it does when a copy ends. The jump is in the batches, so followers and recovery
// arrive at the same state. A marker would do that too, but it takes an offset, and some clients
// hand it to the application as a message. The marker of ResetProducerID is therefore only for what the
// jump does not reach: a producer whose transaction is aborted after the jump. Older releases also
// wrote it at the end of every copy.

// IngestEpochGap is the least distance between the leader epochs of a copied batch and of a local one.
const IngestEpochGap = 10_000

// ResetProducerID is the producer id of the abort marker that makes a log forget its producers.
const ResetProducerID = math.MaxInt64

// IngestEndMarkers returns the markers that close a copied log with the given producers: an abort
// for each open transaction, and the marker of ResetProducerID if an id is below localIDsBelow. Once they
// are appended, it returns none.
func IngestEndMarkers(producers []Info, localIDsBelow, nowMs int64) (markers []batch.Batch) {
	collides := false
	for _, p := range producers {
		collides = collides || p.ID < localIDsBelow
		if p.TxnFirst >= 0 {
			markers = append(markers, batch.EndTxnMarker(batch.Marker{
				ProducerID: p.ID, ProducerEpoch: p.Epoch, CoordinatorEpoch: max(p.CoordinatorEpoch, 0), Timestamp: nowMs,
			}))
		}
	}
	if collides {
		markers = append(markers, batch.EndTxnMarker(batch.Marker{ProducerID: ResetProducerID, Timestamp: nowMs}))
	}
	return markers
}

// DropIngested forgets the producers if the given leader epoch is IngestEpochGap or more above that of the
// last batch, and reports whether there were any. Apply and ApplyMarker do so themselves. A leader
// calls it before it asks the state about a local producer. See RecoveryEpochGap for longer jumps.
func (ps *State) DropIngested(leaderEpoch int32) bool {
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
	ps.DropIngested(epoch)
	if epoch >= 0 {
		ps.leaderEpoch = epoch
	}
}

// BackfillLeaderEpoch completes a state from a snapshot of Kafka or of an earlier release, which
// lacks the leader epoch of the last batch. The function find returns that epoch, or -1. While the
// epoch is unknown, the producers count as copied in every epoch from IngestEpochGap on, because a retry
// that is stored twice does less harm than a batch that is dropped.
func (ps *State) BackfillLeaderEpoch(find func() int32) {
	if ps.leaderEpoch < 0 && len(ps.byID) > 0 {
		ps.leaderEpoch = find()
	}
}

// dropProducers drops all producers but those with an open transaction, whose outcome readers
// still need.
func (ps *State) dropProducers() {
	maps.DeleteFunc(ps.byID, func(_ int64, p *entry) bool { return p.txnFirst < 0 })
}
