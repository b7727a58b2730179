//go:build zones && linux

package zones

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/workload"
)

// The kinds of timelines. The first two also name their topics.
const (
	writes       = "writes"
	transactions = "transactions"
	commits      = "commits"
)

const (
	opInterval = 500 * time.Millisecond // the mean time between the operations of a client
	groups     = 9                      // one for each partition of __consumer_offsets
)

// load writes to every partition, commits offsets at every coordinator, and runs transactions that
// reach every broker.
type load struct {
	timelines
	t         *testing.T
	began     time.Time
	recorder  *check.Recorder
	serial    atomic.Int64 // numbers records and transactions
	committed [groups]int64
	ending    chan struct{} // closed when no more operations may begin
	running   sync.WaitGroup
}

// operation returns the broker that has responded to it.
type operation func(context.Context, *client) (broker int, err error)

func (s *zonedCluster) startLoad() {
	l := &load{t: s.t, began: time.Now(), recorder: check.NewRecorder(nil), ending: make(chan struct{})}
	s.load = l
	s.t.Cleanup(l.running.Wait)
	s.create(writes, s.size, 3)
	s.create(transactions, s.size, 3)
	for i := range s.size {
		l.repeat(s.newClient(), &timeline{kind: writes, index: i}, l.writer(i))
	}
	for i := range groups {
		l.repeat(s.newClient(), &timeline{kind: commits, index: i}, l.committer(i))
	}
	for i := range 3 {
		l.repeat(s.newClient(), &timeline{kind: transactions, index: i}, l.transactor(i, s.size))
	}
	s.awaitProgress()
	s.awaitFullyRecovered()
}

func (l *load) repeat(c *client, into *timeline, op operation) {
	l.timelines = append(l.timelines, into)
	ctx := l.t.Context()
	l.running.Go(func() {
		defer c.close()
		for timeutil.Sleep(l.ending, opInterval*4/5+rand.N(opInterval*2/5)) {
			began := time.Now()
			broker, err := op(ctx, c)
			switch {
			case ctx.Err() != nil:
				return
			case err == nil:
				into.succeed(began, broker)
			case into.kind == transactions: // a broker may abort one
				l.t.Logf("%s %s %d: %v", logTime(time.Now()), into.kind, into.index, err)
			default:
				l.t.Errorf("%s %s %d: %v", logTime(time.Now()), into.kind, into.index, err)
				return
			}
		}
	})
}

func (l *load) now() time.Duration { return time.Since(l.began) }

// register sends InitProducerId, unless the producer already has an id.
func (p *producer) register(ctx context.Context, c *client, at destination) error {
	if p.id >= 0 {
		return nil
	}
	resp, err := c.call(ctx, at, &kmsg.InitProducerIDRequest{
		Version: 4, TransactionalID: p.transactional, TransactionTimeoutMillis: 60_000, ProducerID: -1, ProducerEpoch: -1,
	})
	if err == nil {
		r := resp.(*kmsg.InitProducerIDResponse)
		p.id, p.epoch = r.ProducerID, r.ProducerEpoch
	}
	return err
}

// write sends a record that is larger than a packet, so that a wrong MTU stops it.
func (l *load) write(ctx context.Context, c *client, p producer, to partition, of check.Txn) error {
	value := l.serial.Add(1)
	w := check.Write{
		Process: of.Process, Txn: of.ID, Seq: value, Value: value, Partition: check.Partition(to), Invoke: l.now(),
		Outcome: check.OutcomeUnknown, Offset: -1, Acks: -1, Idempotent: true,
	}
	resp, err := c.call(ctx, to, p.request(to, false, kmsg.Record{Key: make([]byte, 1500), Value: check.EncodePayload(value)}))
	if err == nil {
		w.Outcome, w.Offset = check.OutcomeOK, resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0].BaseOffset
	}
	w.Complete = l.now()
	l.recorder.Write(w)
	return err
}

