package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/txn"
)

// DescribeTransactions, key 65, version 0 (KIP-664): transactional ids as their coordinator sees them.
func (h *txnAPI) describeTransactions(c *protocol.Call, req *kmsg.DescribeTransactionsRequest) {
	resp := kmsg.NewPtrDescribeTransactionsResponse()
	ctx, cancel := txnContext(c)
	defer cancel()
	im, unavailable := h.txns.CurrentImage(ctx)
	var again duplicateLimiter[string]
	for _, id := range req.TransactionalIDs {
		if again.omit(id) {
			continue
		}
		out := kmsg.NewDescribeTransactionsResponseTransactionState()
		out.TransactionalID, out.ProducerID, out.ProducerEpoch, out.StartTimestamp = id, -1, -1, -1
		switch denied := h.authz.check(c, acl.Describe, acl.TransactionalID, id); {
		case denied != nil:
			out.ErrorCode = responseCode(c, denied)
		case id == "":
			out.ErrorCode = codeOf(errInvalidRequest)
		case unavailable != nil:
			out.ErrorCode = responseCode(c, unavailable)
		default:
			describeTxn(im, &out, h.authz.filter(c, acl.Describe, acl.Topic))
			if t, ok := im.Txn(id); ok {
				again.countResultSize(len(t.Partitions), 0)
			}
		}
		resp.TransactionStates = append(resp.TransactionStates, out)
	}
	c.Reply(resp)
}

func describeTxn(im *metadata.Image, out *kmsg.DescribeTransactionsResponseTransactionState, visible func(topic string) bool) {
	t, ok := im.Txn(out.TransactionalID)
	if !ok {
		out.ErrorCode = codeOf(txn.ErrNotFound)
		return
	}
	out.State, out.TimeoutMillis, out.StartTimestamp = t.State.String(), t.TimeoutMillis, t.StartedMillis
	out.ProducerID, out.ProducerEpoch = t.ProducerID, t.Epoch
	for _, p := range t.Partitions {
		topic, ok := im.TopicByID(p.Topic)
		if !ok || !visible(topic.Name) {
			continue
		}
		if n := len(out.Topics); n == 0 || out.Topics[n-1].Topic != topic.Name {
			to := kmsg.NewDescribeTransactionsResponseTransactionStateTopic()
			to.Topic = topic.Name
			out.Topics = append(out.Topics, to)
		}
		to := &out.Topics[len(out.Topics)-1]
		to.Partitions = append(to.Partitions, p.Partition)
	}
}
