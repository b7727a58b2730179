package replication

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Leader is the state machine of a partition's leader. It tracks the replicas during one leader
// epoch.
//
// Invariants:
//
//  1. The high watermark is at most the committable end of every member of the maximal ISR: the
//     committed ISR plus all proposed members that may still be committed (KIP-497). A replica's
//     committable end is its log end, or its synced end with karst.durability=fsync.
//  2. The high watermark advances only while the committed ISR has min(min.insync.replicas,
//     replicas) members (KIP-966), and never decreases.
//  3. One proposal is in flight at a time. A proposal with an uncertain outcome counts until the
//     partition epoch has changed: by then it was either applied or never will be.
//  4. Only fetches from a follower's registered incarnation count.
type Leader struct {
	self   Member
	view   PartitionView
	maxLag time.Duration

	began            time.Time
	confirmWindow    time.Duration
	controllerAt     time.Time // when the controller last confirmed the leadership; zero: never
	unconfirmedSince time.Time // when CheckLeadership first found the leadership unconfirmed; zero if confirmed
	verification     logEndVerification
	holds            []time.Time // when each hold of writes ends, oldest first; see HoldWrites

	end          int64 // the end offset of the leader's own log
	committable  int64 // the end of the leader's log that counts for the high watermark
	epochStart   int64 // the log's end when the leadership began
	hw           int64
	adoptedStart int64      // the highest agreed log start offset that a follower has reported
	followers    []follower // all replicas but this one, in the order of PartitionView.Replicas

	impaired func() *impairment.State // may be nil

	open     []openProposal // ISR changes proposed in this partition epoch that may still apply
	inFlight bool           // a proposal awaits its response
	applied  bool           // a proposal was applied, but the new image has not arrived
	retryAt  time.Time      // no ISR change is proposed before this time
}

// openProposal is an ISR change that may have been applied, or may still be. Once an attempt has
// had an uncertain outcome, the proposal stays open even if a later attempt with the same ISR is
// rejected.
type openProposal struct {
	isr     []Member
	unknown bool
}

// follower is what the leader knows of one other replica.
type follower struct {
	broker      metadata.BrokerID
	incarnation uuid.UUID // the broker's registered incarnation; zero: not registered
	mayJoinISR  bool
	committed   bool // member of the committed ISR
	proposed    bool // member of the ISR in an open proposal

	end, committable, logStart int64 // offsets in the follower's log; -1 until its first fetch in this leader epoch
	synced                     int64 // the offset up to which the follower has synced its log; see SyncedEnd
	// mustSync is the offset up to which the follower must sync its log to join the ISR. It is 0
	// until the follower has caught up. See syncedToJoin.
	mustSync int64
	caughtUp time.Time
	// targetEnd was the leader's log end at targetSetAt. A follower that reaches targetEnd counts
	// as caught up as of targetSetAt.
	targetEnd   int64
	targetSetAt time.Time

	extraRecords   extraRecordsKind
	lastEpoch      metadata.LeaderEpoch // the epoch of the follower's last batch; set with extraRecords
	fetchedAt      time.Time            // when the follower's fetch request last included this partition
	session        Session              // nil before the follower's first fetch in this epoch, and after RecordFollowerLeftSession
	earlierContact FollowerContact      // the last contact through the follower's earlier sessions
}

// LeaderOptions is the state with which a leadership begins.
type LeaderOptions struct {
	Self Member
	View PartitionView
	// End is the log end offset. Committable is the end that counts for the high watermark: End, or
	// the synced end with karst.durability=fsync.
	End, Committable int64
	HighWatermark    int64         // the last high watermark that this replica knew
	MaxLag           time.Duration // replica.lag.time.max.ms
	FetchWait        time.Duration // replica.fetch.wait.max.ms
	Now              time.Time
	// Tail records whether the end of this replica's log has been compared with another replica's.
	// The Leader updates it. Nil counts as verified.
	Tail      *LogTailVerification
	LastEpoch metadata.LeaderEpoch // the leader epoch of the log's last batch
	// PowerLoss is set if this broker has started after a power loss or a failed sync.
	PowerLoss bool
	// Impaired returns the controller's latest list of impaired brokers and links. If it is nil,
	// nothing is impaired.
	Impaired func() *impairment.State
}

// NewLeader begins the leadership of o.View.LeaderEpoch.
func NewLeader(o LeaderOptions) (*Leader, LeaderActions) {
	if o.Tail == nil {
		o.Tail = &LogTailVerification{}
	}
	o.Tail.beginLeadership(EpochEnd{Epoch: o.LastEpoch, End: o.End})
	l := &Leader{
		began: o.Now, confirmWindow: confirmWindow(o.FetchWait),
		verification: logEndVerification{tail: o.Tail, initial: *o.Tail, powerLoss: o.PowerLoss, lastEpoch: o.LastEpoch},
		self:         o.Self, view: o.View, maxLag: o.MaxLag, impaired: o.Impaired,
		end: o.End, committable: o.Committable, epochStart: o.End, hw: o.HighWatermark,
	}
	l.updateFollowers(o.Now)
	return l, l.computeEffects(false, o.Now)
}

