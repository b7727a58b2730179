package disks

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/test/check"
)

const (
	topic      = "orders"
	partitions = 3
	// txnSteps is the length of a transaction: a record for each partition, and the end.
	txnSteps = partitions + 1
	backoff  = 200 * time.Millisecond
)

// load is the producers, and the history of what they were told. They take only the steps that the
// story orders. That is cheap, and leaves transactions open across snapshots and disasters. It also
// keeps sequence numbers so low that a batch with a reused producer id passes for a duplicate.
type load struct {
	t        *testing.T
	brokers  []string
	recorder *check.Recorder
	began    time.Time
	ids      atomic.Int64 // numbers the values, transactions and clients
	writers  []*writer
}

func newLoad(t *testing.T, brokers []string) *load {
	return &load{t: t, brokers: brokers, recorder: check.NewRecorder(nil), began: time.Now()}
}

func (l *load) now() time.Duration { return time.Since(l.began) }

func (l *load) options(more ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{
		kgo.SeedBrokers(l.brokers...), kgo.MetadataMinAge(backoff), kgo.DisableClientMetrics(),
		kgo.RetryBackoffFn(func(int) time.Duration { return backoff }), kgo.RequestRetries(1000),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.UnknownTopicRetries(-1),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
	}, more...)
}

func (l *load) client(more ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(l.options(more...)...)
	must(l.t, err)
	l.t.Cleanup(cl.Close)
	return cl
}

func (l *load) ask(r kmsg.Request) (kmsg.Response, error) {
	cl := l.client()
	defer cl.Close()
	return cl.Request(l.t.Context(), r)
}

// addWriters adds an idempotent producer, and one for each protocol of transactions. Those outlast
// the test's patience, so a transaction that a restore leaves hanging is not ended by its timeout.
func (l *load) addWriters(random *rand.Rand) {
	for i, versions := range []*kversion.Versions{kversion.Stable(), kversion.Stable(), kversion.V3_7_0()} {
		w := &writer{load: l, topic: topic, abortEvery: 2 + random.IntN(4)}
		w.opts = []kgo.Opt{kgo.MaxVersions(versions), kgo.TransactionTimeout(10 * time.Minute)}
		if i > 0 {
			w.txnID = fmt.Sprint("writer", len(l.writers))
		}
		w.start()
		l.writers = append(l.writers, w)
	}
}

// visit writes to each partition with a producer that never returns, not even to end a transaction.
func (l *load) visit(topic, txnID string) {
	w := &writer{load: l, topic: topic, txnID: txnID, opts: []kgo.Opt{kgo.TransactionTimeout(5 * time.Second)}}
	w.start()
	defer w.stop()
	w.order(partitions)
	testkit.Await(l.t, w.idle)
}

func (l *load) restartWriters() {
	for _, w := range l.writers {
		w.stop()
		w.start()
	}
}

// order lets each producer take more steps, and does not wait for them.
func (l *load) order(steps int) {
	for _, w := range l.writers {
		w.order(steps)
	}
}

func (l *load) writersIdle() error {
	for i, w := range l.writers {
		if err := w.idle(); err != nil {
			return fmt.Errorf("producer %d: %w", i, err)
		}
	}
	return nil
}

func (l *load) awaitWriters() {
	l.t.Helper()
	testkit.Await(l.t, l.writersIdle)
}

// finishWriters lets each producer write for two more transactions, and leaves none open.
func (l *load) finishWriters() {
	l.t.Helper()
	l.order(2 * txnSteps)
	l.awaitWriters()
	for _, w := range l.writers {
		testkit.Await(l.t, func() error {
			if err := w.idle(); err != nil || w.txn.ID == 0 {
				return err
			}
			w.order(1)
			return fmt.Errorf("%s cannot end its transaction", w.txnID)
		})
	}
}

