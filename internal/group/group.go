// Package group implements the coordinator's side of a consumer group as a state machine. It tracks
// the members, the generation, who may commit offsets, and the committed offsets. It also defines
// the record formats of __consumer_offsets.
//
// Durable state changes in only one way: decide, write, apply. Decide handles a request, and
// returns the responses and the records to write. The driver (package coordinator) appends the
// records to the group's partition of __consumer_offsets, and passes them to Apply once they are
// committed. Loading a group after a failover is therefore Apply over the log, followed by
// ResumeAsCoordinator. Transient state (the joins of a running rebalance, sessions and parked
// calls) changes immediately in Decide and Tick. As in Kafka, it is lost with the coordinator:
// members notice at their next request and rejoin.
//
// The package is pure: it has no clock, no I/O and no goroutines. The driver calls a Group from one
// goroutine (or under one lock), passes both clocks to each call, and checks NextDeadline
// afterwards.
//
// Consumer, share and streams groups replace the classic protocol with a Membership, and share the
// rest of this package.
//
// For offsets that are committed in transactions, see TxnCommitRequest, ApplyTxn and EndTxn.
//
// # The classic protocol
//
// The states are the same as in Kafka:
//
//   - Empty: a join starts a rebalance, and any client may commit offsets. They expire after the
//     retention period, counted from when the last member left or from the commit, whichever is
//     later.
//   - PreparingRebalance: joins wait for the other members. Syncs and heartbeats get
//     REBALANCE_IN_PROGRESS. Members of the current generation may still commit.
//   - CompletingRebalance: syncs wait until the leader's assignments are committed, and offset
//     commits get REBALANCE_IN_PROGRESS. An unchanged join gets the same response again. A new
//     rebalance starts on any other join, when a member leaves, and when a sync does not arrive or
//     cannot be written.
//   - Stable: a rebalance starts on a join from the leader, on a changed join, and when a member
//     joins, leaves or times out. Only the offsets of topics that no member subscribes to expire.
//   - Dead: the group does not exist, or its tombstone is being written.
//
// A rebalance of an Empty group waits for group.initial.rebalance.delay.ms, and repeats that delay
// while new members arrive, up to the rebalance timeout. Any other rebalance waits until all
// members have rejoined and no reserved member id (KIP-394) is outstanding. Members that have not
// rejoined after the longest rebalance timeout are removed, but a static member (KIP-345) stays
// until its session expires. A static member that returns without its member id gets a new one, and
// the old id is fenced. That causes no rebalance if the group is Stable and the protocol and the
// topics are unchanged.
//
// A session expires session.timeout.ms after the last heartbeat, commit, sync or JoinGroup
// response, on the monotonic clock. It is suspended while the member waits for a response, and
// restarts after a failover.
//
// The group's metadata record is written with the leader's assignments, when a static member is
// replaced in a Stable group, and when the group becomes Empty. A new coordinator continues with
// the last generation that was written. Members of a newer generation get ILLEGAL_GENERATION and
// rejoin.
package group

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// ClockReading is one reading of the wall clock and the monotonic clock.
type ClockReading struct {
	Mono time.Duration // monotonic: for sessions and rebalances, which a wall clock step must not end
	Wall int64         // milliseconds since 1970: times in records
}

// Config holds the broker's group settings. It does not change while a Group uses it.
type Config struct {
	MinSession        time.Duration             // group.min.session.timeout.ms
	MaxSession        time.Duration             // group.max.session.timeout.ms
	InitialDelay      time.Duration             // group.initial.rebalance.delay.ms
	MaxSize           int                       // group.max.size, in members
	MaxMetadataLength int                       // offset.metadata.max.bytes; Kafka counts UTF-16 units
	Loaders           map[Type]MembershipLoader // the types that are served besides TypeClassic
	// Image returns the current metadata without blocking. nil: new partitions get no offsets.
	Image func() *metadata.Image
}

// DefaultConfig returns Kafka's defaults.
func DefaultConfig() Config {
	return Config{
		MinSession: 6 * time.Second, MaxSession: 30 * time.Minute, InitialDelay: 3 * time.Second,
		MaxSize: 1<<31 - 1, MaxMetadataLength: 4096,
	}
}

// CallID identifies a call that must get exactly one reply, immediately or later. The coordinator
// chooses it. It is not zero, and is unique among the pending calls.
type CallID uint64

// WriteID identifies the records of one decision until they are committed or rejected. Zero means
// that there is no write.
type WriteID uint64

