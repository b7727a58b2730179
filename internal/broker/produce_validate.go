package broker

import (
	"errors"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/schema/registry/validation"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
)

// Produce can reject a partition in four places, listed by precedence:
//  1. writablePartition and checkDuplicate: ACLs, acks, and partitions that are unknown, internal,
//     duplicated or being filled by a mirror or a restore.
//  2. validateRecords, through batch.ValidateProduced: size, CRC, format, timestamps, keys and
//     schemas.
//  3. verifyTxns: the partition is not in the producer's transaction, or the producer is fenced.
//  4. replica.Partition.Append: leadership, min.insync.replicas, sequence numbers and the disk.
//
// With acks=all, the wait for replication can still fail after the append. errorTable maps each
// error to its Kafka code.

// writablePartition returns the local replica of a partition, or the reason why the request may not write to it.
func (p *produce) writablePartition(t *protocol.ProduceTopic, partition int32) (*replica.Partition, error) {
	if p.denied != nil {
		return nil, p.denied
	}
	var part *replica.Partition
	var err error
	if p.call.Version() >= 13 {
		part, err = p.api.set.ByID(t.ID, partition)
	} else {
		part, err = p.api.set.Get(t.Name, partition)
	}
	if denied := p.access.check(p.call, part, t.Name, t.ID); denied != nil {
		return nil, denied
	}
	if p.opts.Acks < -1 || p.opts.Acks > 1 {
		return nil, errInvalidAcks
	}
	if err == nil && metadata.IsInternal(part.Topic()) {
		return nil, errInternalTopic
	}
	if err == nil && part.Settings().Topic.Schemas.Owner {
		return nil, &controller.RegistryOwnedError{Topic: part.Topic(), Restriction: "clients cannot write to it"}
	}
	if err == nil {
		err = replica.AsIngester(part).ProduceError()
	}
	return part, err
}

// checkDuplicate rejects a partition that already appeared in the request.
func (p *produce) checkDuplicate(part *replica.Partition) error {
	if _, twice := p.seen[part]; twice {
		return errDuplicatePartition
	}
	p.seen[part] = struct{}{}
	return nil
}

// validateRecords checks the records against the topic's rules and returns the batch to append.
func (p *produce) validateRecords(r *protocol.ProduceRequest, part *replica.Partition, records []byte) (batch.Validated, error) {
	if records == nil {
		return batch.Validated{}, errNullRecords
	}
	version := p.call.Version()
	if err := checkTransaction(r, records); err != nil {
		return batch.Validated{}, err
	}
	p.rules = *part.BatchRules()
	p.rules.Now = p.opts.Now.UnixMilli()
	p.rules.NoZstd = version < 7
	if version < firstBatchVersion {
		return p.validateMessageSet(part, records)
	}
	return p.admitWithSchemas(part, records, batch.ValidateProduced)
}

func (p *produce) validateMessageSet(part *replica.Partition, records []byte) (batch.Validated, error) {
	a, err := p.admitWithSchemas(part, records, batch.ValidateProducedLegacy)
	if err == nil && a.Rebuilt {
		p.api.metrics.countProduceConversion(records)
	}
	return a, err
}

// checkTransaction rejects a transactional batch in a request without a transactional id.
func checkTransaction(r *protocol.ProduceRequest, records []byte) error {
	if transactional(records) && !r.HasTransactionalID {
		return errTransactionalBatch
	}
	return nil
}

// transactional reports whether records start with a transactional batch header. Admit validates the header later.
func transactional(records []byte) bool {
	b := batch.Batch(records)
	return len(b) >= batch.HeaderSize && b.Magic() == 2 && b.Transactional()
}

// setPartitionError writes an error into a partition's result. part is nil if the partition was not
// found.
func (p *produce) setPartitionError(err error, part *replica.Partition, out *protocol.ProducePartitionResult) {
	code := produceCode(err, p.call.Version())
	p.api.metrics.produceFailed(part, code)
	if p.firstErr == nil {
		p.firstErr = err
	}
	out.ErrorCode = p.call.RecordErrorReason(topicOf(part), code, err)
	out.ErrorMessage, out.RecordErrors = produceErrorDetails(err)
	if out.Leader = p.api.hint.leader(err); out.Leader != nil {
		p.resp.Endpoints = p.api.hint.addEndpoint(p.resp.Endpoints, out.Leader, p.call.Conn().Listener)
	}
}

// admitWithSchemas is validateWithinBudget for a topic that validates schemas. If this broker's
// copy of the registry may be out of date, it first catches up, holding no lock and no memory for a
// decoder. If a record needs more memory than was reserved, the validation likewise starts again,
// with a larger reservation.
func (p *produce) admitWithSchemas(part *replica.Partition, records []byte, admit admitFunc) (batch.Validated, error) {
	rules := &part.Settings().Topic.Schemas
	if !rules.Key.Validate && !rules.Value.Validate {
		return p.validateWithinBudget(records, admit)
	}
	check := validation.New(p.api.schemas, part.Topic(), rules, time.Now)
	p.rules.Check = check
	before := p.rules // the validation may lower a limit
	a, err := p.validateWithinBudget(records, admit)
	for errors.Is(err, batch.ErrValidationUnavailable) {
		p.wakes.WakeAll() // the request's earlier batches need not wait
		if !check.RefreshRegistry(p.call.Ctx()) {
			break
		}
		p.rules = before
		a, err = p.validateWithinBudget(records, admit)
	}
	return a, err
}