// writer is an application with a producer. After an error it goes on with a new producer.
type writer struct {
	*load
	topic, txnID string
	opts         []kgo.Opt
	abortEvery   int
	due          atomic.Int64 // the steps that have yet to succeed
	wake         chan struct{}
	stop         func()

	// The rest belongs to the writer's goroutine while steps are due.
	producer *kgo.Client
	process  int
	txn      check.Txn // the open one
	written  int32     // records of this producer
	ended    int       // transactions of all its producers
}

func (w *writer) start() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	w.wake = make(chan struct{}, 1)
	w.due.Store(0)
	running.Go(func() { w.run(ctx) })
	w.stop = func() {
		cancel()
		running.Wait()
	}
	w.t.Cleanup(w.stop)
}

func (w *writer) order(steps int) {
	w.due.Add(int64(steps))
	tick.Wake(w.wake)
}

func (w *writer) idle() error { return testkit.Unless(w.due.Load() == 0, "it cannot write") }

func (w *writer) run(ctx context.Context) {
	for ctx.Err() == nil {
		err := w.produce(ctx)
		if ctx.Err() == nil {
			w.t.Logf("producer %d with the transactional id %q gives up: %v", w.process, w.txnID, err)
			tick.Sleep(ctx.Done(), backoff)
		}
	}
}

// produce is the life of one producer.
func (w *writer) produce(ctx context.Context) (err error) {
	opts := w.options(w.opts...)
	if w.txnID != "" {
		opts = append(opts, kgo.TransactionalID(w.txnID))
	}
	if w.producer, err = kgo.NewClient(opts...); err != nil {
		return err
	}
	closeProducer := sync.OnceFunc(w.producer.Close)
	defer closeProducer()
	defer context.AfterFunc(ctx, closeProducer)() // nothing else ends the retries of a batch
	w.process, w.written, w.txn = int(w.ids.Add(1)), 0, check.Txn{}
	defer w.recordTxn()
	for {
		for ; w.due.Load() > 0; w.due.Add(-1) {
			if err := w.step(ctx); err != nil {
				return err
			}
		}
		select {
		case <-w.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// step writes a record to the next partition, or ends a transaction that has one in each.
func (w *writer) step(ctx context.Context) error {
	if w.txn.ID != 0 && w.written%partitions == 0 {
		return w.endTxn(ctx)
	}
	if w.txn.ID == 0 && w.txnID != "" {
		w.txn = check.Txn{ID: w.ids.Add(1), Process: w.process, Invoke: w.now(), Outcome: check.Unknown}
		if err := w.producer.BeginTransaction(); err != nil {
			return err
		}
	}
	x := check.Write{
		Process: w.process, Seq: int64(w.written), Value: w.ids.Add(1), Txn: w.txn.ID, Invoke: w.now(),
		Partition: check.Partition{Topic: w.topic, Index: w.written % partitions},
		Outcome:   check.Unknown, Offset: -1, Acks: -1, Idempotent: true,
	}
	w.written++
	r := &kgo.Record{Topic: w.topic, Partition: x.Partition.Index, Value: check.Payload(x.Value)}
	err := w.producer.ProduceSync(ctx, r).FirstErr()
	if err == nil {
		x.Outcome, x.Offset, x.Complete = check.OK, r.Offset, w.now()
	}
	w.recorder.Write(x)
	return err
}

func (w *writer) endTxn(ctx context.Context) error {
	defer w.recordTxn()
	w.ended++
	w.txn.Commit, w.txn.Decide = w.ended%w.abortEvery != 0, w.now()
	err := w.producer.EndTransaction(ctx, kgo.TransactionEndTry(w.txn.Commit))
	if err == nil {
		w.txn.Outcome = check.OK
	}
	return err
}

func (w *writer) recordTxn() {
	if w.txn.ID != 0 {
		w.txn.Complete = w.now()
		w.recorder.Txn(w.txn)
		w.txn = check.Txn{}
	}
}
