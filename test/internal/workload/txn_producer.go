package workload

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// TxnProducer writes numbered transactions, and aborts every third. Each has a record for every
// partition of its topics, with one of seven keys, and with the number as its header. After an
// error it continues with a new producer, whose records must follow those of the old one.
type TxnProducer struct {
	*Load
	Topics     []string
	Partitions int32
	// ExtraRecords, if set, returns more records for transaction n. They keep their values, and are no part
	// of the history.
	ExtraRecords func(n int) []*kgo.Record

	commits atomic.Int64

	turn      sync.Mutex // is held for a whole transaction, and guards the rest
	producer  *Producer
	process   int
	begun     int
	committed []int
}

// RunOneTxn runs one transaction, and reports whether it is committed. The records in more are
// treated like those from ExtraRecords.
func (x *TxnProducer) RunOneTxn(more ...*kgo.Record) (committed bool, err error) {
	x.turn.Lock()
	defer x.turn.Unlock()
	n, commit := x.begun, x.begun%3 != 1
	x.begun++
	if n == 0 {
		x.process = x.NewProcessID()
	}
	if x.producer == nil {
		x.producer = x.NewProducer(x.T.Context(), x.process, kgo.TransactionalID("load-"+x.Topics[0]))
	}
	if x.ExtraRecords != nil {
		more = append(more, x.ExtraRecords(n)...)
	}
	if err := x.transact(n, more, commit); err != nil {
		x.recordFailure(fmt.Errorf("transaction %d: %w", n, err))
		x.dropProducer()
		return false, err
	}
	if commit {
		x.committed = append(x.committed, n)
		x.commits.Add(1)
	}
	return commit, nil
}

func (x *TxnProducer) transact(n int, more []*kgo.Record, commit bool) error {
	ctx, cancel := context.WithTimeout(x.T.Context(), 2*time.Minute)
	defer cancel()
	var records []*kgo.Record
	for _, topic := range x.Topics {
		for p := range x.Partitions {
			records = append(records, &kgo.Record{
				Topic: topic, Partition: p, Key: fmt.Append(nil, "key", n%7),
				Headers: []kgo.RecordHeader{{Key: "n", Value: fmt.Append(nil, n)}},
			})
		}
	}
	if err := x.producer.Write(ctx, records...); err != nil {
		return err
	}
	if err := x.producer.client.ProduceSync(ctx, more...).FirstErr(); err != nil {
		return err
	}
	return x.producer.EndTransaction(ctx, commit)
}

func (x *TxnProducer) dropProducer() {
	if x.producer != nil {
		x.producer.Close()
		x.producer = nil
	}
}

// SwitchCluster sends the next transactions to another cluster.
func (x *TxnProducer) SwitchCluster(seeds []string) {
	x.turn.Lock()
	defer x.turn.Unlock()
	x.dropProducer()
	x.Seeds = seeds
}

// Run retries until n transactions have ended without an error. No transaction is open when it
// returns.
func (x *TxnProducer) Run(n int) {
	x.T.Helper()
	testkit.Await(x.T, func() error {
		for ; n > 0; n-- {
			if _, err := x.RunOneTxn(); err != nil {
				return err
			}
		}
		return nil
	})
}

// Start runs one transaction, and then more in the background until the load stops.
func (x *TxnProducer) Start() {
	x.T.Helper()
	x.Run(1)
	x.Go(func(ctx context.Context) {
		for timeutil.Sleep(ctx.Done(), 50*time.Millisecond) {
			_, _ = x.RunOneTxn() // the history has the outcome
		}
	})
}

// AwaitCommits waits until that many more transactions are committed.
func (x *TxnProducer) AwaitCommits(n int64) {
	x.T.Helper()
	goal := x.commits.Load() + n
	testkit.Await(x.T, func() error {
		return testkit.ErrorUnless(x.commits.Load() >= goal, "the transactions stall; the first error: %v", x.firstFailure())
	})
}

// Suspend blocks the next transaction until release is called. It returns the numbers of the
// committed transactions.
func (x *TxnProducer) Suspend() (committed []int, release func()) {
	x.turn.Lock()
	return x.committed, x.turn.Unlock
}