// Decision is what the coordinator must do after a call to a Group.
type Decision struct {
	Replies []Reply  // to send now; may include replies to other members' parked calls
	Write   WriteID  // if not zero: append Records, then call OnWriteCommitted or OnWriteRejected, exactly once
	Records []Record // append as one batch, before the records of any later decision of this group
	// Producer is set when Records belong to a transaction. The batch then carries that producer's
	// id. Once the batch is committed, the coordinator passes each record to ApplyTxn instead of
	// Apply. It calls EndTxn when the transaction's marker is committed.
	Producer *Producer
	Job      *BackgroundJob // if not nil: call its Run outside the lock, then FinishJob
	Caller   CallID         // the call that caused a Membership's write; other calls wait too
}

// Reply is the result of one call: a Response, or Err if the call as a whole is rejected.
type Reply struct {
	Ticket   CallID
	Response Response
	Err      error
}

// Group is the state of one group id: its committed offsets and its members under the classic
// protocol (KIP-62, KIP-345, KIP-394).
//
// Invariants, which the simulation checks after every step:
//  1. A commit is accepted only from a member of the current generation, or from a non-member while
//     the group has no members.
//  2. Members hold responses of only one generation, and the generation never decreases while the
//     group exists.
//  3. Offset and Offsets return what was passed to Apply, never what is in flight.
//  4. A member has at most one parked call, and every ticket gets exactly one reply.
type Group struct {
	id             string
	conf           *Config
	committed      offsetTable       // the committed offsets
	stored         storedMembership  // the committed records about the membership
	classic        classic           // the classic protocol's state in memory
	writes         writesInFlight    // decided but not yet applied
	txnOffsets     pendingTxnOffsets // offsets of open transactions
	runner         membershipRunner  // the members, if the group is not classic
	activity       activityTracker   // the current activity
	loggedActivity activityTracker   // the activity according to the committed records
	tracked        trackedTopics
	reset          resetState
}

// storedMembership is the group's membership according to the committed records.
type storedMembership struct {
	exists  bool
	typ     Type      // of the newest record that is not a tombstone
	meta    *Metadata // the classic group's metadata record; nil if there is none
	records compactRecords
}

func (s *storedMembership) apply(r Record) {
	switch r := r.(type) {
	case *MetadataRecord:
		s.exists, s.meta = false, nil
		if r.Metadata != nil {
			s.exists, s.meta, s.typ = true, r.Metadata, TypeClassic
		}
	case *MembershipRecord:
		s.records.set(r.RecordKey, r.Value)
		if r.Value != nil {
			s.typ = recordTypes[r.Type].groupType
		}
	}
}

// New returns a group that does not exist yet. It responds like an unknown group until a request
// creates it.
func New(id string, c *Config) *Group {
	g := &Group{id: id, conf: c, classic: newClassic()}
	g.runner.g = g
	return g
}

// ID is the group id.
func (g *Group) ID() string { return g.id }

// Apply updates the group from a committed record. Records come in log order, both during loading
// and afterwards. A record of another group, or a record that is applied twice, does no harm.
func (g *Group) Apply(r Record) {
	switch r := r.(type) {
	case *OffsetRecord:
		tp := TopicPartition{r.Topic, r.Partition}
		g.committed.set(tp, r.Offset)
		g.txnOffsets.supersede(tp)
	default:
		g.stored.apply(r)
	}
	g.loggedActivity.replay(r)
	if g.committed.count == 0 && !g.stored.exists && g.stored.records.Len() == 0 { // the group is deleted
		g.loggedActivity = activityTracker{}
	}
}

// ResumeAsCoordinator makes this broker the group's coordinator. Call it after applying all records
// that were in the log when the broker became the leader. The sessions of the stored members start
// now, so the time of the failover does not make them expire.
func (g *Group) ResumeAsCoordinator(now ClockReading) {
	g.runner.load(now, &g.stored)
	if g.conf.Image != nil {
		g.tracked = trackedTopics{counts: g.loggedCounts(), stale: true}
	}
	g.activity = activityTracker{Activity: g.loggedActivity.Activity, hasMembers: g.loggedActivity.Joined}
	g.updateActivity(now)
}

// resumeClassic starts the classic protocol at a stored generation.
func (g *Group) resumeClassic(now ClockReading, m *Metadata) {
	c := &g.classic
	c.protocolType, c.protocol, c.leader, c.generation, c.since = m.ProtocolType, m.Protocol, m.Leader, m.Generation, m.StateTime
	for i := range m.Members {
		c.insert(memberFromRecord(&m.Members[i], m.Protocol, now))
	}
	if len(c.members) > 0 {
		c.state = Stable
	}
	c.collectSubscriptions()
	if len(c.members) > 0 && c.leader == "" { // see MembershipStep.DowngradeToClassic
		g.rebalance(&step{now: now}, rebalanceCause{kind: CauseDowngrade})
	}
	g.updateDeadline()
}

