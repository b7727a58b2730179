package replication

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// Phase says how far a follower has come with its leader. It only ever advances, and may skip some.
type Phase uint8

// The phases, in their order.
const (
	Preparing       Phase = iota // see Begin
	Comparing                    // it fetches, but a log from before a recovery of the metadata first needs CompareBatches
	Matched                      // Prove has succeeded
	Following                    // it has got an Append, and takes every log start of this leader
	AwaitingRebuild              // it lacks old records, and waits for its log to be replaced
)

// Follower is the state of one log under one leader epoch. A new epoch or a new log gets a new one.
//
// The caller reports each change of the metadata to Update, calls Begin while the phase is
// Preparing, and Next before each request. HandleResponse and CompareBatches may read the disk but change
// nothing, so they can run on a copy, without a lock. Their results must go through BeginAction.
type Follower struct {
	Epoch metadata.LeaderEpoch // it never changes

	o     FollowerOptions
	phase Phase

	// leftISR and leftELR tell compareStarts whether the follower can have missed a DeleteRecords. That
	// request waits for the ISR. It does not wait for the ELR, but shows in the leader's agreed start.
	leftISR, leftELR bool // at some time in this epoch, it was outside the ISR, or outside both
	oftenTrimmed     bool // as in View

	// restarting is set while the caller carries out a RestartAtArchive. restarted is set afterwards,
	// even if that has failed: an empty log is then fetched from the leader.
	restarting, restarted bool
	quarantined           *QuarantineRange // the last one
	rebuildAt             time.Time
}

// FollowerOptions are what a Follower needs apart from the metadata.
type FollowerOptions struct {
	Self           metadata.BrokerID
	StartInspector LogStartInspector
	HasStore       bool // the broker can read archives
}

// NewFollower returns the follower of the leader in v.
func NewFollower(o FollowerOptions, v View) Follower {
	f := Follower{Epoch: v.LeaderEpoch, o: o}
	f.Update(v)
	return f
}

// Update takes newer metadata or settings of the same leader epoch.
func (f *Follower) Update(v View) {
	f.leftISR = f.leftISR || !slices.Contains(v.ISR, f.o.Self)
	f.leftELR = f.leftELR || !v.Eligible(f.o.Self)
	f.oftenTrimmed = v.OftenTrimmed
}

// Phase returns the follower's phase.
func (f *Follower) Phase() Phase { return f.phase }

// Paused reports whether the follower sends no request and takes no response now.
func (f *Follower) Paused() bool {
	return f.phase == Preparing || f.phase == AwaitingRebuild || f.restarting
}

// Prepare returns a truncation that must precede the first fetch, or else Ignore, which ends the phase
// Preparing. Only a log without epochs is truncated to the high watermark. Any other keeps its
// records until the leader's epochs show a divergence (KIP-101).
//
// A replica that was the leader, but never compared its log end with another replica's, drops its
// own uncommitted appends. No eligible replica has copied them, and their epoch would make a log
// that lacks committed records look like the longest.
func (f *Follower) Prepare(log LogState, tail *TailState) Action {
	if keepBelow := max(tail.inherited.End, log.HighWatermark); tail.led && log.End > keepBelow {
		return Action{Kind: Truncate, To: keepBelow}
	}
	tail.led = false
	if log.LastEpoch < 0 && log.End > log.HighWatermark {
		return Action{Kind: Truncate, To: log.HighWatermark}
	}
	f.phase = max(f.phase, Comparing)
	return Action{Kind: Ignore}
}

// NextAction returns what to do when a request is due: Wait, RestartAtArchive, CompareBatches or SendFetch.
func (f *Follower) NextAction(log LogState) Action {
	switch {
	case f.Paused():
		return Action{Kind: Wait}
	case f.o.HasStore && !f.restarted && log.Archive.ShouldSkipFetching(log):
		return f.BeginAction(Action{Kind: RestartAtArchive, To: log.Archive.End, LogStart: log.Start})
	case f.phase == Comparing && f.PredatesRecovery(log):
		return Action{Kind: CompareBatches}
	}
	return Action{Kind: SendFetch}
}

// NextFetch returns the next request.
func (f *Follower) NextFetch(log LogState) FetchRequest {
	q := FetchRequest{From: log.End, LastEpoch: log.LastEpoch, Epoch: f.Epoch}
	return q
}

// BeginAction records that an action begins, and returns it. If it may not begin yet, BeginAction returns Quarantine
// or Wait in its place.
func (f *Follower) BeginAction(a Action) Action {
	switch {
	case f.Paused():
		return Action{Kind: Wait}
	case f.NeedsQuarantine(a.Quarantine):
		return Action{Kind: Quarantine, Quarantine: a.Quarantine}
	case a.Kind == ComparisonDone:
		f.phase = max(f.phase, Matched)
	case a.Kind == Append:
		f.phase = Following
	case a.Kind == StopAndRebuild:
		f.phase = AwaitingRebuild
	case a.Kind == RestartAtArchive:
		f.restarting = true
	}
	return a
}

// NeedsQuarantine reports whether k names records that are not copied aside yet.
func (f *Follower) NeedsQuarantine(k QuarantineRange) bool {
	return !k.Empty() && (f.quarantined == nil || *f.quarantined != k)
}

// MarkQuarantined records that a Quarantine has succeeded.
func (f *Follower) MarkQuarantined(k QuarantineRange) { f.quarantined = &k }

// MarkRestarted records that a RestartAtArchive has ended, with or without success.
func (f *Follower) MarkRestarted() { f.restarting, f.restarted = false, true }

// rebuildDelay lets a proposal arrive by which the leader may be taking the follower into the ISR.
const rebuildDelay = time.Second

// CheckRebuild follows a Rebuild, a Refill or a Resign, while the caller applies no metadata. It
// returns Rebuild if the log may be replaced now, which it may not while it could be elected.
// Otherwise it returns Wait. In the phase AwaitingRebuild no response follows, so the caller asks again.
func (f *Follower) CheckRebuild(log LogState, now time.Time) Action {
	if f.phase == AwaitingRebuild && f.rebuildAt.IsZero() {
		f.rebuildAt = now.Add(rebuildDelay)
	}
	if log.Eligible || now.Before(f.rebuildAt) {
		return Action{Kind: Wait, Resign: log.Eligible}
	}
	return Action{Kind: Rebuild}
}
