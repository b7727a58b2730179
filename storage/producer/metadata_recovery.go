package producer

import (
	"maps"

	"github.com/karstlog/karst/protocol/batch"
)

// A recovery of the cluster's metadata also makes the leader epoch jump, and much further than the
// end of an ingest does. Producers may survive the recovery and retry a batch, so the log must not
// drop them. But it cannot enforce their sequences, because their last batches may be lost. And the
// jump may conceal the end of an ingest, after which another producer can have the same id. So they
// become former producers, which are treated as unknown except that their retries are recognized.

// RecoveryEpochGap is a jump of the leader epoch that is larger than the one at the end of an
// ingest. Every metadata recovery makes a jump of this size, even for a log that has later epochs
// than the recovered metadata.
const RecoveryEpochGap = 250_000

// markProducersFormer marks all producers without an open transaction as former producers, and
// reports whether any has changed.
func (ps *State) markProducersFormer() (changed bool) {
	for _, p := range ps.byID {
		if p.txnFirst < 0 && !p.former {
			p.former, changed = true, true
		}
	}
	return changed
}

// DropPreRecoveryProducers drops the former producers, and reports whether there were any. A leader
// calls it if it knows that the jump of the leader epoch has ended an ingest.
func (ps *State) DropPreRecoveryProducers() bool {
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

// resume makes a former producer current again if b continues its sequence. It keeps the producer's
// recent batches, which may still be retried.
func (ps *State) resume(b batch.Batch) {
	if p := ps.byID[b.ProducerID()]; p != nil && p.former && p.epoch == b.ProducerEpoch() {
		last, ok := p.last()
		p.former = !ok || b.BaseSequence() != nextSequence(last.LastSeq)
	}
}

// findDuplicate returns the recent batch of which b is a retry.
//
// Matching sequences are not sufficient if the producer's id and epoch may have been assigned
// twice: after a metadata recovery, and for the first batch of an epoch whose transaction has
// ended. The timestamp must then match too. If the broker sets the timestamps, only the first batch
// is ambiguous, because another producer would have begun with that one.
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
