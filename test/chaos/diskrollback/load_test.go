package diskrollback

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/test/internal/workload"
)

const (
	topic      = "orders"
	partitions = 3
	// txnSteps is the length of a transaction: a record for each partition, and the end.
	txnSteps = partitions + 1
	backoff  = 200 * time.Millisecond
)

// load is the producers and their history. The producers take only the steps that the scenario
// allows. That is cheap, and leaves transactions open across snapshots and disasters. It also keeps
// sequence numbers so low that a batch with a reused producer id is mistaken for a duplicate.
type load struct {
	*workload.Load
	writers []*writer
}

func newLoad(t *testing.T, brokers []string) *load {
	return &load{Load: workload.New(t, brokers, kgo.MetadataMinAge(backoff), kgo.DisableClientMetrics(),
		kgo.RetryBackoffFn(func(int) time.Duration { return backoff }), kgo.RequestRetries(1000),
		kgo.UnknownTopicRetries(-1), kgo.ProducerBatchCompression(kgo.NoCompression()))}
}

func (l *load) sendRequest(r kmsg.Request) (kmsg.Response, error) {
	cl := l.Client()
	defer cl.Close()
	return cl.Request(l.T.Context(), r)
}

// addWriters adds an idempotent producer, and one producer for each transaction protocol. The
// transaction timeout is longer than the test waits, so it does not end a transaction that a
// restore leaves hanging.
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

// produceAndAbandon writes to each partition with a producer that then stops permanently, without
// ending its transaction.
func (l *load) produceAndAbandon(topic, txnID string) {
	w := &writer{load: l, topic: topic, txnID: txnID, opts: []kgo.Opt{kgo.TransactionTimeout(5 * time.Second)}}
	w.start()
	defer w.stop()
	w.allowSteps(partitions)
	testkit.Await(l.T, w.idle)
}

func (l *load) restartWriters() {
	for _, w := range l.writers {
		w.stop()
		w.start()
	}
}

// allowSteps lets each producer take more steps, and does not wait for them.
func (l *load) allowSteps(steps int) {
	for _, w := range l.writers {
		w.allowSteps(steps)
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
	l.T.Helper()
	testkit.Await(l.T, l.writersIdle)
}

// finishWriters lets each producer write for two more transactions, and leaves none open.
func (l *load) finishWriters() {
	l.T.Helper()
	l.allowSteps(2 * txnSteps)
	l.awaitWriters()
	for _, w := range l.writers {
		testkit.Await(l.T, func() error {
			if err := w.idle(); err != nil || !w.producer.InTransaction() {
				return err
			}
			w.allowSteps(1)
			return fmt.Errorf("%s cannot end its transaction", w.txnID)
		})
	}
}

// writer is an application with a producer. After an error, it continues with a new producer.
type writer struct {
	*load
	topic, txnID string
	opts         []kgo.Opt
	abortEvery   int
	pendingSteps atomic.Int64 // the steps that have yet to succeed
	wake         chan struct{}
	stop         func()

	// The remaining fields belong to the writer's goroutine while steps are pending.
	producer *workload.Producer
	process  int
	written  int32 // records of this producer
	ended    int   // transactions of all its producers
}

func (w *writer) start() {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	w.wake = make(chan struct{}, 1)
	w.pendingSteps.Store(0)
	running.Go(func() { w.run(ctx) })
	w.stop = func() {
		cancel()
		running.Wait()
	}
	w.T.Cleanup(w.stop)
}

func (w *writer) allowSteps(steps int) {
	w.pendingSteps.Add(int64(steps))
	timeutil.Wake(w.wake)
}

func (w *writer) idle() error {
	return testkit.ErrorUnless(w.pendingSteps.Load() == 0, "it cannot write")
}

func (w *writer) run(ctx context.Context) {
	for ctx.Err() == nil {
		err := w.produce(ctx)
		if ctx.Err() == nil {
			w.T.Logf("producer %d with the transactional id %q gives up: %v", w.process, w.txnID, err)
			timeutil.Sleep(ctx.Done(), backoff)
		}
	}
}

// produce runs one producer until it fails.
func (w *writer) produce(ctx context.Context) error {
	opts := slices.Clone(w.opts)
	if w.txnID != "" {
		opts = append(opts, kgo.TransactionalID(w.txnID))
	}
	w.process, w.written = w.NewProcessID(), 0
	w.producer = w.NewProducer(ctx, w.process, opts...)
	defer w.producer.Close()
	for {
		for ; w.pendingSteps.Load() > 0; w.pendingSteps.Add(-1) {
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
	partition := w.written % partitions
	if w.producer.InTransaction() && partition == 0 {
		w.ended++
		return w.producer.EndTransaction(ctx, w.ended%w.abortEvery != 0)
	}
	w.written++
	return w.producer.Write(ctx, &kgo.Record{Topic: w.topic, Partition: partition})
}
