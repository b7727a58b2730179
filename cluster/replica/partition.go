// Package replica runs the partition replicas of one broker. A Set applies each metadata image to
// them. Each replica is a Partition, with a log, a role (leader or follower), a high watermark, and
// the requests that wait for it.
//
// Package replication makes the decisions, and this package executes them. A leader serves records
// through one FollowerSession per follower, and a follower fetches them through one fetcher per
// leading broker. One session carries all partitions between two brokers, and idle partitions cost
// nothing.
//
// Lock order: Set, Partition, then FollowerSession, fetcher or commitlog.Log, which take no other
// lock.
//
// # Replication
//
// Fetches between brokers have Karst-specific tagged fields:
//
//   - 10000 is the follower's synced offset, which karst.durability=fsync needs.
//   - 10001 is the follower's high watermark, which shows a leader that it is missing committed
//     records.
//   - 10002 reports how far the leader has removed tombstones and markers. A follower that has
//     missed one must rebuild its log.
//   - 10003 asks followers for a sync. A dead-letter record must survive the failure of its leader
//     and a power loss, and so must the offsets of a transaction with an fsync partition.
//   - 10004 indicates that the leader may be missing committed records, so that followers
//     quarantine theirs.
//   - 10005 and 10006 let the leader send records ahead of the follower's acknowledgements; see
//     replication.ResponsePipeline and replication.SendAheadSender.
//   - 10007 is the agreed log start offset of either side, and notifies a follower that it is
//     missing old records.
//   - 10008 is the offset below which the leader has dropped the state of idle producers, so that
//     the follower drops it too.
//   - 10009 indicates that the leader has all records that the follower must truncate, so that
//     nothing is lost.
//
// A broker applies its new leaderships first, and holds a follower's fetch until it knows that
// leader epoch. Thousands of rejected fetches would slow down the broker that they are waiting for.
//
// # Leaders and their archive
//
// The leader of a tiered or backed-up partition serves no requests until its log has the end offset
// and the last epoch of the archive, or starts above that end. One empty replica could otherwise
// erase years of records. After a clean election the log has them, and the check reads neither the
// object store nor a segment. Turning tiering and backup off ends the wait. A leader that is
// missing archived records catches up as follows:
//
//   - If the topic is tiered, it discards its log, and continues at the end of the archive with the
//     catalog's epochs and producers.
//   - If the topic is backed up, it truncates to the point of divergence, or to its high watermark
//     if that is lower, and downloads the rest from the object store. Before it truncates committed
//     records, it checks that their replacements can be read.
//   - If the topic is backed up and compacted, it discards its log and downloads the whole archive,
//     because either side may have removed records that the other needs.
//
// A backed-up log with committed records of a later epoch than the archive's last keeps them all,
// and a new archive is started. That happens after a period without the object store, and after a
// metadata recovery, which raises all leader epochs by at least metadata.MinRecoveryEpochJump. After such a
// recovery, a tiered leader also waits for `kctl store claim` if the object store has a catalog
// that is newer than its pointer.
//
// # Ingesting partitions
//
// The leader of an ingesting partition gets its batches from a mirror's source or from a backup,
// with their offsets and leader epochs; see Ingester. It knows nothing else about the source, so
// replication, failover and consumers work as usual. The partition's leader epoch stays above the
// source's, because followers and clients reject a lower one. Ingesting pauses while the ISR is too
// small or 32 MiB are uncommitted. DeleteRecords and CreatePartitions are rejected in each of these
// phases:
//
//   - Running: the leader appends the source's batches. Producers get POLICY_VIOLATION.
//   - Draining: all replicas also sync after every append, and count as synced only when they have
//     saved the log start offset too. Producers get NOT_ENOUGH_REPLICAS, which they retry. The
//     ingest can return to Running.
//   - Ending: the leader closes the ingested transactions. Producers get NOT_ENOUGH_REPLICAS.
//   - Read-only: a partition that was open ingests nothing, and still writes the markers of local
//     transactions. Producers get POLICY_VIOLATION.
//
// An ingest ends in four steps. A new leader repeats the last three.
//
//  1. The leader epoch rises by at least 10,000, so that local records share no epoch with the
//     source.
//  2. The leader aborts the transactions that are open in its log.
//  3. Every replica drops the state of the source's producers where the epoch jumps. Otherwise a
//     local producer's first batch could be dropped as a duplicate. See producer.IngestEndMarkers.
//  4. When all in-sync replicas have synced the log, the leader opens the partition for producers.
//
// A rewind truncates an ingesting partition whose source has lost records. It leaves the leader
// alone in the ISR and stays in the metadata, so each replica truncates however late it returns. A
// replica that has missed two rewinds, or has compacted past the offset, starts again with an empty
// log. See ingest_rewind.go.
package replica

