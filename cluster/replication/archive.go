package replication

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// If a log and its archive in the object store disagree, the archive takes precedence. The archive
// has only committed records, but after an unclean election or a lost disk the new leader may be
// missing them. If that leader accepted writes, its records would reuse archived offsets, and one
// empty replica would erase years of a topic. A leader therefore first checks that its log has the
// archive's last epoch and end offset. If it does not, the leader serves no requests until the log
// has been repaired; see ArchivedRange.RepairAction.
//
// A follower of a tiered topic never replicates records that only the archive has. It discards its
// log and continues at the archive's end.

// ArchivedRange is the range of a partition that the object store holds, according to its archive
// pointer. It is zero if there is no pointer, and also if the topic is neither tiered nor backed up
// any more.
type ArchivedRange struct {
	Start, End int64
	// The leader epoch of offset End-1, or -1 if that record was deleted before it was archived.
	LastEpoch metadata.LeaderEpoch
	Tiered    bool
}

// MatchesLog reports whether a log agrees with the archive up to the archive's end. The function
// epochAt returns the leader epoch of an offset, or -1. It is called only if the log's last epoch
// is not enough to decide.
func (a ArchivedRange) MatchesLog(log LogState, epochAt func(offset int64) metadata.LeaderEpoch) bool {
	switch {
	case max(log.Start, log.LocalStart) >= a.End: // the log and the archive do not overlap
		return true
	case log.End < a.End || log.LastEpoch < a.LastEpoch:
		return false
	case log.LastEpoch == a.LastEpoch, a.LastEpoch < 0:
		return true
	}
	return epochAt(a.End-1) == a.LastEpoch
}

// SupersededByLog reports whether the log of a topic that is backed up, but not tiered, has
// diverged from its archive and has committed records of a later leader epoch. That can happen
// after a metadata recovery, or while the object store was not in use. A backup must never undo
// acknowledged records, so such a log is not truncated. A new archive is started instead, and the
// existing backups keep the old one.
func (a ArchivedRange) SupersededByLog(log LogState, epochAt func(offset int64) metadata.LeaderEpoch) bool {
	return !a.Tiered && log.LastEpoch > a.LastEpoch && epochAt(log.HighWatermark-1) > a.LastEpoch
}

// ArchiveRepairInput describes the log and the archive that RepairAction compares.
type ArchiveRepairInput struct {
	Log LogState
	// EndOf searches the log as in Follower.HandleResponse.
	EndOf func(metadata.LeaderEpoch) EpochEnd
	// Epochs are the leader epochs in the archive, ascending, each with its end offset.
	Epochs []EpochEnd
	// Compacted is set if compaction may have removed records from the log or from the archive.
	Compacted bool
}

// RepairAction returns the action that a leader applies to a log that is missing archived records:
// ActionRestartAtArchive, ActionTruncate or ActionTruncateFully. After the last two, the leader
// downloads the archived records that follow the log's end.
//
// A compacted log is discarded entirely. Compaction may have removed records in favour of those
// that must now be truncated, and the archive may have dropped tombstones that the log needs.
func (a ArchivedRange) RepairAction(in ArchiveRepairInput) FollowerAction {
	to := a.commonPrefixEnd(in)
	switch {
	case a.Tiered: // records that were deleted before the divergence stay deleted
		return FollowerAction{Kind: ActionRestartAtArchive, To: a.End, LogStart: max(a.Start, min(in.Log.Start, to))}
	case in.Compacted || to <= a.Start || to < in.Log.LocalStart:
		return FollowerAction{Kind: ActionTruncateFully, To: a.Start}
	}
	return FollowerAction{Kind: ActionTruncate, To: to}
}

// commonPrefixEnd returns an offset below which the log and the archive agree. It stops at the high
// watermark, because above it, mirrored records can differ although their leader epochs are equal;
// see ingest.go.
func (a ArchivedRange) commonPrefixEnd(in ArchiveRepairInput) int64 {
	for _, e := range slices.Backward(in.Epochs) {
		if own := in.EndOf(e.Epoch); own.Epoch == e.Epoch {
			return min(own.End, e.End, in.Log.HighWatermark)
		}
	}
	return 0
}

// ShouldSkipFetching reports whether an empty follower should skip the archived records with
// ActionRestartAtArchive instead of fetching them (KIP-1023). If the object store is down, the
// follower fetches as usual.
func (a ArchivedRange) ShouldSkipFetching(log LogState) bool {
	return log.Start == log.End && a.EndsBeyondLog(log)
}

// EndsBeyondLog reports whether the archive of a tiered partition ends beyond the log, so that
// ActionRestartAtArchive would move a follower forward. The follower then loses nothing, even in
// the ISR: each of its records is either in the archive or superseded by it.
func (a ArchivedRange) EndsBeyondLog(log LogState) bool { return a.Tiered && log.End < a.End }
