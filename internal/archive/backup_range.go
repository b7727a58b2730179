package archive

import (
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// This file defines how a backup chooses the offset at which it ends in each partition. These end
// offsets are consistent if every transaction is either undecided or has all its records below
// them, and if no group's committed offset lies above them.
//
// The controller gets consistent end offsets without stopping producers. It opens a short window,
// between two Raft barriers, in which no PrepareTxn and no CompleteTxn takes effect
// (NoTxnEndedBetween). In that window each leader picks an offset between its high watermark and
// its log end offset (LeaderLogPosition.BackupEndOffset), first for the internal topics and then
// for the others. That is sufficient for these reasons:
//
//   - A producer requests a commit only when all its records and offsets are acknowledged. So the
//     records of a decided transaction were below the high watermarks before the window.
//   - A marker is written only after PrepareTxn. So no transaction that is undecided in the
//     backup's metadata has a marker below the end offsets.
//   - A completed transaction had its markers committed before the window. A marker may have been
//     lost in a power loss since then. In that case the metadata still has the outcome, and the
//     leader chooses no offset until it has rewritten the marker.
//   - A prepared transaction may be missing some markers. Its producer cannot begin the next
//     transaction before CompleteTxn, so the open transaction with that producer id is the prepared
//     one (Backup.ShouldCommitOpenTxn).
//   - A committed offset or a share group's state in an internal topic refers to records that were
//     committed before it was written, and so before the end offsets of the other topics were
//     chosen.
//   - If a partition's leader epoch is unchanged after the window, the partition has had no other
//     leader.
//
// The guarantee does not cover transactions in mirrored partitions, which another cluster decides.

// LeaderLogPosition is the state of a leader's log at the moment when the leader chooses a backup's
// end offset.
type LeaderLogPosition struct {
	HighWatermark, End int64
	// HighWatermarkMayLag indicates that this leader is new, and that a previous leader may have
	// had a higher high watermark.
	HighWatermarkMayLag bool
	// HasTxnOutcome indicates that the metadata still holds the outcome of a completed transaction
	// for this partition. The transaction's marker may have been lost and rewritten, in which case
	// it may still be above the high watermark.
	HasTxnOutcome bool
}

// BackupEndOffset returns the offset at which the backup ends in this partition. It prefers the
// high watermark, because the upload must wait until all records below that offset are replicated,
// and the tail of the log may stay unreplicated while replicas are down.
func (p LeaderLogPosition) BackupEndOffset() int64 {
	if p.HighWatermarkMayLag || p.HasTxnOutcome {
		return p.End
	}
	return p.HighWatermark
}

// NoTxnEndedBetween reports whether no transaction was decided or completed between two metadata images
// of one broker. While a backup's offsets are chosen, the controller holds back the commands that
// end transactions, but a deposed controller can still forward such a command.
func NoTxnEndedBetween(before, after *metadata.Image) bool {
	return metadata.LastTxnEndIndex(before) == metadata.LastTxnEndIndex(after)
}

// UploadTarget asks a leader to upload a partition exactly up to the offset End.
type UploadTarget struct {
	metadata.PartitionID
	Epoch metadata.LeaderEpoch // the epoch of the leader that chose End
	End   int64
}

// UploadReport is the result that a leader sends to the controller for one partition, after it has
// uploaded the partition up to a backup's end offset.
type UploadReport struct {
	UploadTarget
	Start   int64 // the log start offset when the backup's end offset was chosen
	Pointer metadata.ArchivePointer
	Failure string // why the leader could not choose an end offset or upload the records
}

// ToBackupRange converts a leader's report into the partition's entry in a backup. im is the
// metadata image taken right after all leaders chose their offsets. If the entry is Lagging, reason
// explains why. For a partition whose leader has not reported, use an UploadReport with only the
// partition's id and a Failure.
func (r UploadReport) ToBackupRange(im *metadata.Image) (c BackupRange, reason string) {
	p := metadata.ArchivesOf(im).Pointer(r.Topic, r.Partition)
	if r.Pointer.Committed.Compare(p.Committed) > 0 {
		p = r.Pointer
	}
	c = BackupRange{PartitionID: r.PartitionID, Start: min(max(r.Start, p.Start), r.End), End: r.End, Pointer: p}
	t, ok := im.TopicByID(r.Topic)
	switch {
	case r.Failure != "":
		reason = r.Failure
	case !ok || int(r.Partition) >= len(t.Partitions) || t.Partitions[r.Partition].LeaderEpoch != r.Epoch:
		reason = "the partition's leader changed during the backup"
	case c.Start < c.End && p.End != c.End:
		reason = fmt.Sprintf("the partition's archived records end at offset %d, but the backup ends at offset %d",
			p.End, c.End)
	default:
		return c, ""
	}
	return BackupRange{PartitionID: r.PartitionID, Start: p.Start, End: p.End, Pointer: p, Lagging: true}, reason
}

// ShouldCommitOpenTxn reports whether a restore must commit the transaction that a producer has
// open in a partition at the backup's end. epoch is the producer epoch of the transaction's
// records. The restore aborts every other open transaction.
func (p *Backup) ShouldCommitOpenTxn(id metadata.PartitionID, producerID int64, epoch int16) bool {
	if c, ok := p.PartitionRange(id); !ok || c.Lagging { // the log ends early, so it may have an earlier transaction open
		return false
	}
	for t := range p.Image.ActiveTxns() {
		if t.State == metadata.TxnPrepareCommit && t.ProducerID == producerID && t.HasPartition(metadata.TxnPartition(id)) {
			return metadata.UnsyncedTxnsOf(p.Image).PreparedDecision(t).CoversProducer(producerID, epoch)
		}
	}
	return false
}

// ChooseBackup returns the newest backup that was made at or before atMillis, or the newest of all
// if atMillis is 0. It skips partial backups unless partial is true.
func ChooseBackup(backups []BackupHeader, atMillis int64, partial bool) (BackupHeader, bool) {
	fit := slices.DeleteFunc(slices.Clone(backups), func(h BackupHeader) bool {
		return h.Partial && !partial || atMillis != 0 && h.TimeMillis > atMillis
	})
	if len(fit) == 0 {
		return BackupHeader{}, false
	}
	return slices.MaxFunc(fit, CompareBackups), true
}
