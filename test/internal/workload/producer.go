package workload

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/check"
)

// Producer is a client whose writes are recorded in the history. It is not safe for concurrent use,
// and is unusable after an error.
type Producer struct {
	load          *Load
	client        *kgo.Client
	closeClient   func()
	sender        check.Write // the fields that all of the producer's writes share
	transactional bool
	txn           check.Txn // the open one
}

// NewProducer returns a producer whose writes are checked against the guarantees of its options.
// Its records fail when ctx ends.
func (l *Load) NewProducer(ctx context.Context, process int, options ...kgo.Opt) *Producer {
	cl := l.Client(options...)
	p := &Producer{load: l, client: cl, closeClient: sync.OnceFunc(cl.Close), sender: check.Write{
		Process: process, Acks: -1, Idempotent: !cl.OptValue(kgo.DisableIdempotentWrite).(bool),
		InOrder: cl.OptValue(kgo.MaxProduceRequestsInflightPerBroker) == 1,
	}}
	if cl.OptValue(kgo.RequiredAcks) == kgo.LeaderAck() {
		p.sender.Acks = 1
	}
	p.transactional = cl.OptValues(kgo.TransactionalID)[1].(bool)
	context.AfterFunc(ctx, p.closeClient) // nothing else ends the retries of a batch
	return p
}

// InTransaction reports whether a transaction is open.
func (p *Producer) InTransaction() bool { return p.txn.ID != 0 }

// Write sends records and waits for their responses. A transactional producer begins a transaction,
// unless one is open.
func (p *Producer) Write(ctx context.Context, records ...*kgo.Record) error {
	if p.transactional && !p.InTransaction() {
		p.txn = check.Txn{ID: p.load.ids.Add(1), Process: p.sender.Process, Invoke: p.load.Now(), Outcome: check.OutcomeUnknown}
		p.sender.Txn = p.txn.ID
		if err := p.client.BeginTransaction(); err != nil {
			return err
		}
	}
	var responses kgo.FirstErrPromise
	for _, r := range records {
		p.load.Send(ctx, p.client, p.sender, r, responses.Promise())
	}
	return responses.Err()
}

// EndTransaction commits or aborts the open transaction.
func (p *Producer) EndTransaction(ctx context.Context, commit bool) error {
	defer p.recordTxn()
	p.txn.Commit, p.txn.Decide = commit, p.load.Now()
	err := p.client.EndTransaction(ctx, kgo.TransactionEndTry(commit))
	if err == nil {
		p.txn.Outcome = check.OutcomeOK
	}
	return err
}

// Close leaves an open transaction to the brokers, which must abort it.
func (p *Producer) Close() {
	p.recordTxn()
	p.closeClient()
}

func (p *Producer) recordTxn() {
	if p.InTransaction() {
		p.txn.Complete = p.load.Now()
		p.load.Recorder.Txn(p.txn)
		p.txn = check.Txn{}
	}
}

// StartProducer starts a producer that writes to the partitions of a topic in turn, until the load
// stops. interval is the time between two records. With 0, only the client's buffer limits the
// rate.
func (l *Load) StartProducer(topic string, partitions int32, interval time.Duration, options ...kgo.Opt) {
	test := l.T.Context()
	p := l.NewProducer(test, l.NewProcessID(), options...)
	l.Go(func(ctx context.Context) {
		defer p.Close()
		due := time.Tick(interval)
		for n := int32(0); ctx.Err() == nil; n++ {
			l.Send(test, p.client, p.sender, &kgo.Record{Topic: topic, Partition: n % partitions}, func(*kgo.Record, error) {})
			if interval > 0 {
				<-due
			}
		}
		flush, cancel := context.WithTimeout(test, time.Minute)
		defer cancel()
		if err := p.client.Flush(flush); err != nil && test.Err() == nil {
			l.T.Errorf("the last records of producer %d get no answer: %v", p.sender.Process, err)
		}
	})
}
