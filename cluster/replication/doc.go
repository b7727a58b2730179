// Package replication holds the replication state machines of a partition's leader and followers: log end offsets, the high
// watermark, the ISR, and truncation by leader epoch (divergence.go). It is pure: it has no log, network or clock.
//
// Package replica passes events to a Leader or a Follower and executes the results. Neither is safe
// for concurrent use.
//
// A leader has one ISR change in flight at a time. Its proposed members already hold the high
// watermark back, because the controller may elect them as soon as the change commits.
//
// A follower goes through the phases in follower.go. For each response it compares the two logs' ends
// and their starts (log_start.go), and finds the records that only it has (quarantine.go). Follower.decide then
// picks the action. DecideStrayRetention says what becomes of a log that was set aside. docs/architecture.md has
// these rules on one screen.
package replication

import (
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
)

// Member is one incarnation of a broker. ISR proposals name incarnations, so that a restarted broker cannot join on the strength of
// its earlier fetches (KIP-841, KIP-903).
type Member = metadata.Member

// View is what a replica needs from one metadata image: a partition's state and the brokers of its
// replicas. It is immutable.
type View struct {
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
	// ELR lists the eligible leader replicas beside the ISR (KIP-966). They must have all records
	// below the high watermark, so the high watermark must not move while the ELR has members.
	ELR []metadata.BrokerID
	// Ingesting says that the log takes its batches from another cluster; see ingest.go.
	Ingesting bool
	// OftenTrimmed says that DeleteRecords explains a higher log start far better than a wrong
	// retention does. Only a follower needs it.
	OftenTrimmed bool
}

// ViewOf returns what a partition's own metadata says: all but Peers, MinInsync and OftenTrimmed.
func ViewOf(m *metadata.Partition) View {
	return View{
		Leader: m.Leader, LeaderEpoch: m.LeaderEpoch, PartitionEpoch: m.PartitionEpoch, Replicas: m.Replicas, ISR: m.ISR,
		Adding: m.Adding, Removing: m.Removing, ELR: m.ELR, Ingesting: m.Ingest.SourceOwnsLog(),
	}
}

// Eligible reports whether a replica is in the ISR or the ELR: it has all committed records and may lead.
func (v *View) Eligible(id metadata.BrokerID) bool {
	return slices.Contains(v.ISR, id) || slices.Contains(v.ELR, id)
}

// Peer is a registered broker that has a replica of the partition.
type Peer struct {
	Member
	Rack       string
	MayJoinISR bool // neither fenced nor draining: it may enter the ISR (KIP-841)
}

// minISR is the size of the ISR that is required to accept acks=all and to advance the high
// watermark.
func (v *View) minISR() int {
	return metadata.MinISR(v.MinInsync, len(v.Replicas), len(v.Adding), len(v.Removing))
}

// hasMinISR reports whether the committed ISR is large enough for the high watermark to advance.
func (v *View) hasMinISR() bool { return len(v.ISR) >= v.minISR() }

// peer finds the registered incarnation of a broker.
func (v *View) peer(id metadata.BrokerID) (Peer, bool) {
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
