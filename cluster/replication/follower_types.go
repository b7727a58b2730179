package replication

import (
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/incomplete"
)

// LogState describes the offsets and epochs of a follower's own log.
type LogState struct {
	Start, End, HighWatermark int64
	LastEpoch                 metadata.LeaderEpoch // the last batch's epoch; -1 if there is none
	Eligible                  bool                 // the replica is in the ISR or the ELR
	Ingesting                 bool                 // as in PartitionView

	HasOpenTxn       bool  // the log has a transaction that is open, or whose marker is not committed
	CompactedBelow   int64 // below this offset, compaction has dropped superseded records
	InheritedVersion int64 // the Version of the last FollowerAction.InheritRemovals; 0 after a restart or a truncation

	LocalStart int64 // records below this offset are only in the archive; 0 may stand for Start
	Archive    ArchivedRange
	Mark       incomplete.Mark

	AgreedStart      int64 // the agreed log start offset; see log_start.go
	RetentionUnknown bool  // the topic's effective retention is not known yet
}

// FetchRequest is a follower's fetch request for one partition.
type FetchRequest struct {
	From      int64
	LastEpoch metadata.LeaderEpoch // the leader epoch of the follower's last batch, or -1
	Epoch     metadata.LeaderEpoch // the follower's current leader epoch
}

// FetchResponse is the leader's response to a FetchRequest.
type FetchResponse struct {
	Request FetchRequest
	Failure FetchFailure
	// Diverging is set when the leader's log diverges from the follower's: the largest epoch at or below the follower's last one that
	// the leader has, and where it ends there (KIP-595).
	Diverging     *EpochEnd
	HighWatermark int64
	LogStart      int64 // also set with FetchFailureOutOfRange and FetchFailureMovedToArchive
	LeaderEnd     int64 // with FetchFailureOutOfRange only
	AgreedStart   int64 // set whenever LogStart is
	MustRebuild   bool  // see LogStartDecision
	Removals      CompactionRemovals
	LossPoint     incomplete.LossPoint // of the leader's log
	// Unverified is set, with Diverging, if the leader has not compared its log with another
	// replica's yet.
	Unverified bool
	// LeaderHasTail is set, with Diverging, if the leader has all the offsets that the follower
	// drops, so that the follower merely fetches them again; see Leader.MustDropUncommitted.
	LeaderHasTail bool
	// FirstBase and FirstEnd are the offsets of the first batch; both 0 if there is none.
	FirstBase, FirstEnd int64
}

// FetchFailure is the reason why a fetch failed.
type FetchFailure int

// The fetch failures that a follower handles.
const (
	FetchFailureNone              FetchFailure = iota
	FetchFailureOutOfRange                     // From lies outside the leader's log
	FetchFailureLeaderUnavailable              // not the leader, an older or newer epoch, an unknown topic, or a failed disk
	// FetchFailureMovedToArchive means that From lies between the leader's log start offset and its
	// local log start offset.
	FetchFailureMovedToArchive
)

// FollowerAction is what the caller must do next for a follower's log.
type FollowerAction struct {
	Kind ActionKind
	// To is the offset to truncate to, or to restart at.
	To int64
	// Quarantine holds the records that must be quarantined first.
	Quarantine QuarantineRange
	// LossPoint comes from the leader. The caller stores it in the log before an ActionAppend
	// writes anything.
	LossPoint incomplete.LossPoint
	// HighWatermark and LogStart are the leader's. After an ActionAppend the caller sets both on
	// the log. It caps the high watermark at the log's new end, and the log start at the high
	// watermark.
	HighWatermark, LogStart int64
	// AgreedStart is the offset up to which LogStart counts as agreed. The leader may have lost the
	// records between the two, and a later leader that still has them must not delete them.
	AgreedStart int64
	// InheritRemovals describes the tombstones and markers that the leader's compaction has
	// removed. The caller must store it in the log before an ActionAppend writes anything, and also
	// if the ActionAppend has no records.
	InheritRemovals CompactionRemovals
	// Resign marks an ActionWait that lasts until the replica has left the ISR and the ELR, because
	// it is missing committed records or its metadata is stale. The caller asks the controller to
	// remove the replica from both.
	Resign bool
}

// ActionKind is the kind of a FollowerAction.
type ActionKind int

// The kinds of actions. After ActionAppend, ActionTruncate, ActionTruncateFully, ActionIgnore and
// ActionFinishComparison, the caller calls Follower.NextAction immediately.
const (
	ActionAppend        ActionKind = iota // write the bytes, if there are any
	ActionTruncate                        // truncate the log at To, and drop the epochs that begin at or after it
	ActionTruncateFully                   // drop the whole log and begin at To
	ActionWait                            // wrong leader or epoch; retry after a backoff or a metadata change
	ActionIgnore                          // a stale response
	// ActionRejectTruncation means that committed records from To on would be lost. The caller
	// reports that, keeps the log, and fetches again later.
	ActionRejectTruncation
	ActionRebuild // quarantine the whole log and begin an empty one, once Follower.CheckRebuild allows it
	// ActionRestartAtArchive drops the whole log and continues at To, the archive's end, with the
	// leader epochs and producer state that the archive has there. The new log start is LogStart.
	ActionRestartAtArchive
	// ActionStopAndRebuild is ActionRebuild for a log that is missing old records. The follower
	// must stop fetching immediately.
	ActionStopAndRebuild
	ActionRetryFetch         // like ActionWait, but the leader must respond again even if nothing has changed
	ActionTakeOverLeadership // replace the leader, which is missing old records; otherwise like ActionRetryFetch
	ActionSendFetch          // send Follower.NextFetch
	ActionCompareBatches     // call Follower.CompareBatches
	ActionFinishComparison   // the batch comparison is over, and leader epochs decide the rest
	ActionQuarantine         // quarantine FollowerAction.Quarantine, and call Follower.MarkQuarantined; otherwise like ActionRetryFetch
)
