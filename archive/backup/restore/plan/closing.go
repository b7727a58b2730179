package plan

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// At a cut, each transaction is undecided, or has all its records below the cut. But only some of
// its markers may be. So a restore commits what the point has decided to commit, and aborts what
// else is open.

// Commits returns the markers for those producers of a restored log whose open transaction was
// committed.
func (s Source) Commits(part Part, producers []producer.Info, nowMillis int64) (markers []batch.Batch) {
	for _, p := range producers {
		beforeCut := p.TxnFirst >= 0 && p.TxnFirst < part.Cut.End
		if beforeCut && s.Point != nil && s.Point.Commits(part.ID, p.ID, p.Epoch) {
			markers = append(markers, batch.EndTxnMarker(batch.Marker{
				ProducerID: p.ID, ProducerEpoch: p.Epoch, Commit: true, CoordinatorEpoch: max(p.CoordinatorEpoch, 0),
				Timestamp: nowMillis,
			}))
		}
	}
	return markers
}

// nearIDs is how far from the counter a producer id counts as one of this cluster's.
const nearIDs = 1 << 36

// Aborts returns the markers that end all open transactions, and make the log forget its producers
// if one of them can be a producer of this cluster. That is so for the ids that it gave out before
// its first copy, and for those around its counter, which a backup of its own has.
func Aborts(producers []producer.Info, c *metadata.Copy, nextProducerID, nowMillis int64) []batch.Batch {
	below := c.LocalIDsBelow
	for _, p := range producers {
		if distance := p.ID - nextProducerID; -nearIDs < distance && distance < nearIDs {
			below = producer.ForgetID
		}
	}
	return producer.ClosingMarkers(producers, below, nowMillis)
}

// Stamp joins markers for a log that ends at end. epoch must be one that the backed-up cluster
// never had, because that went on with other records at these offsets.
func Stamp(markers []batch.Batch, end int64, epoch metadata.LeaderEpoch) (batches []byte) {
	for i, b := range markers {
		b.SetBaseOffset(end + int64(i))
		b.SetLeaderEpoch(int32(epoch))
		batches = append(batches, b...)
	}
	return batches
}
