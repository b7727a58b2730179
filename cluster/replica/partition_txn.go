package replica

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/producer"
)

// This file is the partition's side of transactions. producer.TxnGuard explains the guard.

// ProducerTxnState returns a producer's transaction state in this leader's log.
//
// Errors: *NotLeaderError, *files.OfflineError.
func (p *Partition) ProducerTxnState(producerID int64) (producer.TxnGuard, error) {
	r := p.role.Load()
	if err := r.checkLeader(); err != nil {
		return producer.TxnGuard{}, err
	}
	if r.meta.Ingest.SourceOwnsLog() { // the id may belong to a producer of the source
		return producer.TxnGuard{Epoch: -1, First: -1, Marker: -1}, nil
	}
	return p.log.TxnGuard(producerID)
}

// TxnMarkerOptions is what the append of a transaction marker needs besides the marker.
type TxnMarkerOptions struct {
	Epoch metadata.LeaderEpoch // the leader epoch that must be current; -1: any
	Guard *producer.TxnGuard   // nil: append unconditionally
	Now   time.Time
}

// AppendTxnMarker writes a control batch that ends a transaction, as leader. Like Append it does
// not wait: the end of the transaction counts once the high watermark has passed the marker. An
// ingesting partition acknowledges the marker without writing it.
//
// Errors: those of Append, *producer.CoordinatorEpochError, *producer.TxnChangedError.
func (p *Partition) AppendTxnMarker(b batch.Batch, o TxnMarkerOptions) (AppendResult, error) {
	r := p.role.Load()
	if r.err == nil && o.Epoch >= 0 && r.meta.LeaderEpoch != o.Epoch {
		return AppendResult{}, r.notLeaderError()
	}
	if r.checkLeader() == nil && r.meta.Ingest.SourceOwnsLog() { // the marker would use an offset that belongs to the source
		none := commitlog.AppendResult{First: -1, Last: -1, AppendTime: -1, LogStart: p.log.Start(), End: p.log.End()}
		return AppendResult{AppendResult: none, Epoch: r.meta.LeaderEpoch, Committed: true}, nil
	}
	return p.append(r, b, AppendOptions{Acks: 1, Now: o.Now, Records: 1, Guard: o.Guard, marker: true})
}
