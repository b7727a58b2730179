package replication

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// A stray is a log that a broker has set aside instead of deleting it, because it may be the last
// copy of its records. It is deleted before its week is over only with a proof that it is not needed.

// StrayRetention says what becomes of a stray.
type StrayRetention int

// The fates. The first two are not final.
const (
	StrayAskLeader StrayRetention = iota // get StrayInfo.Coverage, and call DecideStrayRetention again
	StrayPending                         // call DecideStrayRetention again later
	StrayKeep                            // it stays until a person frees it
	StrayExpire                          // it stays for a week
	StrayDelete                          // it goes now
)

// ReassignmentKind says how a replica has left its broker.
type ReassignmentKind uint8

// The departures.
const (
	NotReassigned ReassignmentKind = iota
	Reassigned
	// ReassignedUnchecked says that the move has left one replica, which it has not copied. Only copying
	// verifies checksums, so that replica may be damaged although it is in sync.
	ReassignedUnchecked
)

// StrayCoverage is a leader's answer to whether the replicas have all records of a stray. They do if the
// leader has committed the stray's last leader epoch up to the stray's end. By the same test a
// follower knows that its log is a prefix of the leader's (KIP-101). Brokers send these values.
type StrayCoverage string

// The answers.
const (
	Covered              StrayCoverage = "held"
	CoveragePending      StrayCoverage = "not yet" // replicas are out of sync
	NotCovered           StrayCoverage = "lacking" // the extra records were probably never acknowledged
	CommittedRecordsLost StrayCoverage = "lost"    // the partition has lost committed records that the stray may have
)

// StrayInfo holds what a broker knows about one of its strays.
type StrayInfo struct {
	Broker      metadata.BrokerID
	HasKeepFile bool
	// ServedInThisRun says that the log was in service in this run of the broker. Why an older one
	// was set aside is not stored.
	ServedInThisRun bool
	// RebuildIndex is the metadata index at which a follower began to copy this log again, or 0.
	// ImageIndex is that of the image behind the fields below. A start replays older images.
	RebuildIndex, ImageIndex uint64

	Partition             *metadata.Partition // nil if the image lacks it
	AllowsUncleanElection bool                // the topic allows unclean elections
	// The broker has itself applied these changes. That the image lacks a replica proves nothing, since
	// a recovery of the metadata may have forgotten it.
	TopicDeleted bool
	Reassignment ReassignmentKind

	Corrupt  bool // its end cannot be read, so the leader cannot be asked
	Coverage StrayCoverage
}

// DecideStrayRetention decides what becomes of a stray. The reason is a clause for the operator.
func DecideStrayRetention(s StrayInfo) (retention StrayRetention, reason string) {
	m, rebuilt := s.Partition, s.RebuildIndex > 0
	deleted := m == nil && s.TopicDeleted && (s.ServedInThisRun || rebuilt)
	switch {
	case s.HasKeepFile:
		return StrayKeep, "it contains a karst.keep file and may be the last copy of its records"
	case rebuilt && s.isOutOfSync() && m.Leader == metadata.NoBroker:
		return StrayPending, "the partition has no leader to copy from, so this log may be the last copy of its records"
	case rebuilt && (s.ImageIndex < s.RebuildIndex || s.isOutOfSync()):
		return StrayPending, "it is the previous log of a replica that is being rebuilt"
	case deleted:
		return StrayDelete, "its topic was deleted"
	case m == nil:
		return StrayExpire, "its topic is not in the cluster metadata, and the broker cannot confirm that the topic " +
			"was deleted"
	case !rebuilt && (!s.ServedInThisRun || s.Reassignment == NotReassigned):
		return StrayExpire, "the records may be missing from the current replicas"
	case s.Corrupt:
		return StrayExpire, "the end of the log cannot be read"
	case s.Coverage == "":
		return StrayAskLeader, "the leader has not confirmed that it has the records in this log"
	case s.Coverage == CommittedRecordsLost && !s.AllowsUncleanElection:
		return StrayKeep, lastCopyReason
	case s.Coverage == CommittedRecordsLost || s.Coverage == NotCovered && !rebuilt:
		return StrayExpire, lastCopyReason
	case rebuilt && len(m.ISR) < 2:
		return StrayExpire, "it is the previous log of a rebuilt replica, kept because only one replica is in sync"
	case rebuilt: // the follower has set aside what the leader lacked, before it replaced the log
		return StrayDelete, "its replica was rebuilt or reassigned"
	case s.Coverage != Covered:
		return StrayPending, "the log will be deleted once all replicas are in sync"
	case s.Reassignment == ReassignedUnchecked:
		return StrayExpire, "a reassignment left only one replica, which was not checked for corruption"
	}
	return StrayDelete, "the current replicas have all its records"
}

const lastCopyReason = "it contains records that the leader is missing, so it may be their last copy"

// isOutOfSync reports whether the broker has a replica of the partition outside the ISR.
func (s StrayInfo) isOutOfSync() bool {
	m := s.Partition
	return m != nil && slices.Contains(m.Replicas, s.Broker) && !slices.Contains(m.ISR, s.Broker)
}
