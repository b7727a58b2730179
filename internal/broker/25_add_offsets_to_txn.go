package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/txn"
)

// AddOffsetsToTxn, key 25, versions 0-4: adds a group's partition of __consumer_offsets to the transaction, before the
// producer commits offsets.
// v2 PRODUCER_FENCED (KIP-588)
// v4 TRANSACTION_ABORTABLE (KIP-890)
func (h *txnAPI) addOffsetsToTxn(c *protocol.Call, req *kmsg.AddOffsetsToTxnRequest) {
	if !checkNameLengths(c, req.TransactionalID, req.Group) {
		return
	}
	resp := kmsg.NewPtrAddOffsetsToTxnResponse()
	err := h.addOffsets(c, req)
	resp.ErrorCode = c.RecordErrorReason("", codeForVersion(err, req.Version, 2), err)
	c.Reply(resp)
}

func (h *txnAPI) addOffsets(c *protocol.Call, req *kmsg.AddOffsetsToTxnRequest) error {
	if err := h.mayCommitOffsets(c, req.TransactionalID, req.Group); err != nil {
		return err
	}
	if req.TransactionalID == "" {
		return errInvalidRequest
	}
	at, err := h.groupPartition(req.Group)
	if err != nil {
		return err
	}
	ctx, cancel := txnContext(c)
	defer cancel()
	return h.txns.AddPartitions(ctx, req.TransactionalID, txn.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch},
		[]metadata.TxnPartition{at})
}
