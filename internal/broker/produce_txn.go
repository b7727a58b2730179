package broker

import (
	"context"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// txnVersion2 is the first Produce version in which a first write adds its partition to the transaction (KIP-890).
const txnVersion2 = 12

// maxTxnChecks bounds the attempts to verify and append a batch while the producer's transaction keeps changing.
const maxTxnChecks = 3

// txnCheck verifies that a partition belongs to the producer's transaction, before the
// transaction's first batch is appended there.
type txnCheck struct {
	verifier txnVerifier
	id       string // transactional id
	part     *replica.Partition
	producer txn.Producer
	guard    producer.TxnGuard
	err      error
}

func (a *txnCheck) txnPartition() metadata.TxnPartition {
	return metadata.TxnPartition{Topic: a.part.TopicID(), Partition: a.part.Index()}
}

// checkTxnID authorizes the transactional id if any batch of the request is transactional.
func (p *produce) checkTxnID(r *protocol.ProduceRequest) error {
	for i := range r.Topics {
		if slices.ContainsFunc(r.Topics[i].Partitions, func(in protocol.ProducePartition) bool { return transactional(in.Records) }) {
			return p.api.authz.check(p.call, acl.Write, acl.TransactionalID, r.TransactionalID)
		}
	}
	return nil
}

// verifyTxns verifies the transactions of a request's batches, with one call per producer. It skips partitions whose log already
// has the transaction open.
func (p *produce) verifyTxns(r *protocol.ProduceRequest) {
	for i := range r.Topics {
		t := &r.Topics[i]
		for j := range t.Partitions {
			records := t.Partitions[j].Records
			if !transactional(records) {
				continue
			}
			part, err := p.writablePartition(t, t.Partitions[j].Index)
			if err != nil { // findPartitions repeats the lookup and reports the error
				continue
			}
			p.addTxnCheck(txnCheck{verifier: p.api.txns, id: r.TransactionalID, part: part, producer: producerOf(records)})
		}
	}
	p.runTxnChecks(r, p.txnChecks)
}

func producerOf(records []byte) txn.Producer {
	b := batch.Batch(records)
	return txn.Producer{ID: b.ProducerID(), Epoch: b.ProducerEpoch()}
}

// addTxnCheck queues the verification of a partition, together with the guard that detects a later
// change of the transaction. It does nothing if the partition's log already has the transaction
// open.
func (p *produce) addTxnCheck(a txnCheck) {
	a.guard, a.err = a.part.ProducerTxnState(a.producer.ID)
	if a.err == nil && a.verifier.isOpen(a.id, a.producer, a.txnPartition(), a.guard) {
		return
	}
	p.txnChecks = append(p.txnChecks, a)
}

// runTxnChecks verifies the queued partitions, with one call for consecutive partitions of the same
// producer. A request normally has only one producer.
func (p *produce) runTxnChecks(r *protocol.ProduceRequest, list []txnCheck) {
	for len(list) > 0 {
		n := 1
		for n < len(list) && list[n].producer == list[0].producer {
			n++
		}
		p.verifyProducer(r, list[:n])
		list = list[n:]
	}
}

func (p *produce) verifyProducer(r *protocol.ProduceRequest, list []txnCheck) {
	at := make([]metadata.TxnPartition, 0, len(list))
	for i := range list {
		if list[i].err == nil {
			at = append(at, list[i].txnPartition())
		}
	}
	if len(at) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(p.call.Ctx(), txnWait)
	defer cancel()
	errs := p.api.txns.addOrVerify(ctx, r.TransactionalID, list[0].producer, at, p.call.Version() >= txnVersion2)
	for i := range list {
		if list[i].err != nil {
			continue
		}
		if errs[0] != nil {
			list[i].err = txnVerifyError(errs[0], p.call.Version())
		}
		errs = errs[1:]
	}
}

// reverifyTxn repeats the verification of one partition and keeps the results of the others.
func (p *produce) reverifyTxn(r *protocol.ProduceRequest, part *replica.Partition, producer txn.Producer) {
	i := slices.IndexFunc(p.txnChecks, func(a txnCheck) bool { return a.part == part }) // only a checked batch has a guard
	again := p.txnChecks[i]
	again.producer = producer
	p.txnChecks = slices.Delete(p.txnChecks, i, i+1)
	n := len(p.txnChecks)
	p.addTxnCheck(again)
	p.runTxnChecks(r, p.txnChecks[n:])
}

// txnGuardOf returns the result of a partition's verification, or nil if none was needed.
func (p *produce) txnGuardOf(part *replica.Partition) (*producer.TxnGuard, error) {
	for i := range p.txnChecks {
		if a := &p.txnChecks[i]; a.part == part {
			return &a.guard, a.err
		}
	}
	return nil, nil
}
