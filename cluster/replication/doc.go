// Package replication holds the state machines of a partition's leader and followers. They track
// log end offsets, the high watermark and the ISR, and decide when a follower fetches, truncates or
// rebuilds its log. The package performs no I/O and reads no clock.
//
// Package replica passes events to a Leader or a Follower and executes the results. Neither type is
// safe for concurrent use. How data loss is detected and reported across packages is described in
// storage/incomplete.
//
// # Terms
//
//   - A replica is eligible while it is in the ISR or among the eligible leader replicas (ELR,
//     KIP-966). It has all committed records and may be elected.
//   - A follower quarantines records by copying or moving them into a stray log, which the broker
//     retains but does not serve. [StrayRetention] describes how long a stray log is retained.
//   - To rebuild its log, a follower resigns from the ISR and the ELR, quarantines the entire log,
//     and replicates the partition again. A broker with a new disk also loses its eligibility, but
//     has nothing to quarantine.
//   - A metadata recovery is a run of `kctl cluster recover`. The metadata may then be older than
//     the logs; see metadata_recovery.go.
//
// # Leaders
//
// A [Leader] has one ISR change in flight at a time. The proposed members already hold the high
// watermark back, because the controller may elect them as soon as the change commits. A leader
// also verifies after a restart that no records are missing at the end of its log
// (leader_verify_log.go), and needs regular confirmation that it has not been replaced
// (leader_confirm.go).
//
// # Followers
//
// A [Follower] is created for each log and each leader epoch, and advances through the phases that
// [FollowerPhase] lists. For each fetch response it compares the ends of the two logs
// (divergence.go) and their start offsets (log_start.go), and finds the records that only it has
// (quarantine.go).
//
// Only the leader advances a partition's log start offset, in response to retention or a
// DeleteRecords request. The followers then adopt the new value, which is called the agreed log
// start offset. If this offset falls inside a batch, the whole batch remains on disk. In a log that
// Kafka or an older release has written, a follower may have advanced its start offset
// independently of the leader. Such an offset does not count as agreed, because the follower may
// have deleted records that the other replicas still have.
//
// The leader also determines which records belong at the end of the log. Each follower adjusts its
// own log to match, which can require it to discard records. If the leader has lost records that
// might have been committed, the follower first quarantines its own copy of them.
//
// For each fetch response, [Follower.HandleResponse] chooses the action of the first case that
// applies:
//
//  1. The follower is eligible, and its log diverges from the leader's below its high watermark. It
//     keeps its log (ActionRejectTruncation), unless the log predates a metadata recovery. This
//     case does not arise after an unclean election, which leaves no follower eligible.
//  2. The leader is missing records above the agreed log start offset, and the topic's retention is
//     not known yet. The follower fetches again later (ActionRetryFetch).
//  3. The ends of the logs match, but the follower is missing unexpired records above the agreed
//     log start offset. It stops fetching and rebuilds its log (ActionStopAndRebuild).
//  4. The leader is missing unexpired records above the agreed log start offset, and the follower
//     has been eligible throughout this leader epoch, so it cannot have missed a DeleteRecords
//     request. It takes over the leadership (ActionTakeOverLeadership). A follower that might have
//     missed such a request instead treats the records as lost by the leader, quarantines them, and
//     continues with the cases below.
//  5. The follower's metadata is stale, or the leader's log has just changed. The follower fetches
//     again later (ActionWait).
//  6. The leader has the next record that the follower needs only in the object store, or has
//     deleted it. The follower deletes its own records, which is no reason to quarantine them. It
//     resumes after the records in the object store (ActionRestartAtArchive), or at the leader's
//     log start offset (ActionTruncateFully).
//  7. Compaction has removed a tombstone or transaction marker that the follower never fetched, or
//     the logs diverge within compacted records. The follower rebuilds its log (ActionRebuild).
//  8. The logs diverge. The follower uses leader epochs to find the point of divergence, and
//     truncates its log there (ActionTruncate).
//  9. The logs match. The follower appends the records (ActionAppend).
package replication

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// Member is one incarnation of a broker. ISR proposals identify incarnations, so that a restarted
// broker cannot join because of fetches from before its restart (KIP-841, KIP-903).
type Member = metadata.Member

// PartitionView is what a replica needs from one metadata image: a partition's state and the
// brokers of its replicas. It is immutable.
type PartitionView struct {
	Leader         metadata.BrokerID
	LeaderEpoch    metadata.LeaderEpoch
	PartitionEpoch metadata.PartitionEpoch
	Replicas       []metadata.BrokerID
	ISR            []metadata.BrokerID // as committed in the metadata log
	Adding         []metadata.BrokerID // the replicas that a reassignment adds
	Removing       []metadata.BrokerID // the replicas that a reassignment removes
	// Peers are the registered brokers among Replicas, in any order.
	Peers []Peer
	// MinInsync is min.insync.replicas of the topic, from the same image, or 0 if it is not set.
	MinInsync int
	// ELR lists the eligible leader replicas outside the ISR (KIP-966). They must have all records
	// below the high watermark, so the high watermark must not advance while the ELR has members.
	ELR []metadata.BrokerID
	// Ingesting is set while the log gets its batches from a mirror or a restore; see ingest.go.
	Ingesting bool
	// OftenTrimmed is set if a higher log start offset is far more likely to come from
	// DeleteRecords than from a wrong retention setting. Only a follower needs it.
	OftenTrimmed bool
}

// PartitionViewOf returns the PartitionView of a partition's metadata. It sets all fields except
// Peers, MinInsync and OftenTrimmed.
func PartitionViewOf(m *metadata.Partition) PartitionView {
	return PartitionView{
		Leader: m.Leader, LeaderEpoch: m.LeaderEpoch, PartitionEpoch: m.PartitionEpoch, Replicas: m.Replicas, ISR: m.ISR,
		Adding: m.Adding, Removing: m.Removing, ELR: m.ELR, Ingesting: m.Ingest.SourceOwnsLog(),
	}
}

// IsEligibleLeader reports whether a replica is in the ISR or the ELR: it has all committed records
// and may lead.
func (v *PartitionView) IsEligibleLeader(id metadata.BrokerID) bool {
	return slices.Contains(v.ISR, id) || slices.Contains(v.ELR, id)
}

// Peer is a registered broker that has a replica of the partition.
type Peer struct {
	Member
	Rack       string
	MayJoinISR bool // the broker is neither fenced nor draining (KIP-841)
}

// minISR is the size of the ISR that is required to accept acks=all and to advance the high
// watermark.
func (v *PartitionView) minISR() int {
	return metadata.MinISR(v.MinInsync, len(v.Replicas), len(v.Adding), len(v.Removing))
}

// hasMinISR reports whether the committed ISR is large enough for the high watermark to advance.
func (v *PartitionView) hasMinISR() bool { return len(v.ISR) >= v.minISR() }

// peer finds the registered incarnation of a broker.
func (v *PartitionView) peer(id metadata.BrokerID) (Peer, bool) {
	for _, p := range v.Peers {
		if p.Broker == id {
			return p, true
		}
	}
	return Peer{}, false
}

// EpochEnd is a leader epoch and where it ends in some log: the offset after its last record.
type EpochEnd struct {
	Epoch metadata.LeaderEpoch
	End   int64
}