// Decide handles a request. The Decision holds the records to write and the response, unless the
// request has to wait.
func (g *Group) Decide(now ClockReading, t CallID, r Request) Decision {
	g.updateActivity(now)
	defer g.updateActivity(now)
	s := &step{now: now, ticket: t}
	if sync, ok := r.(*SyncRequest); ok && g.keepsOldPosition(now, sync.MemberID) {
		s.reject(t, ErrIllegalGeneration)
		return s.out
	}
	if g.runner.decide(s, r) {
		return s.out
	}
	var err error
	switch r := r.(type) {
	case *JoinRequest:
		err = g.join(s, r)
	case *SyncRequest:
		err = g.sync(s, r)
	case *HeartbeatRequest:
		err = g.heartbeat(s, r)
	case *LeaveRequest:
		err = g.leave(s, r)
	case *CommitRequest:
		err = g.commitOffsets(s, r)
	case *TxnCommitRequest:
		err = g.txnCommit(s, r)
	case *DeleteOffsetsRequest:
		err = g.deleteOffsets(s, r)
	case *DropOffsetsRequest:
		err = g.dropOffsets(s, r)
	case *RestoreOffsetsRequest:
		g.restoreOffsets(s, r)
	case *DismissLossesRequest:
		err = g.dismissLosses(s, r)
	case *LiveResetRequest:
		err = g.liveReset(s, r)
	case *MarkResetFetchedRequest:
		err = g.markResetFetched(s, r)
	case *DeleteRequest:
		err = g.delete(s)
	}
	if err != nil {
		s.reject(t, err)
	}
	return s.out
}

// OnWriteCommitted responds to the calls that waited for write w. The coordinator calls it after
// passing every record of w to Apply.
func (g *Group) OnWriteCommitted(now ClockReading, w WriteID) Decision {
	s := &step{now: now}
	if f := g.endWrite(w); f != nil {
		s.out.Replies = f.held
		g.completeWrite(s, w, f)
	}
	return s.out
}

// OnWriteRejected notifies the group that the log did not accept the records of w. The calls that
// waited for them fail with err. Later writes that build on w fail too: the coordinator must drop
// those for which IsWriteInFlight has become false.
func (g *Group) OnWriteRejected(now ClockReading, w WriteID, err error) Decision {
	s := &step{now: now}
	if f := g.endWrite(w); f != nil {
		g.failWrite(s, w, f, err)
		g.tracked.stale, g.tracked.resumeAt = true, now.Mono+countsRetryBackoff
		if f.fromMembership {
			g.runner.rollBack(s, w, err)
		}
	}
	return s.out
}

// OnWriteTimedOut notifies the group that the records of w are in the log, but were not committed
// within offsets.commit.timeout.ms. The calls that waited fail with err. Apply and OnWriteCommitted
// follow if the records are committed later.
func (g *Group) OnWriteTimedOut(now ClockReading, w WriteID, err error) Decision {
	s := &step{now: now}
	if f := g.writes.open[w]; f != nil {
		g.failWrite(s, w, f, err)
	}
	return s.out
}

// Close fails every waiting call with err, in the order of their tickets, because this broker no
// longer coordinates the group. The Group must not be used afterwards.
func (g *Group) Close(err error) []Reply {
	s := &step{}
	for _, t := range g.pendingTickets() {
		s.reject(t, err)
	}
	return s.out.Replies
}

// IsRemovable reports whether the group has no stored state, no members and no writes in flight.
func (g *Group) IsRemovable() bool {
	return !g.exists() && !g.stored.exists && len(g.writes.open) == 0 && len(g.txnOffsets.byProducer) == 0
}

// exists reports whether clients can see the group. It is false while the group's tombstone is being written.
func (g *Group) exists() bool {
	if g.runner.members != nil || len(g.classic.members) > 0 || len(g.classic.reserved) > 0 || g.classic.state != Empty {
		return true
	}
	return g.writes.deleting == 0 && (g.stored.exists && !g.stored.meta.onlyCounts() || g.committed.count > 0)
}

// step holds the time, the ticket and the output of one call to the state machine.
type step struct {
	now    ClockReading
	ticket CallID
	out    Decision
}

func (s *step) respond(t CallID, a Response) {
	if t != 0 {
		s.out.Replies = append(s.out.Replies, Reply{Ticket: t, Response: a})
	}
}

func (s *step) reject(t CallID, err error) {
	if t != 0 {
		s.out.Replies = append(s.out.Replies, Reply{Ticket: t, Err: err})
	}
}
