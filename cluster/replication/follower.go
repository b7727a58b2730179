package replication

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// FollowerPhase is a follower's progress with its current leader. A follower starts in
// PhasePreparing, and moves through the other phases in the following order. It never returns to an
// earlier phase, and can skip any phase except PhasePreparing.
//
//   - PhasePreparing: before its first fetch, the follower discards two kinds of uncommitted
//     records. The first is records without a leader epoch. The second is records that it appended
//     as a restarted leader, before it had compared its log with any other replica's.
//   - PhaseComparingBatches: the follower fetches. If its log predates a metadata recovery, it
//     first compares batches with the leader.
//   - PhaseLogsMatched: the batch comparison has succeeded, and the follower fetches.
//   - PhaseFollowing: a fetch response has continued the follower's log. From now on, the follower
//     adopts the leader's log start offset without checking it.
//   - PhaseAwaitingRebuild: the follower is missing old records, so it stops fetching and rebuilds
//     its log.
type FollowerPhase uint8

// The phases, in their order.
const (
	PhasePreparing        FollowerPhase = iota // see Follower.InitialTruncation
	PhaseComparingBatches                      // see Follower.CompareBatches
	PhaseLogsMatched                           // entered by ActionFinishComparison
	PhaseFollowing                             // entered by ActionAppend
	PhaseAwaitingRebuild                       // entered by ActionStopAndRebuild
)

// Follower is the state machine that decides when a follower fetches, truncates or rebuilds its
// log. It covers one log in one leader epoch, so a new epoch or a new log gets a new Follower.
//
// The caller passes each metadata change to Update, calls InitialTruncation while the phase is
// PhasePreparing, and calls NextAction before each request. HandleResponse and CompareBatches may
// read the disk but change no state, so they can run on a copy of the Follower, without a lock.
// Their results must be passed through BeginAction.
type Follower struct {
	Epoch metadata.LeaderEpoch // the leader epoch, which is fixed for this follower

	o     FollowerOptions
	phase FollowerPhase

	// compareStarts uses leftISR and leftELR to decide whether the follower can have missed a
	// DeleteRecords request. That request waits for the ISR. It does not wait for the ELR, but it
	// raises the leader's agreed log start offset.
	leftISR, leftELR bool // whether the replica was outside the ISR, or outside both sets, in this epoch
	oftenTrimmed     bool // as in PartitionView

	// restarting is set while the caller executes an ActionRestartAtArchive. restarted is set
	// afterwards, even after a failure, so that an empty log is then fetched from the leader.
	restarting, restarted bool
	quarantined           *QuarantineRange // the range that was last quarantined
	rebuildAt             time.Time
}

// FollowerOptions are what a Follower needs apart from the metadata.
type FollowerOptions struct {
	Self           metadata.BrokerID
	StartInspector LogStartInspector
	HasStore       bool // the broker can read archives
}

// NewFollower returns the follower of the leader in v.
func NewFollower(o FollowerOptions, v PartitionView) Follower {
	f := Follower{Epoch: v.LeaderEpoch, o: o}
	f.Update(v)
	return f
}

// Update applies newer metadata or settings of the same leader epoch.
func (f *Follower) Update(v PartitionView) {
	f.leftISR = f.leftISR || !slices.Contains(v.ISR, f.o.Self)
	f.leftELR = f.leftELR || !v.IsEligibleLeader(f.o.Self)
	f.oftenTrimmed = v.OftenTrimmed
}

// Phase returns the follower's phase.
func (f *Follower) Phase() FollowerPhase { return f.phase }

// Paused reports whether the follower must currently neither send requests nor handle responses.
func (f *Follower) Paused() bool {
	return f.phase == PhasePreparing || f.phase == PhaseAwaitingRebuild || f.restarting
}

