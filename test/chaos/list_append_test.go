package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/workload"
)

// TestTransactionsStayIsolatedDuringBrokerKills runs a list-append workload: transactions read
// partitions and append to them, while the transaction coordinator, a random broker and all brokers
// together are killed.
//
// The history must have no aborted read, intermediate read or cycle of reads (Adya's G1a, G1b and
// G1c). A transaction that ended before another began must also have the lower offsets. Kafka's
// model allows pure write cycles (G0) between concurrent transactions, so those are only counted.
func TestTransactionsStayIsolatedDuringBrokerKills(t *testing.T) {
	testkit.Slow(t)
	h, a := runWithKills(t, 4, func(l *load, i int, seed uint64) worker {
		return &appender{load: l, id: fmt.Sprint("append-", i), process: i + 1, random: rand.New(rand.NewPCG(seed, uint64(i)))}
	})
	checkTransactions(t, h, a.kills)
}

func checkTransactions(t *testing.T, h check.History, kills int) {
	t.Helper()
	workload.CheckHistory(t, h)
	found := check.Transactions(h)
	outcomes := map[string]int{}
	for _, x := range h.Txns {
		switch {
		case x.Outcome != check.OutcomeOK:
			outcomes[string(x.Outcome)]++
		case x.Commit:
			outcomes["committed"]++
		default:
			outcomes["aborted"]++
		}
	}
	if outcomes["committed"] == 0 || len(h.Reads) == 0 {
		t.Error("nothing was committed or nothing read: the load did not run")
	}
	t.Logf("%d kills; %d transactions %v, %d appends, %d reads; legal circles: %d of writes, %d of writes and reads; illegal anomalies: %d", kills, len(h.Txns),
		outcomes, len(h.Writes), len(h.Reads), len(check.AnomaliesOfKind(found, check.AnomalyWriteCycle)),
		len(check.AnomaliesOfKind(found, check.AnomalyMixedCycle)), len(check.IllegalAnomalies(found)))
}

// appender is a client whose transactions read and append.
type appender struct {
	*load
	id       string
	process  int
	random   *rand.Rand
	seq      int64
	session  int
	producer *kgo.Client
	reader   *kgo.Client
	at       map[int32]int64 // the consumer's position
}

func (w *appender) run(ctx context.Context) {
	defer w.close()
	for n := int64(1); ctx.Err() == nil; n++ {
		if w.producer == nil { // at first, or after an unknown outcome: a new producer with the same id
			w.session++
			w.at = map[int32]int64{}
			w.producer = w.Client(kgo.TransactionalID(w.id), kgo.TransactionTimeout(5*time.Second))
			w.reader = w.Client(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
				kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(50*time.Millisecond), kgo.KeepControlRecords())
		}
		if !w.transact(int64(w.process)*1_000_000 + n) {
			w.close()
		}
	}
}

func (w *appender) close() {
	if w.producer != nil {
		w.producer.Close()
		w.reader.Close()
		w.producer, w.reader = nil, nil
	}
}

// transact runs one transaction of one to five steps. It returns false if the outcome is unknown.
func (w *appender) transact(id int64) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	x := check.Txn{ID: id, Process: w.process, Invoke: w.Now(), Commit: w.random.IntN(6) != 0, Outcome: check.OutcomeUnknown}
	defer func() {
		x.Complete = w.Now()
		w.Recorder.Txn(x)
	}()
	if err := w.producer.BeginTransaction(); err != nil {
		x.Outcome = check.OutcomeFailed
		return false
	}
	var failed error
	for range 1 + w.random.IntN(5) {
		if w.random.IntN(2) == 0 {
			w.read(ctx, id)
		} else {
			failed = errors.Join(failed, w.append(ctx, id))
		}
	}
	x.Commit = x.Commit && failed == nil
	x.Decide = w.Now()
	if !x.Commit {
		failed = w.producer.AbortBufferedRecords(ctx)
	}
	if failed = errors.Join(failed, w.producer.EndTransaction(ctx, kgo.TransactionEndTry(x.Commit))); failed != nil {
		return false
	}
	x.Outcome = check.OutcomeOK
	return true
}

// append writes one to three records to a partition and waits for the responses.
func (w *appender) append(ctx context.Context, txn int64) error {
	partition := w.random.Int32N(w.partitions)
	sender := check.Write{Process: w.process, Acks: -1, Idempotent: true, Txn: txn}
	var responses kgo.FirstErrPromise
	for range 1 + w.random.IntN(3) {
		w.Send(ctx, w.producer, sender, &kgo.Record{Topic: topic, Partition: partition}, responses.Promise())
	}
	if err := w.producer.Flush(ctx); err != nil {
		return err
	}
	return responses.Err()
}

// read consumes up to the current last stable offsets. It stops early after a timeout, because
// brokers may be down.
func (w *appender) read(ctx context.Context, txn int64) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	asked := w.Now()
	stable, err := kadm.NewClient(w.reader).ListCommittedOffsets(ctx, topic)
	if err != nil {
		return
	}
	ends := map[int32]int64{}
	stable.Each(func(o kadm.ListedOffset) {
		if o.Err == nil {
			ends[o.Partition] = o.Offset
			w.Recorder.ObserveBound(check.BoundObservation{
				Process: w.process, Bound: check.BoundStableOffset, Partition: check.Partition{Topic: topic, Index: o.Partition},
				Offset: o.Offset, Invoke: asked, Complete: w.Now(),
			})
		}
	})
	for w.behind(ends) && ctx.Err() == nil {
		asked := w.Now()
		w.reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			w.at[r.Partition] = r.Offset + 1
			if r.Attrs.IsControl() {
				return
			}
			w.seq++
			x := w.load.read(r, w.process, w.seq, asked)
			x.Session, x.Committed, x.Txn = w.session, true, txn
			w.Recorder.Read(x)
		})
	}
}

func (w *appender) behind(ends map[int32]int64) bool {
	for p, end := range ends {
		if w.at[p] < end {
			return true
		}
	}
	return false
}