func (l *load) writer(index int) operation {
	p, to, process := producer{id: -1}, partition{writes, int32(index)}, len(l.timelines)
	return func(ctx context.Context, c *client) (int, error) {
		if err := p.register(ctx, c, to); err != nil {
			return 0, err
		}
		err := l.write(ctx, c, p, to, check.Txn{Process: process})
		p.sequence++
		return c.responsible[to], err
	}
}

// groupName returns names with consecutive hashes, so that each group has its own partition of
// __consumer_offsets.
func groupName(index int) string { return fmt.Sprint("g", index) }

func (l *load) committer(index int) operation {
	group := coordinatorKey{0, groupName(index)}
	return func(ctx context.Context, c *client) (int, error) {
		l.committed[index]++
		_, err := c.call(ctx, group, &kmsg.OffsetCommitRequest{
			Version: 8, Group: group.key, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{
				Topic: writes, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: l.committed[index], LeaderEpoch: -1}},
			}},
		})
		return c.responsible[group], err
	}
}

// transactor writes to every third partition in each transaction, by the protocol of KIP-890.
func (l *load) transactor(index, partitions int) operation {
	id, process := coordinatorKey{1, fmt.Sprint("t", index)}, len(l.timelines)
	p := producer{transactional: &id.key, id: -1}
	return func(ctx context.Context, c *client) (int, error) {
		txn := check.Txn{ID: l.serial.Add(1), Process: process, Invoke: l.now(), Outcome: check.OutcomeUnknown}
		err := p.register(ctx, c, id)
		for i := index; i < partitions && err == nil; i += 3 {
			err = l.write(ctx, c, p, partition{transactions, int32(i)}, txn)
		}
		var resp kmsg.Response
		if err == nil {
			txn.Commit, txn.Decide = true, l.now()
			resp, err = c.call(ctx, id, &kmsg.EndTxnRequest{
				Version: 5, TransactionalID: id.key, ProducerID: p.id, ProducerEpoch: p.epoch, Commit: true,
			})
		}
		p.id = -1 // registering again aborts what is open
		if err == nil {
			r := resp.(*kmsg.EndTxnResponse)
			txn.Outcome, p.id, p.epoch = check.OutcomeOK, r.ProducerID, r.ProducerEpoch
		}
		txn.Complete = l.now()
		l.recorder.Txn(txn)
		return 0, err
	}
}

// readBack ends the load, and looks for every record and offset that was acknowledged.
func (s *zonedCluster) readBack() {
	l := s.load
	s.awaitProgress()
	close(l.ending)
	l.running.Wait()
	h, err := l.recorder.History()
	must(s.t, err)
	h.End, h.Final = l.now(), s.readAll()
	workload.CheckHistory(s.t, h)
	admin := kadm.NewClient(s.connect())
	for i, want := range l.committed {
		offsets, err := groupoffsets.Fetch(s.t.Context(), admin, groupName(i))
		if got := offsets[writes][0].At; err != nil || got != want {
			s.t.Errorf("group %s has the offset %d instead of %d: %v", groupName(i), got, want, err)
		}
	}
}

func (s *zonedCluster) readAll() map[check.Partition][]check.LogEntry {
	ctx, cancel := context.WithTimeout(s.t.Context(), maxWait)
	defer cancel()
	reader := s.connect(kgo.ConsumeTopics(writes, transactions), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.KeepControlRecords(), kgo.FetchMaxWait(lookupInterval))
	ends, err := kadm.NewClient(reader).ListEndOffsets(ctx, writes, transactions)
	must(s.t, cmp.Or(err, ends.Error()))
	final, finished := workload.PartitionLogs{}, map[check.Partition]bool{}
	for len(finished) < len(ends[writes])+len(ends[transactions]) {
		if ctx.Err() != nil {
			s.t.Fatalf("only these partitions can be read to their ends: %v", finished)
		}
		reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			p := check.Partition{Topic: r.Topic, Index: r.Partition}
			if r.Offset+1 >= ends[r.Topic][r.Partition].Offset {
				finished[p] = true
			}
			if !r.Attrs.IsControl() {
				final.Add(s.t, r)
			}
		})
	}
	return final
}
