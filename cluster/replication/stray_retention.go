package replication

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// A stray log is a log that a broker has quarantined instead of deleting it, because it may be the
// last copy of its records. It is deleted in less than a week only if there is evidence that it is
// not needed.

// StrayRetention is the decision on how long a broker retains a stray log. DecideStrayRetention
// makes it as follows:
//
//   - StrayRetentionUntilPruned applies to a log that contains the file karst.keep. The broker
//     creates this file when the partition loses committed records, unless the topic allows unclean
//     elections.
//   - StrayRetentionPending applies to the old log of a rebuilt replica, until the new log is in
//     sync. It also applies to the log of a replica that was reassigned while its broker was
//     fenced, until all replicas are in sync. An ordinary reassignment leaves no stray log.
//   - StrayRetentionDeleteNow applies after that pending period: to the old log of a rebuilt
//     replica if the leader has lost none of its records, and to the log of a reassigned replica if
//     the leader has all its records. Both are also deleted with their topic.
//   - StrayRetentionOneWeek applies to all other stray logs, such as a corrupt log, or a log whose
//     deletion would leave only one replica, which has not been checked for corruption.
type StrayRetention int

// The retention decisions. The first two are not final.
const (
	StrayRetentionAskLeader   StrayRetention = iota // set StrayLogInfo.Coverage from the leader's response, and decide again
	StrayRetentionPending                           // retain the log for now, and decide again later
	StrayRetentionUntilPruned                       // retain the log until an operator prunes it
	StrayRetentionOneWeek                           // delete the log after a week
	StrayRetentionDeleteNow                         // delete the log now
)

// ReassignmentKind indicates whether and how a replica was reassigned away from its broker.
type ReassignmentKind uint8

// The kinds of reassignment.
const (
	ReassignmentNone ReassignmentKind = iota
	ReassignmentCompleted
	// ReassignmentUnchecked means that the reassignment has left a single replica, which existed
	// before. Only replicating a log verifies its checksums, so that replica may be corrupt
	// although it is in sync.
	ReassignmentUnchecked
)

// StrayCoverage is a leader's report on whether the replicas have all records of a stray log. They
// do if the leader has committed the stray log's last leader epoch up to the stray log's end. A
// follower uses the same test to learn that its log is a prefix of the leader's (KIP-101). Brokers
// send these values to each other.
type StrayCoverage string

// The values of StrayCoverage.
const (
	CoverageComplete             StrayCoverage = "held"
	CoveragePending              StrayCoverage = "not yet" // replicas are out of sync
	CoverageIncomplete           StrayCoverage = "lacking" // the extra records were probably never acknowledged
	CoverageCommittedRecordsLost StrayCoverage = "lost"    // the partition has lost committed records that the stray log may have
)

// StrayLogInfo holds what a broker knows about one of its stray logs.
type StrayLogInfo struct {
	Broker      metadata.BrokerID
	HasKeepFile bool
	// ServedInThisRun is set if the log was in service during this run of the broker. The broker
	// does not store why it quarantined a log, so it does not know that for older ones.
	ServedInThisRun bool
	// RebuildIndex is the metadata index at which a follower began to rebuild this log, or 0.
	// ImageIndex is the index of the image from which the fields below come. It can be lower,
	// because a broker replays older images at startup.
	RebuildIndex, ImageIndex uint64

	Partition             *metadata.Partition // nil if the partition is not in the image
	AllowsUncleanElection bool                // the topic allows unclean elections
	// These are set only if the broker has itself applied the deletion or the reassignment. A
	// replica that is merely absent from the image may have been lost in a metadata rollback.
	TopicDeleted bool
	Reassignment ReassignmentKind

	Corrupt  bool // the stray log's end cannot be read, so the leader cannot be asked
	Coverage StrayCoverage
}

// DecideStrayRetention decides how long a stray log is retained. The reason is a clause that is
// shown to the operator.
func DecideStrayRetention(s StrayLogInfo) (retention StrayRetention, reason string) {
	m, rebuilt := s.Partition, s.RebuildIndex > 0
	deleted := m == nil && s.TopicDeleted && (s.ServedInThisRun || rebuilt)
	switch {
	case s.HasKeepFile:
		return StrayRetentionUntilPruned, "it contains a karst.keep file and may be the last copy of its records"
	case rebuilt && s.isOutOfSync() && m.Leader == metadata.NoBroker:
		return StrayRetentionPending, "the partition has no leader to copy from, so this log may be the last copy of its records"
	case rebuilt && (s.ImageIndex < s.RebuildIndex || s.isOutOfSync()):
		return StrayRetentionPending, "it is the previous log of a replica that is being rebuilt"
	case deleted:
		return StrayRetentionDeleteNow, "its topic was deleted"
	case m == nil:
		return StrayRetentionOneWeek, "its topic is not in the cluster metadata, and the broker cannot confirm that the topic " +
			"was deleted"
	case !rebuilt && (!s.ServedInThisRun || s.Reassignment == ReassignmentNone):
		return StrayRetentionOneWeek, "the records may be missing from the current replicas"
	case s.Corrupt:
		return StrayRetentionOneWeek, "the end of the log cannot be read"
	case s.Coverage == "":
		return StrayRetentionAskLeader, "the leader has not confirmed that it has the records in this log"
	case s.Coverage == CoverageCommittedRecordsLost && !s.AllowsUncleanElection:
		return StrayRetentionUntilPruned, lastCopyReason
	case s.Coverage == CoverageCommittedRecordsLost || s.Coverage == CoverageIncomplete && !rebuilt:
		return StrayRetentionOneWeek, lastCopyReason
	case rebuilt && len(m.ISR) < 2:
		return StrayRetentionOneWeek, "it is the previous log of a rebuilt replica, kept because only one replica is in sync"
	case rebuilt: // any records missing on the leader were quarantined before the rebuild
		return StrayRetentionDeleteNow, "its replica was rebuilt or reassigned"
	case s.Coverage != CoverageComplete:
		return StrayRetentionPending, "the log will be deleted once all replicas are in sync"
	case s.Reassignment == ReassignmentUnchecked:
		return StrayRetentionOneWeek, "a reassignment left only one replica, which was not checked for corruption"
	}
	return StrayRetentionDeleteNow, "the current replicas have all its records"
}

const lastCopyReason = "it contains records that the leader is missing, so it may be their last copy"

// isOutOfSync reports whether the broker has a replica of the partition outside the ISR.
func (s StrayLogInfo) isOutOfSync() bool {
	m := s.Partition
	return m != nil && slices.Contains(m.Replicas, s.Broker) && !slices.Contains(m.ISR, s.Broker)
}
