package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/txn"
)

// EndTxn, key 26, versions 0-5: commits or aborts a transaction. The response is sent once the
// decision is in the metadata log, which makes it final. The markers are written afterwards.
// v2 PRODUCER_FENCED (KIP-588)
// v4 TRANSACTION_ABORTABLE (KIP-890)
// v5 bumps the epoch and returns the new one (KIP-890)
func (h *txnAPI) endTxn(c *protocol.Call, req *kmsg.EndTxnRequest) {
	if !checkNameLengths(c, req.TransactionalID) {
		return
	}
	resp := kmsg.NewPtrEndTxnResponse()
	p, err := h.commitOrAbort(c, req)
	resp.ErrorCode = c.RecordErrorReason("", endTxnCode(err, req.Version), err)
	if err != nil {
		p = txn.Producer{ID: -1, Epoch: -1}
	}
	resp.ProducerID, resp.ProducerEpoch = p.ID, p.Epoch
	c.Reply(resp)
}

func (h *txnAPI) commitOrAbort(c *protocol.Call, req *kmsg.EndTxnRequest) (txn.Producer, error) {
	if err := h.authz.check(c, acl.Write, acl.TransactionalID, req.TransactionalID); err != nil {
		return txn.Producer{}, err
	}
	if req.TransactionalID == "" {
		return txn.Producer{}, errInvalidRequest
	}
	ctx, cancel := txnContext(c)
	defer cancel()
	return h.txns.EndTxn(ctx, req.TransactionalID, txn.EndTxnRequest{
		Producer: txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}, Commit: req.Commit, BumpEpoch: req.Version >= 5,
	})
}
