package producer

import (
	"maps"
	"math"
	"time"
)

// A producer's age counts from when this broker appended its last batch, since a live producer may
// send old timestamps. Ages are the only part of the state that does not follow from the batches,
// so a log's own snapshots store them; see EncodeDatedSnapshot.

// Bytes is about how much memory a producer takes in one log.
const Bytes = 250

// WroteBy returns the time to assume for a write of which only the client's timestamp and the
// modification time of its file are known. Either may be wrong, so the later one counts.
func WroteBy(timestampMs, modifiedMs, nowMs int64) int64 {
	if modifiedMs <= 0 {
		return nowMs
	}
	return min(max(timestampMs, modifiedMs), nowMs)
}

// Dated reports whether the state was read from a snapshot with ages, which was taken in the given
// leader epoch.
func (ps *State) Dated(leaderEpoch int32) bool { return ps.dated && ps.leaderEpoch == leaderEpoch }

// Date completes a state that was read from a snapshot with the given modification time. It
// estimates the ages that the snapshot lacks, and corrects those that lie in the future.
func (ps *State) Date(modifiedMs, nowMs int64) {
	for _, p := range ps.byID {
		if !ps.dated {
			p.touched = WroteBy(p.timestamp, modifiedMs, nowMs)
		}
		p.touched = min(p.touched, nowMs)
	}
}

// AgeAs gives a replayed producer the age that it has in a later state of the same log. If that
// state has forgotten the producer, so does this one, unless its transaction is open. A replay thus
// renews nobody, and needs no more memory than the log had before.
func (ps *State) AgeAs(later *State, id int64) {
	switch p, known := ps.byID[id], later.byID[id]; {
	case p == nil:
	case known != nil:
		p.touched = known.touched
	case p.txnFirst < 0:
		delete(ps.byID, id)
	}
}

// AgeAllAs is AgeAs for every producer, before a replay up to the offset end.
func (ps *State) AgeAllAs(later *State, end int64) {
	ps.Txns.forgottenBelow.Store(min(later.Txns.ForgottenBelow(), end))
	before := len(ps.byID)
	for id := range ps.byID {
		ps.AgeAs(later, id)
	}
	ps.shrinkFrom(before)
}

// Forget forgets the idle producers that are chosen, and returns their number. A producer is idle if
// it has no open transaction, and its id is not below keepBelow.
func (ps *State) Forget(keepBelow int64, chosen func(id, wroteMs int64) bool) int {
	before, forgotten, remembered := len(ps.byID), ps.Txns.ForgottenBelow(), int64(math.MaxInt64)
	for id, p := range ps.byID {
		switch last, ok := p.last(); {
		case id < keepBelow:
		case p.txnFirst < 0 && chosen(id, p.touched):
			delete(ps.byID, id)
			forgotten = max(forgotten, p.offset+1)
		case ok:
			remembered = min(remembered, last.LastOffset)
		default:
			remembered = min(remembered, p.offset)
		}
	}
	ps.Txns.forgottenBelow.Store(min(forgotten, remembered))
	ps.shrinkFrom(before)
	return before - len(ps.byID)
}

// ForgottenBelow returns an offset below which every batch is so old that its producer is forgotten,
// unless it has written again.
func (t *Txns) ForgottenBelow() int64 { return t.forgottenBelow.Load() }

// ForgetBelow forgets the idle producers that a leader has forgotten, given its ForgottenBelow. To a
// follower that copies a long log, all producers that it ever had would seem to have just written.
func (ps *State) ForgetBelow(offset, keepBelow int64) int {
	n := ps.Forget(keepBelow, func(id, _ int64) bool { return ps.byID[id].offset < offset })
	ps.skipped = ps.skipped || n > 0 // some may write again, and their last markers are gone
	return n
}

// shrinkFrom copies the map if it has lost an eighth of its entries, since a map frees no memory.
func (ps *State) shrinkFrom(before int) {
	if len(ps.byID) < before-before/8 {
		ps.byID = maps.Collect(maps.All(ps.byID))
	}
}

// unsavedShare is the share of its term that a producer can gain by a crash: an hour of a day.
const unsavedShare = 24

// Expire forgets the idle producers that have not written for the duration age. Deleting a
// producer's segments does not expire it, because a retry may still be in flight.
//
// It reports whether a snapshot is due, without which a crash would bring producers back or renew
// those that have stopped writing.
func (ps *State) Expire(now time.Time, age time.Duration, keepBelow int64) (snapshotDue bool) {
	oldest, stopped := now.UnixMilli()-age.Milliseconds(), now.UnixMilli()-age.Milliseconds()/unsavedShare
	forgotten := ps.Forget(keepBelow, func(id, wrote int64) bool {
		snapshotDue = snapshotDue || wrote < stopped && !ps.byID[id].saved
		return wrote < oldest
	})
	return snapshotDue || forgotten > 0
}