// LeaderActions is what the caller must do after an event of the leader's state machine.
type LeaderActions struct {
	// HighWatermark is the current value. Set it on the log first, then notify waiters.
	HighWatermark int64
	Advanced      bool // this event has moved the high watermark
	// Propose, if set, must be sent to the controller immediately, without blocking under a lock.
	// Report the outcome with ProposalDone.
	Propose *ISRProposal
}

// ISRProposal is a proposed change of the ISR. It is applied only if the partition still has the
// given leader epoch and partition epoch.
type ISRProposal struct {
	LeaderEpoch    metadata.LeaderEpoch
	PartitionEpoch metadata.PartitionEpoch
	ISR            []Member    // in the order of the replicas
	Successor      *Member     // if set, this member of ISR becomes the leader
	Changes        []ISRChange // the followers that join or leave, for logs and metrics
	// LossReported is set if the data loss report of a metadata recovery already covers any records
	// that Successor is missing.
	LossReported bool
}

// ISRChange describes one follower that joins or leaves the ISR.
type ISRChange struct {
	Broker metadata.BrokerID
	Reason ISRChangeReason
}

// ISRChangeReason is why a follower joins or leaves the ISR.
type ISRChangeReason int

// The reasons for an ISR change. ISRReasonCaughtUp adds a follower, and the others remove one.
const (
	ISRReasonCaughtUp    ISRChangeReason = iota
	ISRReasonLagging                     // the follower has not caught up for replica.lag.time.max.ms
	ISRReasonNotFetching                 // the follower has not fetched for replica.lag.time.max.ms
	ISRReasonLostRecords                 // the follower fetches from below the high watermark
	NumISRChangeReasons                  // the number of reasons
)

// String is the reason's name in metrics and logs.
func (r ISRChangeReason) String() string {
	return [NumISRChangeReasons]string{"caught_up", "lagging", "silent", "lost_records"}[r]
}

// ProposalOutcome is the result of a proposal.
type ProposalOutcome int

// The outcomes of a proposed ISR change.
const (
	ProposalApplied   ProposalOutcome = iota // committed; Update brings the new ISR, or has already done so
	ProposalRejected                         // certainly not applied, and never will be
	ProposalUncertain                        // the change may have been applied, or may still be
)

// Update applies a newer PartitionView of the same leader epoch. It ignores a view with an older
// partition epoch.
func (l *Leader) Update(v PartitionView, now time.Time) LeaderActions {
	if v.LeaderEpoch != l.view.LeaderEpoch || v.PartitionEpoch < l.view.PartitionEpoch {
		return l.computeEffects(false, now)
	}
	if v.PartitionEpoch > l.view.PartitionEpoch {
		l.open, l.applied = nil, false // inFlight stays set until the response arrives
		l.holds = nil
	}
	l.view = v
	l.updateFollowers(now)
	return l.computeEffects(true, now)
}

// updateFollowers updates the list of followers from the view. It keeps the state of those whose
// incarnation is unchanged.
func (l *Leader) updateFollowers(now time.Time) {
	var usual [4]follower // space to build the new list, which then replaces the old one
	next := usual[:0]
	for _, id := range l.view.Replicas {
		if id == l.self.Broker {
			continue
		}
		p, _ := l.view.peer(id)
		f := follower{broker: id, incarnation: p.Incarnation, end: -1, committable: -1, logStart: -1}
		if old := l.follower(id); old != nil && (old.incarnation == p.Incarnation || p.Incarnation.IsZero()) {
			f = *old
		}
		was := f.committed
		f.incarnation, f.mayJoinISR = p.Incarnation, p.MayJoinISR
		f.committed = slices.Contains(l.view.ISR, id)
		if f.committed && !was && f.end < 0 {
			f.caughtUp, f.fetchedAt = now, now // the follower gets replica.lag.time.max.ms to fetch
		}
		if eligible := l.view.IsEligibleLeader(id); !eligible && f.extraRecords != committedOnIneligible {
			f.extraRecords = noExtraRecords
		} else if eligible && f.end >= 0 { // an eligible follower has matched this log, which verifies its end
			*l.verification.tail = LogTailVerification{}
		}
		f.proposed = l.isProposed(id)
		next = append(next, f)
	}
	l.followers = append(l.followers[:0], next...)
}

func (l *Leader) isProposed(id metadata.BrokerID) bool {
	for _, p := range l.open {
		if slices.ContainsFunc(p.isr, func(m Member) bool { return m.Broker == id }) {
			return true
		}
	}
	return false
}

func (l *Leader) follower(id metadata.BrokerID) *follower {
	for i := range l.followers {
		if l.followers[i].broker == id {
			return &l.followers[i]
		}
	}
	return nil
}

// RecordAppend records the leader's log end, and the end that counts for the high watermark.
func (l *Leader) RecordAppend(end, committable int64) (hw int64, advanced bool) {
	l.end, l.committable = max(l.end, end), max(l.committable, committable)
	advanced = l.advanceHighWatermark()
	return l.hw, advanced
}

