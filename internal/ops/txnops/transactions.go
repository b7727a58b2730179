// Package txnops lists and describes transactions and producers, finds hanging transactions, and
// aborts a transaction by fencing its producer.
package txnops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
)

// Transaction is a transactional id as its coordinator shows it.
type Transaction struct {
	ID          string
	Producer    int64
	Epoch       int16
	State       string
	Open        *time.Duration // age of the open transaction; nil if there is none
	Timeout     time.Duration
	Partitions  map[string][]int32
	Count       int
	Coordinator int32
}

// List asks every broker for the transactional ids in some states, or in all. It waits for a lost
// broker to leave the metadata.
func List(ctx context.Context, c ops.Client, states []string) (listed kadm.ListedTransactions, err error) {
	err = ops.RunUnlessQuorumLost(ctx, c, "the transactions are", func(ctx context.Context) error {
		listed, err = ops.RetryIfBrokerUnreachable(ctx, c, func() (kadm.ListedTransactions, error) {
			return c.Admin.ListTransactions(ctx, nil, states)
		})
		return err
	})
	return listed, err
}

// Describe describes transactional ids, sorted.
func Describe(ctx context.Context, c ops.Client, ids []string) ([]Transaction, error) {
	return describe(ctx, c, ids, false)
}

// DescribeListed is Describe for the result of List. It leaves out ids that have expired since.
func DescribeListed(ctx context.Context, c ops.Client, ids []string) ([]Transaction, error) {
	return describe(ctx, c, ids, true)
}

func describe(ctx context.Context, c ops.Client, ids []string, mayBeGone bool) ([]Transaction, error) {
	described, requestErr := ops.RequestInChunks(ctx, c.Admin.DescribeTransactions, ids)
	var out []Transaction
	err := operr.ForEachJoinErrors(slices.Compact(slices.Sorted(slices.Values(ids))), func(id string) error {
		d, ok := described[id]
		if mayBeGone && errors.Is(d.Err, kerr.TransactionalIDNotFound) {
			return nil
		}
		if err := operr.ItemError(ok, d.Err, requestErr); err != nil {
			return operr.Wrap(id, err)
		}
		out = append(out, NewTransaction(d))
		return nil
	})
	return out, err
}

// NewTransaction converts a coordinator's description.
func NewTransaction(d kadm.DescribedTransaction) Transaction {
	t := Transaction{
		ID: d.TxnID, Producer: d.ProducerID, Epoch: d.ProducerEpoch, State: d.State, Coordinator: d.Coordinator,
		Timeout: time.Duration(d.TimeoutMillis) * time.Millisecond, Partitions: map[string][]int32{},
	}
	for _, ts := range d.Topics.Sorted() {
		t.Partitions[ts.Topic] = slices.Sorted(slices.Values(ts.Partitions))
		t.Count += len(ts.Partitions)
	}
	if d.StartTimestamp > 0 {
		open := max(0, time.Since(time.UnixMilli(d.StartTimestamp)))
		t.Open = &open
	}
	return t
}

// FenceProducer fences the current producer of a transactional id, which aborts its open
// transaction.
func FenceProducer(ctx context.Context, c ops.Client, t Transaction) error {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = &t.ID, int32(t.Timeout.Milliseconds())
	// Fencing twice does no harm, so the request is also repeated while the coordinator changes.
	retry := ops.Retry{Backoff: 50 * time.Millisecond, Retriable: func(err error) bool {
		return errors.Is(err, kerr.ConcurrentTransactions) || kerr.IsRetriable(err)
	}}
	err := retry.Do(ctx, func() error {
		resp, err := req.RequestWith(ctx, c.Kafka)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.ErrorCode)
	})
	if err != nil {
		return operr.Wrap(t.ID, cmp.Or(ctx.Err(), err))
	}
	return nil
}

// AbortChange returns FenceProducer as a change.
func AbortChange(c ops.Client, t Transaction) ops.Change {
	return ops.Change{
		Losses: ops.KnownLosses(fmt.Sprintf("%s: producer %d will be fenced, and its transaction (%s, %s) will be aborted",
			t.ID, t.Producer, t.State, humanize.Count(t.Count, "partition"))),
		ApprovalWord: t.ID,
		Apply:        func(ctx context.Context) error { return FenceProducer(ctx, c, t) },
	}
}
