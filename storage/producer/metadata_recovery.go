package producer

import (
	"maps"

	"github.com/karstlog/karst/protocol/batch"
)

// A recovery of the metadata makes the leader epoch jump too, and much further than the end of a
// copy. Producers may outlive it and retry a batch, so the log must not forget them. But it cannot
// hold them to their sequences, since their last batches may be lost. And the jump may hide the end
// of a copy, after which another producer can have the same id. So they become former producers,
// who count as unknown except that their retries are recognized.

// RecoveryEpochGap is a distance between leader epochs that is more than the end of a copy adds. Every
// recovery makes it, also for a log that has later epochs than the recovered metadata.
const RecoveryEpochGap = 250_000

// markProducersFormer makes former producers of those without an open transaction, and reports whether
// that has changed any.
func (ps *State) markProducersFormer() (changed bool) {
	for _, p := range ps.byID {
		if p.txnFirst < 0 && !p.former {
			p.former, changed = true, true
		}
	}
	return changed
}

// DropFormer forgets the former producers, and reports whether there were any. It is for a leader
// that knows that the jump has ended a copy.
func (ps *State) DropFormer() bool {
	before := len(ps.byID)
	maps.DeleteFunc(ps.byID, func(_ int64, p *entry) bool { return p.former })
	return len(ps.byID) < before
}

// current returns a producer's entry, or nil for an unknown or a former producer.
func (ps *State) current(id int64) *entry {
	if p := ps.byID[id]; p != nil && !p.former {
		return p
	}
	return nil
}

// resume keeps the batches of a former producer whose next batch is b: it may still retry them.
func (ps *State) resume(b batch.Batch) {
	if p := ps.byID[b.ProducerID()]; p != nil && p.former && p.epoch == b.ProducerEpoch() {
		last, ok := p.last()
		p.former = !ok || b.BaseSequence() != nextSequence(last.LastSeq)
	}
}

// findDuplicate returns the remembered batch of which b is a retry.
//
// Sequences alone do not show that where the producer's id and epoch may have been given out twice:
// after a recovery, and for the first batch of an epoch whose transaction has ended. The timestamp
// must then match too. If the broker sets the timestamps, only the first batch is in doubt, since
// another producer would have begun with it.
func (p *entry) findDuplicate(b batch.Batch) (BatchMetadata, bool) {
	first := b.BaseSequence()
	for _, s := range p.batches() {
		if b.ProducerEpoch() != p.epoch || s.FirstSeq != first || s.LastSeq != b.LastSequence() {
			continue
		}
		ended := b.Transactional() && (p.txnFirst < 0 || s.LastOffset < p.txnFirst)
		ambiguous := first == 0 && (ended || p.former) || p.former && !b.LogAppendTime()
		return s, !ambiguous || s.Timestamp == b.MaxTimestamp()
	}
	return BatchMetadata{}, false
}
