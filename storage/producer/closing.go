package producer

import (
	"maps"
	"math"

	"github.com/karstlog/karst/protocol/batch"
)

// A log that was copied from another cluster remembers that cluster's producers, which causes two
// problems. No coordinator here will end their open transactions. And a local producer may get one
// of their ids: its first batch would be taken for a retry, acknowledged and dropped. So when the
// copying ends, the leader appends markers that abort those transactions and make the log forget
// those producers. Because the markers are in the log, followers and recovery arrive at the same
// state.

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

// forgetProducers applies the marker of ForgetID: it drops all producers but those with an open
// transaction, whose outcome readers still need. Only a log that was copied from another copy can
// have an open transaction at this marker.
func (ps *State) forgetProducers() {
	maps.DeleteFunc(ps.byID, func(_ int64, p *entry) bool { return p.txnFirst < 0 })
}
