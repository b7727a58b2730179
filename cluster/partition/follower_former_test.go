package partition

import (
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/storage/mark"
)

func TestDecisionsAreTheFormerOnes(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	oneIn := func(n int) bool { return r.IntN(n) == 0 }
	offset := func() int64 { return 5 * r.Int64N(9) }
	seldom := func() int64 { return offset() * (r.Int64N(4) / 3) }
	epoch := func() metadata.LeaderEpoch {
		return []metadata.LeaderEpoch{-1, 1, 2, 3, afterRecovery, afterRecovery + 60}[r.IntN(6)]
	}
	someBreak := func() mark.Break {
		return mark.Break{Epoch: int32(seldom() / 10), Offset: offset(), Holes: mark.Range{From: seldom(), To: seldom()}}
	}
	spell := func() spelled {
		letters := make([]byte, r.IntN(5))
		for i := range letters {
			letters[i] = "aaab.?"[r.IntN(6)]
		}
		return spelled(letters)
	}
	seen := map[ActionKind]int{}
	for range 2_000_000 {
		log := LogState{
			Start: offset(), HighWatermark: offset(), LastEpoch: epoch(), Eligible: oneIn(2), Copying: oneIn(6),
			Undecided: oneIn(6), Compacted: seldom(), CopiedAt: r.Int64N(3) - 1, LocalStart: seldom(),
			Archive: Archived{Start: offset(), End: offset(), Tiered: oneIn(5)}, Mark: mark.Mark{Break: someBreak()},
			AgreedStart: seldom(), Unsettled: oneIn(8),
		}
		log.End = log.Start + offset()
		front := tens{keptFrom: seldom()}
		if oneIn(10) {
			front.err = errors.New("damaged")
		}
		c := StartCheck{oneIn(3), oneIn(3), oneIn(2), oneIn(3), oneIn(3), front}
		f := &Follower{
			Epoch: max(1, epoch()), o: FollowerOptions{Front: front}, phase: Matching,
			leftISR: !c.StayedInISR, leftELR: !c.StayedEligible, needed: c.Needed, oftenTrimmed: c.OftenTrimmed,
		}
		if c.Accepted {
			f.phase = Following
		}
		a := FetchResponse{
			To: f.NextFetch(log), Failure: Failure(max(0, r.IntN(9)-5)), HighWatermark: offset(), LogStart: offset(),
			LeaderEnd: offset(), AgreedStart: AgreedStart{seldom(), oneIn(2)}, Refill: oneIn(8),
			Removals: Removals{seldom(), r.Int64N(3) - 1}, Break: someBreak(), Unverified: oneIn(4), HasTail: oneIn(4),
			FirstBase: offset(), FirstEnd: seldom(),
		}
		if a.Failure == None && oneIn(2) {
			a.Diverging = &EpochEnd{epoch(), offset()}
		}
		if oneIn(50) {
			a.To.From++
		}
		own := EpochEnd{epoch(), offset()}
		endOf := func(e metadata.LeaderEpoch) EpochEnd { return EpochEnd{min(e, own.Epoch), own.End + int64(e%3)} }
		got, want := f.HandleResponse(a, log, endOf), c.Review(former{f}.HandleResponse(a, log, endOf), a, log)
		if oneIn(5) {
			mine, theirs := spell(), spell()
			log.Start, log.End = 0, 10*int64(len(mine))
			got, _ = f.Prove(log, mine.sample, theirs.sample)
			if want, _ = (former{f}).Prove(log, mine.sample, theirs.sample); want.Kind == Ignore {
				want.Kind = Proven
			}
		}
		if want.Kind != Append { // nothing else reads it
			want.Break = mark.Break{}
		}
		if seen[got.Kind]++; got != want {
			t.Fatalf("%+v\n%+v\n%+v\n got %+v\nwant %+v", c, log, a, got, want)
		}
	}
	for kind := Append; kind <= TakeOver; kind++ {
		if seen[kind] < 1000 {
			t.Errorf("only %d actions of kind %d", seen[kind], kind)
		}
	}
}

// former decides in three passes.
type former struct{ *Follower }

func (f former) HandleResponse(a FetchResponse, log LogState, endOf func(metadata.LeaderEpoch) EpochEnd) Action {
	action := f.chooseAction(a, log, endOf)
	var recoveredAt int64
	if action.removesFrom(log) < log.End && !log.Copying && f.Epoch >= recoverySign && !a.HasTail {
		recoveredAt = endOf(min(log.LastEpoch, f.Epoch-repeatedRecoverySign)).End
	}
	action.Keep, action.Break = a.formerKeep(action, log, recoveredAt), a.Break
	return action
}

