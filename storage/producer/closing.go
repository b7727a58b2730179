package producer

import (
	"math"

	"github.com/karstlog/karst/protocol/batch"
)

// A log that was copied from another cluster remembers that cluster's producers. No coordinator
// here will end their transactions. And a local producer may have one of their ids: its first batch
// would be taken for a retry, acknowledged and dropped. So the leader closes the copied history
// with markers. They are in the log, so followers and recovery arrive at the same state.

// ForgetID is the producer id of the abort marker that makes a log forget its producers. Clients
// skip it like the marker of any producer that they have not seen.
const ForgetID = math.MaxInt64

// ClosingMarkers returns the markers that close a copied log with the given producers: an abort
// for each open transaction, and the marker of ForgetID if an id is below localIDsBelow. Once they
// are appended, it returns none.
func ClosingMarkers(producers []Info, localIDsBelow, nowMs int64) (markers []batch.Batch) {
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
		markers = append(markers, batch.EndTxnMarker(batch.Marker{ProducerID: ForgetID, Timestamp: nowMs}))
	}
	return markers
}

// forget applies the marker of ForgetID. An open transaction stays, because readers need its
// outcome. Only a copy of a copy can have one here.
func (ps *State) forget() {
	for id, p := range ps.byID {
		if p.txnFirst < 0 {
			delete(ps.byID, id)
		}
	}
}
