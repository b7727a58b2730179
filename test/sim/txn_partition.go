package sim

import (
	"errors"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// leading returns the replica of a partition that this broker leads, or nil.
func (n txnDriver) leading(at metadata.TxnPartition) *replica {
	for p, r := range n.replicas {
		if p.inTxn() == at && r.leader != nil {
			return r
		}
	}
	return nil
}

// ViewProducer returns the state of a producer in a partition that this broker leads.
func (n txnDriver) ViewProducer(id string, at metadata.TxnPartition, producerID int64) (txn.ProducerView, bool) {
	r := n.leading(at)
	if r == nil {
		return txn.ProducerView{}, false
	}
	g, err := r.log.TxnGuard(producerID)
	return txn.ProducerView{Image: n.image, ID: id, At: at, ProducerID: producerID, Guard: g}, err == nil
}

// Progress returns how far a partition that this broker leads is written and synced.
func (n txnDriver) Progress(at metadata.TxnPartition) (txn.SyncProgress, bool) {
	r := n.leading(at)
	if r == nil {
		return txn.SyncProgress{}, false
	}
	return txn.SyncProgress{Epoch: r.view.LeaderEpoch, End: r.log.End(), Synced: r.leader.SyncedEnd(r.log.SyncedEnd())}, true
}

// produceInTxn is a broker's side of a transactional produce request.
func (n txnDriver) produceInTxn(x *transaction, p part, b batch.Batch, done func(int64, error)) {
	l, ok := n.ViewProducer(x.by.id, p.inTxn(), x.producer.ID)
	if !ok || x.superseded() {
		done(-1, errNotLeader)
		return
	}
	r := n.replicas[p]
	if l.ContinuesOpenTxn(x.producer.Epoch) {
		r.append(b, -1, done)
		return
	}
	store := func(epoch int32) (commitlog.AppendResult, error) {
		return r.log.Append(b, commitlog.AppendOptions{Epoch: epoch, Now: n.wall(), Guard: &l.Guard})
	}
	n.addOrVerify(x, p, func(err error) {
		if err != nil {
			done(-1, err)
			return
		}
		n.endEarlier(x, p, false, func(err error) {
			if err != nil {
				done(-1, err)
				return
			}
			r.write(b, -1, store, done)
		})
	})
}

// addOrVerify makes sure that the partition is in the producer's open transaction.
func (n txnDriver) addOrVerify(x *transaction, p part, done func(error)) {
	if x.by.bumps {
		n.offerNext(x.by.id, x.addition(p))
		n.decideAndApply(x.by.id, x.adding(p), func(_ txn.Producer, err error) { done(err) })
		return
	}
	verify := func() error {
		t, _ := n.image.Txn(x.by.id)
		return n.w.o.TxnRules.VerifyPartition(t, x.producer, p.inTxn())
	}
	if verify() == nil {
		done(nil)
		return
	}
	n.catchUp(func() { done(verify()) })
}

// endEarlier writes the marker that must come before a verified batch, if there is one. The batch's
// guard then fails, and the producer sends it again.
func (n txnDriver) endEarlier(x *transaction, p part, current bool, done func(error)) {
	l, ok := n.ViewProducer(x.by.id, p.inTxn(), x.producer.ID)
	if !ok || x.superseded() {
		done(errNotLeader)
		return
	}
	switch d, write, err := l.MarkerBeforeBatch(x.producer.Epoch); {
	case !write:
		done(err)
	case !current:
		n.catchUp(func() { n.endEarlier(x, p, true, done) })
	default:
		n.rewrite(l, d, func() { n.endEarlier(x, p, true, done) })
	}
}

// mark writes the marker of a decided transaction, after those that were lost. It calls done when
// the marker is committed or not needed, and otherwise never.
func (n txnDriver) mark(decided *metadata.Txn, term int32, at metadata.TxnPartition, done func()) {
	t, known := n.image.Txn(decided.ID)
	if known && t.Revision > decided.Revision {
		done()
		return
	}
	l, leads := n.ViewProducer(decided.ID, at, decided.ProducerID)
	if !known || t.Revision < decided.Revision || !leads {
		return
	}
	if d, lost := l.DecisionOfLostMarker(); lost {
		n.rewrite(l, d, func() { n.mark(decided, term, at, done) })
		return
	}
	switch d, needed := l.PreparedTxnMarker(t); {
	case !needed:
		done()
	case !l.HasMarker(d):
		n.writeMarker(l, d, term, func(err error) {
			if err == nil || errors.As(err, new(*producer.EpochError)) {
				done()
			}
		})
	case n.leading(at).log.HighWatermark() > l.Guard.Marker:
		done()
	}
}

// rewrite writes the marker of a completed decision, and calls then if it was committed.
func (n txnDriver) rewrite(l txn.ProducerView, d metadata.TxnDecision, then func()) {
	n.w.logf("broker %d writes a lost marker of %s: %+v, guard %+v", n.id, l.ID, d, l.Guard)
	n.writeMarker(l, d, int32(n.raftTerm), func(err error) {
		if err == nil {
			n.w.markerRewrites++
			n.schedule(0, then)
		}
	})
}

func (n txnDriver) writeMarker(l txn.ProducerView, d metadata.TxnDecision, term int32, done func(error)) {
	r, b := n.leading(l.At), txn.MarkerBatch(d, term, n.wall().UnixMilli())
	store := func(epoch int32) (commitlog.AppendResult, error) {
		return r.log.Append(b, commitlog.AppendOptions{Epoch: epoch, Now: n.wall(), Marker: true, Guard: &l.Guard})
	}
	r.write(b, -1, store, func(_ int64, err error) {
		if err == errNotEnoughAfterAppend { // no reason to repeat a marker
			err = nil
		}
		done(err)
	})
}

// releaseOutcomes releases the transaction outcomes whose markers are synced, and rewrites lost
// markers once the image is current.
func (n txnDriver) releaseOutcomes() {
	round := func() []txn.ProducerView {
		lost, releases := n.keeper.RunPass(metadata.UnsyncedTxnsOf(n.image), n)
		if len(releases) > 0 {
			n.propose(releases, func([]error, error) {})
		}
		return lost
	}
	if len(round()) == 0 {
		return
	}
	n.catchUp(func() {
		for _, l := range round() {
			d, _ := l.DecisionOfLostMarker()
			n.rewrite(l, d, func() {})
		}
	})
}
