package partition

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// Phase says how far a follower has come with its leader. It only ever advances, and may skip some.
type Phase uint8

// The phases, in their order.
const (
	Preparing Phase = iota // see Begin
	Proving                // it fetches, but a log from before a recovery of the metadata first needs Prove
	Matching               // Prove has succeeded
	Following              // it has got an Append, and takes every log start of this leader
	Refilling              // it lacks old records, and waits for its log to be replaced
)

// Follower is the state of one log under one leader epoch. A new epoch or a new log gets a new one.
//
// The caller reports each change of the metadata to Update, calls Begin while the phase is
// Preparing, and Next before each request. HandleResponse and Prove may read the disk but change
// nothing, so they can run on a copy, without a lock. Their results must go through Take.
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
	setAside              *Keep // the last one
	refillAt              time.Time
}

// FollowerOptions are what a Follower needs apart from the metadata.
type FollowerOptions struct {
	Self     metadata.BrokerID
	Front    Front
	HasStore bool // the broker can read archives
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
func (f *Follower) Paused() bool { return f.phase == Preparing || f.phase == Refilling || f.restarting }

// Begin returns a truncation that must precede the first fetch, or else Ignore, which ends the phase
// Preparing. Only a log without epochs is truncated to the high watermark. Any other keeps its
// records until the leader's epochs show a divergence (KIP-101).
//
// A replica that was the leader, but never compared its log end with another replica's, drops its
// own uncommitted appends. No eligible replica has copied them, and their epoch would make a log
// that lacks committed records look like the longest.
func (f *Follower) Begin(log LogState, tail *Tail) Action {
	if keep := max(tail.inherited.End, log.HighWatermark); tail.led && log.End > keep {
		return Action{Kind: Truncate, To: keep}
	}
	tail.led = false
	if log.LastEpoch < 0 && log.End > log.HighWatermark {
		return Action{Kind: Truncate, To: log.HighWatermark}
	}
	f.phase = max(f.phase, Proving)
	return Action{Kind: Ignore}
}

// Next returns what to do when a request is due: Wait, RestartAtArchive, Prove or Ask.
func (f *Follower) Next(log LogState) Action {
	switch {
	case f.Paused():
		return Action{Kind: Wait}
	case f.o.HasStore && !f.restarted && log.Archive.Skips(log):
		return f.Take(Action{Kind: RestartAtArchive, To: log.Archive.End, LogStart: log.Start})
	case f.phase == Proving && f.PredatesRecovery(log):
		return Action{Kind: Prove}
	}
	return Action{Kind: Ask}
}

// NextFetch returns the next request.
func (f *Follower) NextFetch(log LogState) FetchRequest {
	q := FetchRequest{From: log.End, LastEpoch: log.LastEpoch, Epoch: f.Epoch}
	return q
}

// Take records that an action begins, and returns it. If it may not begin yet, Take returns SetAside
// or Wait in its place.
func (f *Follower) Take(a Action) Action {
	switch {
	case f.Paused():
		return Action{Kind: Wait}
	case f.MustSetAside(a.Keep):
		return Action{Kind: SetAside, Keep: a.Keep}
	case a.Kind == Proven:
		f.phase = max(f.phase, Matching)
	case a.Kind == Append:
		f.phase = Following
	case a.Kind == Refill:
		f.phase = Refilling
	case a.Kind == RestartAtArchive:
		f.restarting = true
	}
	return a
}

// MustSetAside reports whether k names records that are not copied aside yet.
func (f *Follower) MustSetAside(k Keep) bool {
	return !k.Empty() && (f.setAside == nil || *f.setAside != k)
}

// HasSetAside records that a SetAside has succeeded.
func (f *Follower) HasSetAside(k Keep) { f.setAside = &k }

// HasRestarted records that a RestartAtArchive has ended, with or without success.
func (f *Follower) HasRestarted() { f.restarting, f.restarted = false, true }

// refillDelay lets a proposal arrive by which the leader may be taking the follower into the ISR.
const refillDelay = time.Second

// Replace follows a Recopy, a Refill or a Resign, while the caller applies no metadata. It
// returns Recopy if the log may be replaced now, which it may not while it could be elected.
// Otherwise it returns Wait. In the phase Refilling no response follows, so the caller asks again.
func (f *Follower) Replace(log LogState, now time.Time) Action {
	if f.phase == Refilling && f.refillAt.IsZero() {
		f.refillAt = now.Add(refillDelay)
	}
	if log.Eligible || now.Before(f.refillAt) {
		return Action{Kind: Wait, Resign: log.Eligible}
	}
	return Action{Kind: Recopy}
}