func (f former) chooseAction(a FetchResponse, log LogState, endOf func(metadata.LeaderEpoch) EpochEnd) Action {
	if a.To != f.NextFetch(log) {
		return Action{Kind: Ignore}
	}
	switch {
	case a.Failure == Elsewhere:
		return Action{Kind: Wait}
	case a.Failure == OutOfRange:
		return protectCommitted(f.handleOutOfRange(a, log), log)
	case a.Failure == MovedToArchive:
		return log.Archive.handleMovedToArchive(a, log)
	case a.Diverging != nil:
		to := divergencePoint(*a.Diverging, log, endOf)
		if a.overtakenByRetention(log) && !a.Removals.breaksCompactedLog(to, log) {
			return guardDropOfDeleted(Action{Kind: Truncate, To: to}, log)
		}
		return f.removeFrom(to, a, log)
	case a.Removals.missedBy(log):
		return recopyAction(a, log)
	case a.straddlesLogEnd(log):
		return f.removeFrom(a.FirstBase, a, log)
	}
	return Action{
		Kind: Append, HighWatermark: a.HighWatermark, LogStart: a.LogStart, AgreedStart: a.startToAgree(log),
		Inherit: a.Removals.inheritedBy(log),
	}
}

// removeFrom returns the action for a log that is not the leader's from the given offset on.
func (f former) removeFrom(to int64, a FetchResponse, log LogState) Action {
	recopy := recopyAction(a, log)
	recopy.Keep.Range = mark.Range{From: to, To: log.End}
	log.Eligible = log.Eligible && !f.PredatesRecovery(log)
	if a.Removals.breaksCompactedLog(to, log) {
		return recopy
	}
	return protectCommitted(Action{Kind: Truncate, To: to}, log)
}

func (a FetchResponse) formerKeep(action Action, log LogState, recoveredAt int64) Keep {
	if action.Kind == Wait && !action.Resign || action.Kind == Ignore || action.Kind == Refuse {
		return Keep{}
	}
	first, known := max(log.Start, log.LocalStart), log.Mark.Break
	broken := a.Break.Epoch > known.Epoch
	// A log with later epochs has been in step with a leader since that break.
	affected := broken && int32(log.LastEpoch) <= a.Break.Epoch
	// Below its start, the leader has deleted the records, unless it never had them.
	lacked := mark.Range{From: max(first, action.removesFrom(log), a.leaderStart()), To: log.End}
	if affected && a.Break.Offset < a.leaderStart() && action.Kind != Append {
		lacked.From = min(lacked.From, max(first, a.Break.Offset))
	}
	if holes := a.Break.Holes; broken && holes != known.Holes {
		affected = true
		lacked = lacked.Span(mark.Range{From: max(first, holes.From), To: min(log.End, holes.To)})
	}
	keep := Keep{Range: mark.Range{From: lacked.From, To: log.End}}
	committed := lacked.From < log.HighWatermark
	switch {
	case lacked.Empty():
	case committed || affected || lacked.From < recoveredAt:
		keep.Loss = mark.Loss{Range: lacked, Certain: committed, Why: "the leader lacked records of a follower"}
		return keep
	case a.Unverified:
		return keep
	}
	return Keep{}
}

func (a Action) removesFrom(log LogState) int64 {
	switch {
	case a.Kind == Truncate:
		return a.To
	case !a.Keep.Empty(): // the log is copied again in place of a truncation
		return a.Keep.From
	}
	return log.End
}

type StartCheck struct {
	Accepted bool // it has carried out an Append of this leader
	// These say that it has been in the ISR, or at least in the ELR, for all of this leader epoch.
	StayedInISR, StayedEligible bool
	// Needed says that the ISR would be too small without it.
	Needed bool
	// OftenTrimmed says that an order explains a higher start far better than a wrong retention does.
	OftenTrimmed bool
	Front        Front
}

// Review returns the action that replaces the result of Follower.HandleResponse.
func (c StartCheck) Review(action Action, a FetchResponse, log LogState) Action {
	switch {
	case action.Kind == Ignore || a.Failure == Elsewhere || action.Kind == Refuse:
		return action
	case log.Unsettled && (!c.unagreed(a, log).Empty() || c.startsAboveEarlierRelease(a, log)):
		return Action{Kind: AskAgain}
	case action.Kind == Append && (a.Refill || c.startsAboveEarlierRelease(a, log) && c.seemsEmptied(a, log)):
		return Action{Kind: Refill, Keep: action.Keep}
	}
	lacked := c.unagreed(a, log)
	switch {
	case lacked.Empty() || c.hasExpired(lacked, a) || !action.Keep.Empty() && action.Keep.From <= lacked.From:
	// DeleteRecords waits for the ISR. It does not wait for the ELR, but this leader would report it.
	case c.StayedInISR || c.StayedEligible && a.AgreedStart.Reported:
		return Action{Kind: TakeOver}
	case action.Kind != Wait:
		action.AgreedStart = 0
		keep := &action.Keep
		keep.Range = mark.Range{From: lacked.From, To: log.End}
		if keep.Loss == (mark.Loss{}) && !c.OftenTrimmed {
			keep.Loss = mark.Loss{Range: lacked, Why: "the leader lacked records that retention keeps, " +
				"which is no loss if they were trimmed"}
		}
	}
	return action
}

