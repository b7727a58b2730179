package partition

import "github.com/karstlog/karst/storage/mark"

// Only a leader raises a partition's log start, by retention or for DeleteRecords. Each log records
// how far its start was raised so, as its agreed start. The highest agreed start counts, whichever
// replica has it: a follower may have heard more of the last leader than the next leader has.
//
// A start above the agreed one proves nothing. Earlier releases let each replica delete by its own
// settings and clock, so such a log may lack records. The replica that still has them decides, by
// whether retention would keep them:
//
//   - A leader has the follower copy its log again.
//   - A follower takes the leadership over. If it was away, it may instead have missed a
//     DeleteRecords, so it follows, but sets the records aside first.
//
// Once a follower has accepted a leader's start, it obeys that leader. In a leader of an earlier
// release, it could not tell retention from DeleteRecords.

// AgreedStart is the offset below which a log's records were deleted on a leader's word.
type AgreedStart struct {
	Offset   int64
	Reported bool // earlier releases report none
}

// Front answers questions about the oldest records of a replica's own log. They may read the disk.
type Front interface {
	// Retains reports whether retention would keep a record from offset from up to to, in a
	// partition that ends at end.
	Retains(from, to, end int64) (bool, error)
	// SplitsBatch reports whether an offset lies inside a batch. Only DeleteRecords puts a start there.
	SplitsBatch(offset int64) bool
}

// StartVerdict is what a leader makes of a follower's log start. It holds only if the logs match.
type StartVerdict struct {
	Adopt  int64 // the leader raises its own start to this offset
	Refill bool  // the follower must copy the log again, and its fetch does not count
	Wait   bool  // the follower gets the failure Elsewhere
}

// JudgeStart compares a follower's start with that of the leader's log.
func JudgeStart(x Fetch, q FetchRequest, eligible bool, log LogState, front Front) (v StartVerdict) {
	// An empty log matches any other. Its start may be from before a loss, after which the offsets
	// were given to new records.
	if eligible || q.LastEpoch >= 0 {
		v.Adopt = x.AgreedStart.Offset
	}
	if q.LastEpoch >= 0 && x.LogStart > v.Adopt && front.SplitsBatch(x.LogStart) { // a trim by Kafka or an earlier release
		v.Adopt = x.LogStart
	}
	switch from, to := max(log.Start, v.Adopt), max(x.LogStart, x.AgreedStart.Offset); {
	case !x.AgreedStart.Reported || to <= from:
	case log.Archive.Tiered: // no release has let its followers raise their start by themselves
		v.Refill = x.AgreedStart.Offset > from
	case log.Unsettled:
		v.Wait = true
	default:
		retained, err := front.Retains(from, to, log.End)
		v.Refill = retained && err == nil
	}
	return v
}

// AdoptStart records StartVerdict.Adopt.
func (l *Leader) AdoptStart(offset int64) { l.adopted = max(l.adopted, offset) }

// AdoptedStart returns the offset to which the caller raises the log start. It can rise with the
// high watermark.
func (l *Leader) AdoptedStart() int64 { return min(l.adopted, l.hw) }

// StartCheck is what a follower knows when it compares its log start with its leader's.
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

// startToAgree returns Action.AgreedStart. A start that the follower has already is agreed only as
// far as the leader's is, unless it lies inside a batch and so comes from DeleteRecords.
func (a FetchResponse) startToAgree(log LogState) int64 {
	if a.LogStart > log.Start || a.FirstBase < a.LogStart && a.LogStart < a.FirstEnd {
		return a.LogStart
	}
	return min(a.LogStart, a.AgreedStart.Offset)
}