// InitialTruncation returns a truncation that must precede the first fetch. If none is needed, it
// returns ActionIgnore and ends the phase PhasePreparing. Only a log without leader epochs is
// truncated to the high watermark. Any other log keeps its records until the leader's epochs show a
// divergence (KIP-101).
//
// A replica that was the leader, but never compared its log end with another replica's, drops its
// own uncommitted appends. No eligible replica has replicated them, and their epoch would make a
// log that is missing committed records look like the longest.
func (f *Follower) InitialTruncation(log LogState, tail *LogTailVerification) FollowerAction {
	if keepBelow := max(tail.inherited.End, log.HighWatermark); tail.led && log.End > keepBelow {
		return FollowerAction{Kind: ActionTruncate, To: keepBelow}
	}
	tail.led = false
	if log.LastEpoch < 0 && log.End > log.HighWatermark {
		return FollowerAction{Kind: ActionTruncate, To: log.HighWatermark}
	}
	f.phase = max(f.phase, PhaseComparingBatches)
	return FollowerAction{Kind: ActionIgnore}
}

// NextAction returns what to do when a request is due: ActionWait, ActionRestartAtArchive,
// ActionCompareBatches or ActionSendFetch.
func (f *Follower) NextAction(log LogState) FollowerAction {
	switch {
	case f.Paused():
		return FollowerAction{Kind: ActionWait}
	case f.o.HasStore && !f.restarted && log.Archive.ShouldSkipFetching(log):
		return f.BeginAction(FollowerAction{Kind: ActionRestartAtArchive, To: log.Archive.End, LogStart: log.Start})
	case f.phase == PhaseComparingBatches && f.PredatesRecovery(log):
		return FollowerAction{Kind: ActionCompareBatches}
	}
	return FollowerAction{Kind: ActionSendFetch}
}

// NextFetch returns the next request.
func (f *Follower) NextFetch(log LogState) FetchRequest {
	q := FetchRequest{From: log.End, LastEpoch: log.LastEpoch, Epoch: f.Epoch}
	return q
}

// BeginAction records that an action begins, and returns it. If the action may not begin yet, it
// returns ActionQuarantine or ActionWait instead.
func (f *Follower) BeginAction(a FollowerAction) FollowerAction {
	switch {
	case f.Paused():
		return FollowerAction{Kind: ActionWait}
	case f.NeedsQuarantine(a.Quarantine):
		return FollowerAction{Kind: ActionQuarantine, Quarantine: a.Quarantine}
	case a.Kind == ActionFinishComparison:
		f.phase = max(f.phase, PhaseLogsMatched)
	case a.Kind == ActionAppend:
		f.phase = PhaseFollowing
	case a.Kind == ActionStopAndRebuild:
		f.phase = PhaseAwaitingRebuild
	case a.Kind == ActionRestartAtArchive:
		f.restarting = true
	}
	return a
}

// NeedsQuarantine reports whether k contains records that have not been quarantined yet.
func (f *Follower) NeedsQuarantine(k QuarantineRange) bool {
	return !k.Empty() && (f.quarantined == nil || *f.quarantined != k)
}

// MarkQuarantined records that an ActionQuarantine has succeeded.
func (f *Follower) MarkQuarantined(k QuarantineRange) { f.quarantined = &k }

// MarkRestartedAtArchive records that an ActionRestartAtArchive has ended, with or without success.
func (f *Follower) MarkRestartedAtArchive() { f.restarting, f.restarted = false, true }

// rebuildDelay leaves time for a proposal that is already in flight, with which the leader may be
// adding the follower to the ISR.
const rebuildDelay = time.Second

// CheckRebuild is called after an ActionRebuild, an ActionStopAndRebuild or an action with Resign,
// while the caller applies no metadata. It returns ActionRebuild if the log may be rebuilt now, and
// otherwise ActionWait. A log must not be rebuilt while its replica could be elected. In the phase
// PhaseAwaitingRebuild no further response arrives, so the caller must repeat the call itself.
func (f *Follower) CheckRebuild(log LogState, now time.Time) FollowerAction {
	if f.phase == PhaseAwaitingRebuild && f.rebuildAt.IsZero() {
		f.rebuildAt = now.Add(rebuildDelay)
	}
	if log.Eligible || now.Before(f.rebuildAt) {
		return FollowerAction{Kind: ActionWait, Resign: log.Eligible}
	}
	return FollowerAction{Kind: ActionRebuild}
}
