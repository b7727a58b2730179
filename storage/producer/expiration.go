package producer

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

// A producer's age counts from the time at which this broker appended its last batch, because an
// active producer may send old timestamps. These write times are the only part of the state that
// cannot be derived from the batches, so a log's own snapshots store them; see
// EncodeSnapshotWithTimes.

// BytesPerProducer is the approximate memory that one producer's state takes in one log.
const BytesPerProducer = 250

// EstimateWriteTime returns the time to assume for a write of which only the client's timestamp and
// the modification time of its file are known. Either may be wrong, so the later one is used.
func EstimateWriteTime(timestampMs, modifiedMs, nowMs int64) int64 {
	if modifiedMs <= 0 {
		return nowMs
	}
	return min(max(timestampMs, modifiedMs), nowMs)
}

// HasWriteTimes reports whether the state was read from a snapshot that includes write times and
// was taken in the given leader epoch.
func (ps *State) HasWriteTimes(leaderEpoch int32) bool {
	return ps.dated && ps.leaderEpoch == leaderEpoch
}

// FillWriteTimes completes a state that was read from a snapshot with the given modification time.
// It estimates the write times if the snapshot has none, and corrects those that lie in the future.
func (ps *State) FillWriteTimes(modifiedMs, nowMs int64) {
	for _, p := range ps.byID {
		if !ps.dated {
			p.lastWrite = EstimateWriteTime(p.timestamp, modifiedMs, nowMs)
		}
		p.lastWrite = min(p.lastWrite, nowMs)
	}
}

// CopyWriteTime gives a replayed producer the last write time that it has in a later state of the
// same log. If that state has dropped the producer, so does this one, unless its transaction is
// open. A replay therefore delays no producer's expiration, and needs no more memory than the log
// had before.
func (ps *State) CopyWriteTime(later *State, id int64) {
	switch p, known := ps.byID[id], later.byID[id]; {
	case p == nil:
	case known != nil:
		p.lastWrite = known.lastWrite
	case p.txnFirst < 0:
		delete(ps.byID, id)
	}
}

// CopyWriteTimes calls CopyWriteTime for every producer, before a replay up to the offset end.
func (ps *State) CopyWriteTimes(later *State, end int64) {
	ps.Txns.droppedBelow.Store(min(later.Txns.ProducersDroppedBelow(), end))
	before := len(ps.byID)
	for id := range ps.byID {
		ps.CopyWriteTime(later, id)
	}
	ps.shrinkFrom(before)
}

// DropIdle drops the idle producers for which chosen returns true, and returns their number. A
// producer is idle if it has no open transaction, and its id is not below keepBelow.
func (ps *State) DropIdle(keepBelow int64, chosen func(id, wroteMs int64) bool) int {
	before, dropped, remembered := len(ps.byID), ps.Txns.ProducersDroppedBelow(), int64(math.MaxInt64)
	for id, p := range ps.byID {
		switch last, ok := p.last(); {
		case id < keepBelow:
		case p.txnFirst < 0 && chosen(id, p.lastWrite):
			delete(ps.byID, id)
			dropped = max(dropped, p.offset+1)
		case ok:
			remembered = min(remembered, last.LastOffset)
		default:
			remembered = min(remembered, p.offset)
		}
	}
	ps.Txns.droppedBelow.Store(min(dropped, remembered))
	ps.shrinkFrom(before)
	return before - len(ps.byID)
}

// ProducersDroppedBelow returns an offset below which every batch is so old that its producer has
// been dropped, unless it has written again since.
func (t *UnstableTxns) ProducersDroppedBelow() int64 { return t.droppedBelow.Load() }

// DropIdleBelow drops the idle producers that the leader has dropped; offset is the leader's
// ProducersDroppedBelow. Without it, a follower that replicates a long log would treat every
// producer in that log as if it had just written.
func (ps *State) DropIdleBelow(offset, keepBelow int64) int {
	n := ps.DropIdle(keepBelow, func(id, _ int64) bool { return ps.byID[id].offset < offset })
	ps.skipped = ps.skipped || n > 0 // some may write again, and their last markers are gone
	return n
}

// shrinkFrom copies the map if it has lost an eighth of its entries, because a Go map never
// releases memory.
func (ps *State) shrinkFrom(before int) {
	if len(ps.byID) < before-before/8 {
		ps.byID = maps.Collect(maps.All(ps.byID))
	}
}

// snapshotAgeDivisor bounds how much a crash can delay a producer's expiration, as a fraction of
// the expiration time: one hour of a day.
const snapshotAgeDivisor = 24

// Expire drops the idle producers that have not written for the duration age. Deleting a producer's
// segments does not expire it, because a retry may still be in flight.
//
// It reports whether a snapshot is due. Without that snapshot, a crash would restore dropped
// producers, or reset the age of those that have stopped writing.
func (ps *State) Expire(now time.Time, age time.Duration, keepBelow int64) (snapshotDue bool) {
	oldest, stopped := now.UnixMilli()-age.Milliseconds(), now.UnixMilli()-age.Milliseconds()/snapshotAgeDivisor
	dropped := ps.DropIdle(keepBelow, func(id, wrote int64) bool {
		snapshotDue = snapshotDue || wrote < stopped && !ps.byID[id].saved
		return wrote < oldest
	})
	return snapshotDue || dropped > 0
}

// DropAllExcept drops the producers that are not in known, unless they have an open transaction.
// known is ordered by id. The snapshots in the object store have no write times, so a state that is
// only derived from the previous such snapshot cannot expire producers by time. It uses
// DropAllExcept to follow the log's own state instead.
func (ps *State) DropAllExcept(known []Info) {
	maps.DeleteFunc(ps.byID, func(id int64, p *entry) bool {
		_, found := slices.BinarySearchFunc(known, id, func(i Info, id int64) int { return cmp.Compare(i.ID, id) })
		return !found && p.txnFirst < 0
	})
}
