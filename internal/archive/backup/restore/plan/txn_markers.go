package plan

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// In a consistent backup, each transaction is either undecided or has all its records in the
// backup. But a decided transaction may have its markers in only some of its partitions, and a
// restored log with an open transaction would block read_committed consumers indefinitely. Aborting
// every open transaction would split such a transaction. So a restore looks at the transaction
// states in the backup's metadata. It commits the open transactions that the coordinator had
// decided to commit, and aborts all other open ones.

// CommitMarkers returns a commit marker for each producer of a restored log whose open transaction had
// been decided to commit when the backup was made.
func (s SourceBackups) CommitMarkers(part PartitionRanges, producers []producer.Info, nowMillis int64) (markers []batch.Batch) {
	for _, p := range producers {
		beforeBackupEnd := p.TxnFirst >= 0 && p.TxnFirst < part.Base.End
		if beforeBackupEnd && s.Base != nil && s.Base.ShouldCommitOpenTxn(part.ID, p.ID, p.Epoch) {
			markers = append(markers, commitMarker(p, nowMillis))
		}
	}
	return markers
}

func commitMarker(p producer.Info, nowMillis int64) batch.Batch {
	return batch.EndTxnMarker(batch.TxnMarker{
		ProducerID: p.ID, ProducerEpoch: p.Epoch, Commit: true, CoordinatorEpoch: max(p.CoordinatorEpoch, 0),
		Timestamp: nowMillis,
	})
}

// AssignMarkerOffsets gives the markers consecutive offsets, starting at end, and a leader epoch,
// and concatenates them. The backed-up cluster must never have used that epoch, because it later
// wrote different records at these offsets.
func AssignMarkerOffsets(markers []batch.Batch, end int64, epoch metadata.LeaderEpoch) (batches []byte) {
	for i, b := range markers {
		b.SetBaseOffset(end + int64(i))
		b.SetLeaderEpoch(int32(epoch))
		batches = append(batches, b...)
	}
	return batches
}
