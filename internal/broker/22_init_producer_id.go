package broker

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/txn"
)

// InitProducerId, key 22, versions 0-5. An idempotent producer gets a new producer id. A
// transactional producer gets the producer id of its transactional id, with an epoch that fences
// the previous producer, whose open transaction is aborted first.
// v3 the producer's current id and epoch, to resume after an error (KIP-360)
// v4 PRODUCER_FENCED (KIP-588)
// v5 TRANSACTION_ABORTABLE (KIP-890)

// ProducerIDAllocator allocates producer ids that are unique in the cluster. *cluster.Member
// implements it.
type ProducerIDAllocator interface {
	NextProducerID(ctx context.Context) (int64, error)
}

// producerIDWait bounds how long a request waits for the next block of ids.
const producerIDWait = 5 * time.Second

func (h *txnAPI) initProducerID(c *protocol.Call, r *kmsg.InitProducerIDRequest) {
	if !checkNameLengths(c, orEmpty(r.TransactionalID)) {
		return
	}
	resp := kmsg.NewPtrInitProducerIDResponse()
	p, err := h.newProducer(c, r)
	if err != nil {
		p = txn.Producer{ID: -1, Epoch: -1}
	}
	resp.ErrorCode = c.RecordErrorReason("", codeForVersion(err, r.Version, 4), err)
	resp.ProducerID, resp.ProducerEpoch = p.ID, p.Epoch
	c.Reply(resp)
}

func (h *txnAPI) newProducer(c *protocol.Call, r *kmsg.InitProducerIDRequest) (txn.Producer, error) {
	if err := h.authorizeInitProducer(c, r.TransactionalID); err != nil {
		return txn.Producer{}, err
	}
	timeout := time.Duration(r.TransactionTimeoutMillis) * time.Millisecond
	switch {
	case r.TransactionalID != nil && *r.TransactionalID == "":
		return txn.Producer{}, errInvalidRequest
	case (r.ProducerID < 0) != (r.ProducerEpoch < 0):
		return txn.Producer{}, errInvalidRequest
	case r.TransactionalID != nil && (timeout <= 0 || timeout > h.conf.MaxTimeout):
		h.logRejectedTimeout(c, r)
		return txn.Producer{}, errTxnTimeout
	case r.TransactionalID != nil:
		ctx, cancel := txnContext(c)
		defer cancel()
		return h.txns.InitProducerID(ctx, txn.InitProducerIDRequest{
			ID: *r.TransactionalID, TimeoutMillis: r.TransactionTimeoutMillis, Producer: txn.Producer{ID: r.ProducerID, Epoch: r.ProducerEpoch},
		})
	}
	ctx, cancel := context.WithTimeout(c.Ctx(), producerIDWait)
	defer cancel()
	id, err := h.ids.NextProducerID(ctx)
	if err != nil { // any failure to get a block of ids is temporary
		return txn.Producer{}, fmt.Errorf("%w: %v", errNoProducerIDs, err)
	}
	return txn.Producer{ID: id}, nil
}

func (h *txnAPI) authorizeInitProducer(c *protocol.Call, txnID *string) error {
	if txnID == nil {
		return h.authz.checkIdempotentWrite(c)
	}
	if isAdminTool(c) {
		return h.authz.checkAppChange(c, acl.Write, acl.TransactionalID, *txnID, "fence its earlier producers")
	}
	return h.authz.check(c, acl.Write, acl.TransactionalID, *txnID)
}

// logRejectedTimeout logs the requested and the maximum transaction timeout, because the response
// has no field for them. It logs at most once a second.
func (h *txnAPI) logRejectedTimeout(c *protocol.Call, r *kmsg.InitProducerIDRequest) {
	if now := c.ReceivedAt().Unix(); h.loggedAt.Swap(now) != now {
		h.logger.Warn("rejected a producer because its transaction timeout is out of range",
			"client", c.ClientID(), "txn", *r.TransactionalID,
			"transaction.timeout.ms", r.TransactionTimeoutMillis, "transaction.max.timeout.ms", h.conf.MaxTimeout.Milliseconds())
	}
}
