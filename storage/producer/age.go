package producer

import (
	"maps"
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

// AgeAllAs is AgeAs for every producer.
func (ps *State) AgeAllAs(later *State) {
	before := len(ps.byID)
	for id := range ps.byID {
		ps.AgeAs(later, id)
	}
	ps.shrinkFrom(before)
}

// Forget forgets the idle producers that are chosen, and returns their number. A producer is idle if
// it has no open transaction, and its id is not below keepBelow.
func (ps *State) Forget(keepBelow int64, chosen func(id, wroteMs int64) bool) int {
	before := len(ps.byID)
	maps.DeleteFunc(ps.byID, func(id int64, p *entry) bool {
		return p.txnFirst < 0 && id >= keepBelow && chosen(id, p.touched)
	})
	ps.shrinkFrom(before)
	return before - len(ps.byID)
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
