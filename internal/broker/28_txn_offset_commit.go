package broker

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// TxnOffsetCommit, key 28, versions 0-6: commits offsets that take effect when the producer's transaction is committed.
// v2 leader epoch (KIP-320)
// v3 member and generation (KIP-447)
// v5 adds the group to the transaction itself (KIP-890)
// v6 topic ids
func (h *txnAPI) txnOffsetCommit(c *protocol.Call, req *kmsg.TxnOffsetCommitRequest) {
	if !checkNameLengths(c, req.TransactionalID, req.Group, req.MemberID, orEmpty(req.InstanceID)) {
		return
	}
	o := &txnOffsetCommit{call: c, resp: kmsg.NewPtrTxnOffsetCommitResponse(), set: commitSet{im: h.set.Image(), byID: req.Version >= 6}}
	o.set.authz, o.set.denied = h.authz, h.mayCommitOffsets(c, req.TransactionalID, req.Group)
	p := txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
	r := &group.TxnCommitRequest{
		Producer: group.Producer(p), MemberID: req.MemberID,
		InstanceID: orEmpty(req.InstanceID), Generation: req.Generation,
	}
	r.Committer = principalHash(c)
	if req.Version < 3 {
		r.Generation = -1
	}
	for i := range req.Topics {
		o.queueTopicOffsets(&req.Topics[i])
	}
	if r.Offsets = o.set.offsets; len(r.Offsets) == 0 {
		c.Reply(o.resp)
		return
	}
	guard, err := h.ensureGroupInTxn(c, req, p)
	if err != nil {
		o.sendResponse(nil, err)
		return
	}
	h.groups.CallInTxn(req.Group, r, guard, o.sendResponse)
}

// ensureGroupInTxn makes sure that the partition of the group is in the transaction.
func (h *txnAPI) ensureGroupInTxn(c *protocol.Call, req *kmsg.TxnOffsetCommitRequest, p txn.Producer) (producer.TxnGuard, error) {
	if req.TransactionalID == "" || p.ID < 0 || p.Epoch < 0 {
		return producer.TxnGuard{}, errInvalidRequest
	}
	at, err := h.groupPartition(req.Group)
	if err != nil {
		return producer.TxnGuard{}, err
	}
	guard, err := h.groups.TxnGuard(req.Group, p.ID)
	verifier := txnVerifier{txns: h.txns, verify: h.verify}
	if err != nil || verifier.isOpen(req.TransactionalID, p, at, guard) {
		return guard, err
	}
	ctx, cancel := txnContext(c)
	defer cancel()
	err = verifier.addOrVerify(ctx, req.TransactionalID, p, []metadata.TxnPartition{at}, req.Version >= 5)[0]
	switch {
	case errors.Is(err, txn.ErrFenced):
		err = errFencedProducer
	case errors.Is(err, txn.ErrNotInTxn):
		err = errNotInTransaction
	}
	return guard, err
}

// txnOffsetCommit is a TxnOffsetCommit request in flight.
type txnOffsetCommit struct {
	call *protocol.Call
	resp *kmsg.TxnOffsetCommitResponse
	set  commitSet
}

// queueTopicOffsets sets the error for partitions that do not exist, and queues the others for the
// group's coordinator.
func (o *txnOffsetCommit) queueTopicOffsets(t *kmsg.TxnOffsetCommitRequestTopic) {
	out := kmsg.NewTxnOffsetCommitResponseTopic()
	name, missing := o.set.authorizedTopicName(o.call, t.Topic, t.TopicID)
	out.Topic, out.TopicID = name, t.TopicID
	out.Partitions = slices.Grow(out.Partitions, len(t.Partitions))
	o.set.reserve(len(t.Partitions))
	for _, p := range t.Partitions {
		a := kmsg.NewTxnOffsetCommitResponseTopicPartition()
		a.Partition = p.Partition
		a.ErrorCode = o.set.add(o.call, missing, commitIndex{len(o.resp.Topics), len(out.Partitions)}, group.OffsetToCommit{
			Topic: name, Partition: p.Partition, Offset: p.Offset, LeaderEpoch: p.LeaderEpoch, Metadata: orEmpty(p.Metadata),
		})
		out.Partitions = append(out.Partitions, a)
	}
	o.resp.Topics = append(o.resp.Topics, out)
}

// sendResponse adds the coordinator's result for each offset to the response, and sends it.
func (o *txnOffsetCommit) sendResponse(a group.Response, err error) {
	o.set.setOffsetErrors(a, err, func(at commitIndex, err error) {
		t := &o.resp.Topics[at.topic]
		t.Partitions[at.partition].ErrorCode = o.call.RecordErrorReason(t.Topic, txnOffsetCommitCode(err, o.call.Version()), err)
	})
	o.call.Reply(o.resp)
}
