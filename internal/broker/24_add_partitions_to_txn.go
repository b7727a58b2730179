package broker

import (
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/txn"
)

// AddPartitionsToTxn, key 24, versions 0-5: adds the partitions that a producer is about to write
// to. Either all are added, or none.
// v2 PRODUCER_FENCED (KIP-588)
// v4 for brokers: batched transactions, and verification without adding (KIP-890). Karst's own
// brokers need neither, because each checks its own metadata image.
func (h *txnAPI) addPartitionsToTxn(c *protocol.Call, req *kmsg.AddPartitionsToTxnRequest) {
	resp := req.ResponseKind().(*kmsg.AddPartitionsToTxnResponse)
	if req.Version >= 4 {
		if err := h.authz.checkCluster(c, acl.ClusterAction); err != nil {
			resp.ErrorCode = responseCode(c, err)
			c.Reply(resp)
			return
		}
		for i := range req.Transactions {
			t := &req.Transactions[i]
			if !checkNameLengths(c, t.TransactionalID) {
				return
			}
			resp.Transactions = append(resp.Transactions, h.addBatched(c, req.Version, t))
		}
		c.Reply(resp)
		return
	}
	if !checkNameLengths(c, req.TransactionalID) {
		return
	}
	a := h.addForClient(c, req)
	for i, t := range req.Topics {
		out := kmsg.NewAddPartitionsToTxnResponseTopic()
		out.Topic = t.Topic
		for j, p := range t.Partitions {
			each := kmsg.NewAddPartitionsToTxnResponseTopicPartition()
			each.Partition, each.ErrorCode = p, c.RecordErrorReason(t.Topic, codeForVersion(a.errs[i][j], req.Version, 2), a.errs[i][j])
			out.Partitions = append(out.Partitions, each)
		}
		resp.Topics = append(resp.Topics, out)
	}
	c.Reply(resp)
}

// addForClient serves the form of the request that producers send. If the caller is missing a
// permission, it adds no partition and reveals nothing about the producer.
func (h *txnAPI) addForClient(c *protocol.Call, req *kmsg.AddPartitionsToTxnRequest) *txnPartitionsToAdd {
	a := newTxnAdd(h.set.Image())
	idDenied := h.authz.check(c, acl.Write, acl.TransactionalID, req.TransactionalID)
	allowed := idDenied == nil
	for _, t := range req.Topics {
		denied := idDenied
		if denied == nil {
			denied = h.authz.check(c, acl.Write, acl.Topic, t.Topic)
		}
		switch {
		case denied != nil:
			allowed = false
			a.rejectTopic(len(t.Partitions), denied)
		case metadata.IsInternal(t.Topic): // internal topics are added only by AddOffsetsToTxn
			a.rejectTopic(len(t.Partitions), errInternalInTxn)
		default:
			a.addTopic(t.Topic, t.Partitions)
		}
	}
	if allowed {
		h.addAllOrNone(c, req.TransactionalID, txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}, a)
	} else {
		a.failRemaining(errNotAttempted)
	}
	return a
}

// addBatched adds or verifies the partitions of one transaction in a batched request.
func (h *txnAPI) addBatched(c *protocol.Call, version int16, t *kmsg.AddPartitionsToTxnRequestTransaction,
) kmsg.AddPartitionsToTxnResponseTransaction {
	a := newTxnAdd(h.set.Image())
	for _, topic := range t.Topics {
		a.addTopic(topic.Topic, topic.Partitions)
	}
	p := txn.Producer{ID: t.ProducerID, Epoch: t.ProducerEpoch}
	if t.VerifyOnly {
		h.verifyOnly(c, t.TransactionalID, p, a)
	} else {
		h.addAllOrNone(c, t.TransactionalID, p, a)
	}
	out := kmsg.NewAddPartitionsToTxnResponseTransaction()
	out.TransactionalID = t.TransactionalID
	for i, topic := range t.Topics {
		to := kmsg.NewAddPartitionsToTxnResponseTransactionTopic()
		to.Topic = topic.Topic
		for j, partition := range topic.Partitions {
			each := kmsg.NewAddPartitionsToTxnResponseTransactionTopicPartition()
			each.Partition, each.ErrorCode = partition, topicResponseCode(c, topic.Topic, a.errs[i][j])
			if version < 5 && errors.Is(a.errs[i][j], txn.ErrNotInTxn) {
				each.ErrorCode = codeInvalidTxnState
			}
			to.Partitions = append(to.Partitions, each)
		}
		out.Topics = append(out.Topics, to)
	}
	return out
}

// txnPartitionsToAdd holds the partitions to add, by topic, with a result for each.
type txnPartitionsToAdd struct {
	image *metadata.Image
	at    []metadata.TxnPartition
	errs  [][]error
	bad   bool // some partition cannot be added
}

func newTxnAdd(im *metadata.Image) *txnPartitionsToAdd { return &txnPartitionsToAdd{image: im} }

func (a *txnPartitionsToAdd) addTopic(name string, partitions []int32) {
	at, errs := partitionsOf(a.image, name, partitions)
	for _, err := range errs {
		a.bad = a.bad || err != nil
	}
	a.at = append(a.at, at...)
	a.errs = append(a.errs, errs)
}

// rejectTopic records an error for every partition of a topic.
func (a *txnPartitionsToAdd) rejectTopic(partitions int, err error) {
	a.bad = true
	a.errs = append(a.errs, slices.Repeat([]error{err}, partitions))
}

// failRemaining sets err for every partition that has no error yet.
func (a *txnPartitionsToAdd) failRemaining(err error) {
	for _, topic := range a.errs {
		for i := range topic {
			if topic[i] == nil {
				topic[i] = err
			}
		}
	}
}

// addAllOrNone adds all partitions to the transaction, or none if any of them does not exist.
func (h *txnAPI) addAllOrNone(c *protocol.Call, id string, p txn.Producer, a *txnPartitionsToAdd) {
	switch {
	case id == "":
		a.failRemaining(errInvalidRequest)
		return
	case a.bad && !h.failIfProducerUnknown(c, id, p, a):
		a.failRemaining(errNotAttempted)
		return
	case a.bad:
		return
	}
	ctx, cancel := txnContext(c)
	defer cancel()
	a.failRemaining(h.txns.AddPartitions(ctx, id, p, a.at))
}

// failIfProducerUnknown reports whether the producer is unknown or fenced. If so, it sets that
// error for every partition, because it takes precedence over unknown partitions.
func (h *txnAPI) failIfProducerUnknown(c *protocol.Call, id string, p txn.Producer, a *txnPartitionsToAdd) bool {
	ctx, cancel := txnContext(c)
	defer cancel()
	err := h.txns.VerifyPartitions(ctx, id, p, []metadata.TxnPartition{{}})[0]
	if errors.Is(err, txn.ErrUnknownProducer) || errors.Is(err, txn.ErrFenced) {
		for _, topic := range a.errs {
			for i := range topic {
				topic[i] = err
			}
		}
		return true
	}
	return false
}

func (h *txnAPI) verifyOnly(c *protocol.Call, id string, p txn.Producer, a *txnPartitionsToAdd) {
	ctx, cancel := txnContext(c)
	defer cancel()
	errs := h.txns.VerifyPartitions(ctx, id, p, a.at)
	for _, topic := range a.errs {
		for i := range topic {
			if topic[i] == nil {
				topic[i] = errs[0]
			}
			errs = errs[1:]
		}
	}
}

var errNotAttempted = errors.New("the partition was not added to the transaction, because another partition in the " +
	"same request could not be added")