import (
	"cmp"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/durability"
	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/ratelimit"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// Partition is a replica of one partition on this broker.
//
// Invariants:
//
//  1. The role, the leader epoch and the high watermark change only under mu, so that a wait that
//     succeeds has seen a consistent state of all three.
//  2. A leader or a follower appends in the leader epoch of the role that it has read. The log
//     rejects the append once ApplyRole has set a newer epoch.
//  3. log start <= high watermark <= log end, and the high watermark never decreases.
type Partition struct {
	topic *topic
	index int32
	env   *env
	log   *commitlog.Log // nil if the log could not be opened; role.err then holds the reason

	role     atomic.Pointer[role]
	readable atomic.Int64 // total bytes committed since the log was opened; see FetchWaiter
	// confirmedUntil is when this leadership needs its next check; see stillConfirmed. It changes
	// under mu, and is set to 0 before each event that can make the leadership unconfirmed.
	confirmedUntil atomic.Int64
	ackedUnsynced  atomic.Int64 // the end of the last append acknowledged before its sync; see UnsyncedWrites

	appended    atomic.Int64 // total bytes appended since the log was opened
	diagnostics diagnostics
	// savedStart is the log start offset that was last saved on disk. See durableLogStart.
	savedStart atomic.Int64
	// maybeUnconfirmed is set if the leadership may be unconfirmed, so that appends must check it
	// under the lock; see leadershipConfirmer. It changes under mu.
	maybeUnconfirmed atomic.Bool
	// held is set if a handover may be holding writes with acks=1. It changes under mu.
	held atomic.Bool
	// quarantinePending is set while records that the leader is missing have yet to be quarantined.
	quarantinePending atomic.Bool
	formerLossEpoch   int32                     // the epoch of the incomplete.LossPoint in the intact log that this one replaces
	formerEnd         atomic.Pointer[formerEnd] // see data_loss_confirm.go
	// reopenable is set if the partition went offline because its log could not be prepared for its
	// role, which may work later.
	reopenable atomic.Bool
	// pointer is the partition's archive pointer, or nil if it has no archive. awaitsArchive is set
	// while this broker is the elected leader but its log is missing archived records. Both change
	// under Set.applying.
	pointer       atomic.Pointer[metadata.ArchivePointer]
	awaitsArchive atomic.Pointer[archiveCatchUp]

	mu struct {
		sync.Mutex
		commits commitList
		parked  parkedList
		lead    *replication.Leader // set while this broker leads and the log can be used
		peers   []replication.Peer  // the registered brokers among the role's replicas
		tail    replication.LogTailVerification
		cursors []*cursor            // one for each follower's session, while this broker leads
		waits   []*deleteRecordsWait // DeleteRecords requests that wait for the replicas

		roleChanged chan struct{} // nil unless a write is held; see checkHold
	}
}

// diagnostics holds the problems that a replica has observed, for findings, metrics and consumer lag
// reports. It is kept only in memory. Its fields are independent of each other, and are accessed
// without Partition.mu.
type diagnostics struct {
	// differs is set while the scrubber has found records that differ from the leader's.
	differs atomic.Pointer[DivergentRange]
	// aheadOfLeader is set while this follower keeps committed records that its leader is missing,
	// instead of truncating them.
	aheadOfLeader atomic.Pointer[DivergentRange]
	// stuckAt is the offset at which a read last encountered lost records; see reportLostRead.
	stuckAt atomic.Int64
	// throttledRead is nil until karst.replay.bytes.per.second first slows a consumer of this
	// partition.
	throttledRead atomic.Pointer[throttledRead]
	// outOfRange is nil until a read asks for an offset below the log start offset.
	outOfRange atomic.Pointer[outOfRangeReads]
}

// env holds the settings, callbacks and queues that all partitions of a Set share.
type env struct {
	incoming    *atomic.Pointer[metadata.Image] // Set.incoming
	self        metadata.BrokerID
	incarnation func() uuid.UUID // returns this process's registered id; zero before registration
	mono        func() time.Time
	began       time.Time     // the origin of confirmationClock
	maxLag      time.Duration // replica.lag.time.max.ms
	fetchWait   time.Duration // replica.fetch.wait.max.ms
	powerLoss   bool          // see replication.LeaderOptions
	confirmer   leadershipConfirmer
	requestSync func(*commitlog.Log)
	outrunsDisk func(*commitlog.Log) bool // see storage.Dirs.ShouldThrottleCatchUp
	// propose queues an ISR change without blocking. Partition.proposalDone receives the outcome.
	propose func(*Partition, *replication.ISRProposal)
	// synced is called after each sync of a follower's log, to report the sync to the leader.
	synced   func(*Partition)
	failures *taskhealth.Tracker
	impaired func() *impairment.State
	// following reports whether a follower gets records from its leader.
	following func(*Partition) bool
	load      replicationLoad
	// rackOf returns a broker's rack. If it is nil, clients are not sent to followers.
	rackOf                           func(metadata.BrokerID) string
	leaderThrottle, followerThrottle ratelimit.Limiter // outgoing and incoming throttled replication
	reassignmentThrottles            reassignmentThrottles
	// failed is notified of a partition whose log cannot be used any more.
	failed  func(*Partition, error)
	starts  logStartSaver
	ingests ingestQueue

	syncedBefore durability.SyncedTopics // see Options.SyncedBefore

	remote   RemoteStorage // nil without an object store
	catchUps catchUpQueue
}

// role is this broker's role for a partition. It is immutable.
type role struct {
	err   error // why nothing can be served: offline or deleted
	leads bool
	// awaitsArchive is set instead of leads while the leader catches up with the archive.
	awaitsArchive bool
	meta          metadata.Partition
	// epochStart is where the log ended when this broker began to lead.
	epochStart int64
	// takenOver is when this broker last became the leader in place of another replica, or zero.
	takenOver time.Time
}

// noRole is the role of every partition until the first ApplyRole.
var noRole = role{meta: metadata.Partition{Leader: -1, LeaderEpoch: -1}}

func (r *role) notLeaderError() error {
	if r.awaitsArchive {
		return r.unconfirmedError() // naming this broker as leader would make the client retry immediately
	}
	return &NotLeaderError{Leader: r.meta.Leader, Epoch: r.meta.LeaderEpoch}
}

// checkLeader returns an error unless this broker leads.
func (r *role) checkLeader() error {
	if r.err != nil {
		return r.err
	}
	if !r.leads {
		return r.notLeaderError()
	}
	return nil
}

// checkCanServe returns an error unless this broker may serve a consumer. The leader always may. If
// allowFollower is set, a follower may serve it too (KIP-392).
func (r *role) checkCanServe(allowFollower bool) error {
	if allowFollower && r.err == nil && r.meta.LeaderEpoch >= 0 && !r.awaitsArchive {
		return nil
	}
	return r.checkLeader()
}

// checkEpoch compares a client's leader epoch with the current one (KIP-320); -1 skips the check.
func (r *role) checkEpoch(asked metadata.LeaderEpoch) error {
	switch current := r.meta.LeaderEpoch; {
	case asked < 0 || asked == current:
		return nil
	case asked < current:
		return &FencedEpochError{Requested: asked, Current: current, Leader: r.meta.Leader}
	default:
		return &UnknownEpochError{Requested: asked, Current: current}
	}
}

type partitionOptions struct {
	topic      *topic
	index      int32
	env        *env
	log        *commitlog.Log
	openErr    error
	unverified bool // records may be missing at the end of the log
}

func newPartition(o partitionOptions) *Partition {
	p := &Partition{topic: o.topic, index: o.index, env: o.env, log: o.log}
	r := &noRole
	if o.openErr != nil {
		r = &role{meta: r.meta, err: p.offlineError(o.openErr)}
	} else {
		p.savedStart.Store(o.log.Start())
	}
	if o.unverified {
		p.mu.tail = replication.UnverifiedLogTail()
	}
	p.role.Store(r)
	return p
}

// Topic returns the name of the topic.
func (p *Partition) Topic() string { return p.topic.name }

// TopicID returns the id of the topic.
func (p *Partition) TopicID() uuid.UUID { return p.topic.id }

// Index returns the number of the partition in its topic.
func (p *Partition) Index() int32 { return p.index }

func (p *Partition) topicPartition() files.TopicPartition {
	return files.TopicPartition{Topic: p.Topic(), Partition: p.index}
}

// Sibling returns another partition of the same topic, or nil if that is not open on this broker.
func (p *Partition) Sibling(index int32) *Partition { return p.topic.partition(index) }

// Settings returns the topic's effective settings.
func (p *Partition) Settings() *Settings { return p.topic.settings.Load() }

// BatchRules returns the rules for validating a produced batch. The caller copies them and sets Now.
func (p *Partition) BatchRules() *batch.ValidationRules { return &p.topic.settings.Load().Rules }

// Leader returns the leader and the leader epoch as this broker knows them; -1 when there is none.
func (p *Partition) Leader() (metadata.BrokerID, metadata.LeaderEpoch) {
	r := p.role.Load()
	return r.meta.Leader, r.meta.LeaderEpoch
}

// IsRemoved reports whether the topic was deleted or the replica was reassigned to another broker.
// A caller that has cached p must then look the partition up again.
func (p *Partition) IsRemoved() bool {
	switch p.role.Load().err.(type) {
	case *metadata.UnknownTopicIDError, *RemovedError:
		return true
	}
	return false
}

// ApplyRole makes the replica a leader or a follower according to m, the partition's state in the
// metadata image. peers are the registered brokers among the replicas. A state with an older epoch
// than the current one is ignored. When the leadership changes, all waiting requests end: produces
// fail with *NotLeaderError, and fetches read again.
func (p *Partition) ApplyRole(m metadata.Partition, peers ...replication.Peer) {
	p.mu.Lock()
	old := p.role.Load()
	if m.LeaderEpoch < old.meta.LeaderEpoch || m.LeaderEpoch == old.meta.LeaderEpoch && m.PartitionEpoch < old.meta.PartitionEpoch ||
		p.IsRemoved() {
		p.mu.Unlock()
		return
	}
	next := &role{meta: m, leads: m.Leader == p.env.self, err: old.err}
	if next.leads && p.awaitsArchive.Load() != nil {
		next.leads, next.awaitsArchive = false, true
	}
	leadershipChanged := m.LeaderEpoch != old.meta.LeaderEpoch || next.leads != old.leads
	if leadershipChanged && next.err == nil {
		if err := p.log.SetEpoch(int32(m.LeaderEpoch)); err != nil {
			next.err = p.offlineError(err)
		}
	}
	var ended *CommitWait
	var woken []*FetchWaiter
	if leadershipChanged {
		p.diagnostics.aheadOfLeader.Store(nil)
		p.maybeUnconfirmed.Store(!p.mu.tail.Verified()) // before the new role allows appends
		ended = p.mu.commits.take(maxOffset, cmp.Or(next.err, next.notLeaderError()))
		woken = p.mu.parked.all(nil)
		p.dropCursorsLocked(cmp.Or(next.err, next.notLeaderError()))
	}
	p.mu.peers = peers
	next.epochStart, next.takenOver = old.epochStart, old.takenOver
	if leadershipChanged && next.leads && next.err == nil {
		next.epochStart = p.log.End()
		if !old.leads && old.meta.LeaderEpoch >= 0 && len(m.Replicas) > 1 {
			next.takenOver = p.env.mono()
		}
	}
	p.confirmedUntil.Store(0)
	p.role.Store(next)
	p.wakeHeldLocked()
	p.syncToJoinLocked()
	change := p.updateLeaderLocked(next, leadershipChanged)
	committed, more := p.advanceWatermarkLocked(woken, nil)
	waits := p.takeReachedWaitsLocked()
	if leadershipChanged {
		waits = p.endWaitsLocked(cmp.Or(next.err, next.notLeaderError()))
	}
	p.mu.Unlock()
	p.queueProposal(change)
	waits.finish()
	finishCommitWaits(ended)
	finishCommitWaits(committed)
	wakeAll(more)
}

// offlineError wraps err in a *files.OfflineError, unless it already contains one.
func (p *Partition) offlineError(err error) *files.OfflineError {
	if off, ok := errors.AsType[*files.OfflineError](err); ok {
		return off
	}
	return &files.OfflineError{Dir: fmt.Sprintf("%s-%d", p.topic.name, p.index), Err: err}
}

// fail takes the partition offline, or stops it permanently if err indicates that its topic was
// deleted or its replica was reassigned. All waiting requests fail with err.
func (p *Partition) fail(err error) {
	p.mu.Lock()
	if p.IsRemoved() {
		p.mu.Unlock()
		return
	}
	old := p.role.Load()
	p.role.Store(&role{meta: old.meta, leads: old.leads, epochStart: old.epochStart, err: err})
	p.wakeHeldLocked()
	ended := p.mu.commits.take(maxOffset, err)
	woken := p.mu.parked.all(nil)
	p.mu.lead = nil
	p.dropCursorsLocked(err)
	waits := p.endWaitsLocked(err)
	p.mu.Unlock()
	finishCommitWaits(ended)
	wakeAll(woken)
	waits.finish()
	if p.env.failed != nil && old.err == nil {
		p.env.failed(p, err)
	}
}

// isrSize returns the size of the ISR and how many members acks=all requires.
func (p *Partition) isrSize(r *role) (have, want int) {
	return len(r.meta.ISR), r.meta.MinISR(int(p.Settings().Topic.Replication.MinInsyncReplicas))
}