// unagreed returns the follower's records that the leader may have deleted on its own word.
func (c StartCheck) unagreed(a FetchResponse, log LogState) mark.Range {
	r := mark.Range{From: max(log.Start, a.AgreedStart.Offset), To: min(a.LogStart, log.End)}
	accepted := c.Accepted || log.LastEpoch == a.To.Epoch
	if r.Empty() || accepted || log.Archive.Tiered || c.Front.SplitsBatch(r.To) {
		return mark.Range{}
	}
	return r
}

func (c StartCheck) hasExpired(r mark.Range, a FetchResponse) bool {
	retained, err := c.Front.Retains(r.From, r.To, max(a.HighWatermark, a.LeaderEnd))
	return err == nil && !retained
}

func (c StartCheck) startsAboveEarlierRelease(a FetchResponse, log LogState) bool {
	return !a.AgreedStart.Reported && !c.Accepted && !log.Archive.Tiered &&
		log.Start > max(a.LogStart, log.AgreedStart) && !c.Front.SplitsBatch(log.Start)
}

// seemsEmptied stands in for JudgeStart if the leader does not run it. The follower
// cannot see the records that it lacks, so it goes by its own first one. That may cost a needless
// copy, for which no write must wait.
func (c StartCheck) seemsEmptied(a FetchResponse, log LogState) bool {
	return !c.Needed && (log.Start == log.End || !c.hasExpired(mark.Range{From: log.Start, To: log.Start + 1}, a))
}

func (f former) handleOutOfRange(a FetchResponse, log LogState) Action {
	switch {
	case log.End < a.LogStart:
		return guardDropOfDeleted(Action{Kind: Restart, To: a.LogStart}, log)
	case log.LastEpoch < 0 && log.End > a.LeaderEnd && a.LeaderEnd >= a.LogStart:
		return Action{Kind: Truncate, To: a.LeaderEnd}
	}
	return Action{Kind: Wait}
}

// protectCommitted refuses an action that takes committed records from a replica in the ISR or the
// ELR. An unclean election and a recovery by the longest log leave the leader alone in the ISR, so
// after those the followers do truncate, and keep the records aside (keep.go).
func protectCommitted(a Action, log LogState) Action {
	if log.Eligible && a.Kind == Truncate && a.To < log.HighWatermark {
		return Action{Kind: Refuse, To: a.To}
	}
	return a
}

// guardDropOfDeleted checks an action that discards committed records which the leader has already
// deleted, so that nothing is lost. The leader requests such an action only from followers outside
// the ISR and the ELR. A follower that still sees itself in one of them has stale metadata, as
// after a pause, and waits for the new image.
func guardDropOfDeleted(a Action, log LogState) Action {
	if log.Eligible && log.End > log.Start {
		return Action{Kind: Wait}
	}
	return a
}

func recopyAction(a FetchResponse, log LogState) Action {
	if log.Eligible {
		return Action{Kind: Wait, Resign: true}
	}
	return Action{Kind: Recopy, To: a.LogStart}
}

func (a Archived) handleMovedToArchive(r FetchResponse, log LogState) Action {
	if !a.Passed(log) {
		return Action{Kind: Wait}
	}
	return Action{Kind: RestartAtArchive, To: a.End, LogStart: min(max(a.Start, r.LogStart), a.End)}
}

func (f former) Prove(log LogState, own, leader Sampler) (Action, error) {
	c := comparison{own: own, leader: leader}
	same := c.matches(log.End - 1)
	low, high := max(log.Start, log.LocalStart, c.theirs.Start, c.theirs.LocalStart), min(log.End, c.theirs.End)
	if c.err == nil && low < high && high < log.End {
		same = c.matches(high - 1)
	}
	hasNone := c.mine.Batch.Empty() || c.mine.Batch.From >= high
	if c.err != nil || same || low >= high || hasNone || !c.conflict && log.Eligible {
		return Action{Kind: Ignore}, c.err
	}
	to := min(log.Start, c.theirs.Start) // if no batch is shared, then neither is the log start
	for low < high && c.err == nil {
		if middle := low + (high-low)/2; c.matches(middle) {
			low, to = c.mine.Batch.To, c.mine.Batch.To
		} else {
			high = middle
		}
	}
	a := FetchResponse{LogStart: c.theirs.Start}
	action := f.removeFrom(to, a, log)
	action.Keep = a.formerKeep(action, log, log.End)
	if !c.conflict {
		action.Keep.Loss = mark.Loss{}
	}
	return action, c.err
}
