package sim

import (
	"errors"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// produceInTxn is a broker's side of a transactional produce request. A batch that begins a
// transaction in the log is checked against the metadata first.
func (n *node) produceInTxn(x *transaction, p part, b batch.Batch, done func(int64, error)) {
	r := n.replicas[p]
	if r == nil || r.leader == nil || x.overtaken() {
		done(-1, errNotLeader)
		return
	}
	g, err := r.log.TxnGuard(x.producer.ID)
	if err != nil {
		done(-1, err)
		return
	}
	if g.First >= 0 && g.Epoch == x.producer.Epoch {
		r.append(b, -1, done)
		return
	}
	appendGuarded := func(err error) {
		if err == nil && x.overtaken() {
			err = errTimeout
		}
		if err != nil {
			done(-1, err)
			return
		}
		r.write(b, -1, func(epoch int32) (commitlog.Appended, error) { return r.log.AppendGuarded(b, epoch, n.wall(), g) }, done)
	}
	if x.by.bumps {
		n.decideAndApply(x.by.id, x.adding(p), func(_ txn.Producer, err error) { appendGuarded(err) })
		return
	}
	verify := func() error {
		t, _ := n.image.Txn(x.by.id)
		return n.w.o.TxnRules.Verify(t, x.producer, p.inTxn())
	}
	if verify() == nil {
		appendGuarded(nil)
		return
	}
	n.proposeOne(metadata.SyncTxns{}, func(err error) {
		if err == nil {
			appendGuarded(verify())
		}
	})
}

// mark writes the marker of a decided transaction, and calls done when it is committed or not needed.
func (n *node) mark(decided *metadata.Txn, term int32, p part, done func()) {
	t, ok := n.image.Txn(decided.ID)
	r := n.replicas[p]
	switch {
	case !ok || t.Revision < decided.Revision:
		return
	case t.Revision > decided.Revision:
		done()
		return
	case r == nil || r.leader == nil:
		return
	}
	g, err := r.log.TxnGuard(t.ProducerID)
	if err != nil {
		return
	}
	epoch := t.Epoch
	if g.First >= 0 {
		epoch = max(epoch, g.Epoch)
	}
	b := batch.EndTxnMarker(batch.Marker{
		ProducerID: t.ProducerID, ProducerEpoch: epoch, Commit: t.State == metadata.TxnPrepareCommit,
		CoordinatorEpoch: term, Timestamp: n.wall().UnixMilli(),
	})
	r.write(b, -1, func(epoch int32) (commitlog.Appended, error) { return r.log.AppendMarkerGuarded(b, epoch, n.wall(), g) },
		func(_ int64, err error) {
			if err == nil || err == errShrunk || errors.As(err, new(*producer.EpochError)) {
				done()
			}
		})
}