// FollowerFetchState is the state that a follower reports in a fetch.
type FollowerFetchState struct {
	Member
	// End is the offset that the follower fetches from. It has all records below it, which the
	// caller has checked against the leader's epochs.
	End int64
	// Committable is the follower's end that counts for the high watermark: End, or its synced end with
	// karst.durability=fsync.
	Committable   int64
	Synced        int64 // the offset up to which the follower has synced its log; -1: not reported
	LeaderSynced  int64 // the offset up to which the leader has synced its log
	LogStart      int64 // the follower's log start offset
	HighWatermark int64 // the follower's high watermark; 0: not reported
	AgreedStart   int64
	Session       Session
}

// IsRegisteredFollower reports whether m is the registered incarnation of a broker that has a
// replica. Only fetches from such a process count.
func (l *Leader) IsRegisteredFollower(m Member) bool {
	f := l.follower(m.Broker)
	return f != nil && (f.incarnation == m.Incarnation && !m.Incarnation.IsZero())
}

// RecordFetch records a follower's fetch. The caller must first call RecordAppend with the log's
// end. A fetch changes nothing if IsRegisteredFollower is false for it, or if its offset is beyond
// the leader's log end. The fetches of one follower must be recorded in the order in which it sent
// them.
func (l *Leader) RecordFetch(x FollowerFetchState, now time.Time) LeaderActions {
	f := l.follower(x.Broker)
	if f == nil || !l.IsRegisteredFollower(x.Member) || x.End > l.end {
		return l.computeEffects(false, now)
	}
	f.end, f.committable, f.logStart = x.End, min(x.Committable, x.End), x.LogStart
	f.synced = min(x.Synced, x.End)
	l.setSyncTargetForJoin(f, x.LeaderSynced)
	f.extraRecords, f.fetchedAt = noExtraRecords, now
	f.setSession(x.Session)
	if l.view.IsEligibleLeader(f.broker) {
		*l.verification.tail = LogTailVerification{}
	}
	if f.targetSetAt.IsZero() || f.committable >= f.targetEnd {
		if !f.targetSetAt.IsZero() && f.targetSetAt.After(f.caughtUp) {
			f.caughtUp = f.targetSetAt
		}
		f.targetEnd, f.targetSetAt = l.end, now
	}
	if f.committable >= l.end {
		f.caughtUp = now
	}
	return l.computeEffects(true, now)
}

// Tick checks for followers that have fallen behind. Call it a few times per
// replica.lag.time.max.ms.
func (l *Leader) Tick(now time.Time) LeaderActions {
	for i := range l.followers { // a session does not repeat an idle partition, but its follower is still caught up
		if f := &l.followers[i]; f.committable >= l.end {
			f.caughtUp = later(f.caughtUp, f.lastContact().Received)
		}
	}
	return l.computeEffects(true, now)
}

// ProposalDone records the outcome of the proposal in flight.
func (l *Leader) ProposalDone(p *ISRProposal, o ProposalOutcome, now time.Time) LeaderActions {
	l.inFlight = false
	if o != ProposalApplied {
		l.retryAt = now.Add(proposalBackoff)
	}
	if p.PartitionEpoch != l.view.PartitionEpoch || p.LeaderEpoch != l.view.LeaderEpoch {
		return l.computeEffects(true, now) // a newer image has already resolved the proposal
	}
	l.applied = o == ProposalApplied
	i := slices.IndexFunc(l.open, func(q openProposal) bool { return slices.Equal(q.isr, p.ISR) })
	switch {
	case i < 0:
	case o == ProposalUncertain:
		l.open[i].unknown = true
	case o == ProposalRejected && !l.open[i].unknown:
		l.open = slices.Delete(l.open, i, i+1)
		for j := range l.followers {
			l.followers[j].proposed = l.isProposed(l.followers[j].broker)
		}
	}
	return l.computeEffects(true, now)
}

// proposalBackoff is the backoff after a proposal that was not applied. A newer image usually arrives meanwhile.
const proposalBackoff = 100 * time.Millisecond

// computeEffects advances the high watermark. If propose is set, it also checks whether the ISR
// should change.
func (l *Leader) computeEffects(propose bool, now time.Time) LeaderActions {
	e := LeaderActions{Advanced: l.advanceHighWatermark()}
	if propose {
		e.Propose = l.proposeISR(now)
	}
	e.HighWatermark = l.hw
	return e
}

// advanceHighWatermark moves the high watermark to the lowest log end among the committed and the
// proposed ISR members, unless the ISR is too small.
func (l *Leader) advanceHighWatermark() bool {
	if !l.view.hasMinISR() || len(l.view.ELR) > 0 {
		return false
	}
	to := l.committable
	for i := range l.followers {
		f := &l.followers[i]
		if f.committed || f.proposed {
			to = min(to, f.committable)
		}
	}
	if to <= l.hw {
		return false
	}
	l.hw = to
	return true
}
