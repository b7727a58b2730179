package powerloss

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/batch"
)

const commit, abort = true, false

// transactor is a transactional producer that survives power losses. Its name is its transactional
// id, its topic and its group. Without bumpsEpoch it keeps its epoch from one transaction to the
// next, as librdkafka does.
type transactor struct {
	*testCluster
	name       string
	bumpsEpoch bool
	cl         *kgo.Client
	id         int64
	epoch      int16
	sequence   int32
}

// transactor creates a synced topic and a producer for it.
func (s *testCluster) transactor(name string, bumpsEpoch bool) *transactor {
	s.Helper()
	s.create(name, synced)
	return s.transactorOn(name, bumpsEpoch)
}

// transactorOn creates a producer for an existing topic.
func (s *testCluster) transactorOn(name string, bumpsEpoch bool) *transactor {
	s.Helper()
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.Produce.Int16(), 12)
	versions.SetMaxKeyVersion(kmsg.TxnOffsetCommit.Int16(), 5)
	if !bumpsEpoch {
		versions.SetMaxKeyVersion(kmsg.Produce.Int16(), 10)
		versions.SetMaxKeyVersion(kmsg.EndTxn.Int16(), 3)
		versions.SetMaxKeyVersion(kmsg.TxnOffsetCommit.Int16(), 3)
	}
	x := &transactor{testCluster: s, name: name, bumpsEpoch: bumpsEpoch, cl: s.NewClient(kgo.MaxVersions(versions))}
	x.init()
	return x
}

// retry repeats a request until it succeeds. Only a retriable error may come before that.
func (x *transactor) retry(what string, send func(context.Context) (int16, error)) {
	x.Helper()
	testkit.Eventually(x, x.name+": "+what, func() bool {
		code, err := send(x.Ctx())
		codeErr := kerr.ErrorForCode(code)
		if codeErr != nil && !kerr.IsRetriable(codeErr) && !errors.Is(codeErr, kerr.ConcurrentTransactions) {
			x.Fatalf("%s: %s: %v", x.name, what, codeErr)
		}
		return cmp.Or(err, codeErr) == nil
	})
}

func (x *transactor) init() {
	x.Helper()
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis = &x.name, 600_000
	x.retry("InitProducerId", func(ctx context.Context) (int16, error) {
		resp, err := req.RequestWith(ctx, x.cl)
		if err != nil {
			return 0, err
		}
		x.id, x.epoch, x.sequence = resp.ProducerID, resp.ProducerEpoch, 0
		return resp.ErrorCode, nil
	})
}

// add adds the topic to the transaction. With bumpsEpoch, the first write does that.
func (x *transactor) add() {
	x.Helper()
	if x.bumpsEpoch {
		return
	}
	req := &kmsg.AddPartitionsToTxnRequest{TransactionalID: x.name, ProducerID: x.id, ProducerEpoch: x.epoch}
	req.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: x.name, Partitions: []int32{0}}}
	x.retry("AddPartitionsToTxn", func(ctx context.Context) (int16, error) {
		resp, err := req.RequestWith(ctx, x.cl)
		if err != nil {
			return 0, err
		}
		return resp.Topics[0].Partitions[0].ErrorCode, nil
	})
}

func (x *transactor) write(value string) {
	x.Helper()
	x.add()
	build := batch.NewBuilder(batch.BuilderOptions{
		HasProducer: true, ProducerID: x.id, ProducerEpoch: x.epoch, BaseSequence: x.sequence, Transactional: true,
	})
	x.Must(build.Append(batch.Record{Value: []byte(value), Timestamp: time.Now().UnixMilli()}))
	b, err := build.Build()
	x.Must(err)
	req := &kmsg.ProduceRequest{TransactionID: &x.name, Acks: -1, TimeoutMillis: 30_000}
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: x.name, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: b}}}}
	turn := 0
	x.retry("Produce "+value, func(ctx context.Context) (int16, error) {
		turn++ // one of them leads
		resp, err := req.RequestWith(ctx, x.cl.SeedBrokers()[turn%len(x.Brokers)])
		if err != nil {
			return 0, err
		}
		return resp.Topics[0].Partitions[0].ErrorCode, nil
	})
	x.sequence++
}

// sendOffset commits the group's offset in a topic, inside the transaction.
func (x *transactor) sendOffset(topic string, offset int64) {
	x.Helper()
	add := &kmsg.AddOffsetsToTxnRequest{TransactionalID: x.name, ProducerID: x.id, ProducerEpoch: x.epoch, Group: x.name}
	x.retry("AddOffsetsToTxn", func(ctx context.Context) (int16, error) {
		resp, err := add.RequestWith(ctx, x.cl)
		if err != nil {
			return 0, err
		}
		return resp.ErrorCode, nil
	})
	req := &kmsg.TxnOffsetCommitRequest{
		TransactionalID: x.name, ProducerID: x.id, ProducerEpoch: x.epoch, Group: x.name, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{
			{Topic: topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}},
		},
	}
	x.retry("TxnOffsetCommit", func(ctx context.Context) (int16, error) {
		resp, err := req.RequestWith(ctx, x.cl)
		if err != nil {
			return 0, err
		}
		return resp.Topics[0].Partitions[0].ErrorCode, nil
	})
}

// commitError returns the non-retriable error with which a commit fails.
func (x *transactor) commitError() (finalErr error) {
	x.Helper()
	req := &kmsg.EndTxnRequest{TransactionalID: x.name, ProducerID: x.id, ProducerEpoch: x.epoch, Commit: true}
	testkit.Eventually(x, x.name+": EndTxn", func() bool {
		resp, err := req.RequestWith(x.Ctx(), x.cl)
		if err != nil {
			return false
		}
		finalErr = kerr.ErrorForCode(resp.ErrorCode)
		return !kerr.IsRetriable(finalErr) && !errors.Is(finalErr, kerr.ConcurrentTransactions)
	})
	return finalErr
}

// end ends the transaction and waits until the coordinator has completed it.
func (x *transactor) end(outcome bool) {
	x.Helper()
	req := &kmsg.EndTxnRequest{TransactionalID: x.name, ProducerID: x.id, ProducerEpoch: x.epoch, Commit: outcome}
	x.retry("EndTxn", func(ctx context.Context) (int16, error) {
		resp, err := req.RequestWith(ctx, x.cl)
		if err != nil {
			return 0, err
		}
		if x.bumpsEpoch && resp.ErrorCode == 0 {
			x.epoch, x.sequence = resp.ProducerEpoch, 0
		}
		return resp.ErrorCode, nil
	})
	testkit.Eventually(x, x.name+" is complete", func() bool {
		txns, err := kadm.NewClient(x.cl).DescribeTransactions(x.Ctx(), x.name)
		return err == nil && (txns[x.name].State == "CompleteCommit" || txns[x.name].State == "CompleteAbort")
	})
}

// loseFromHere makes the next power loss drop everything that is written to the topic from now on.
func (x *transactor) loseFromHere() { x.setDurability(x.name, unsynced) }

// wantCommitted checks what a read_committed consumer gets. No open transaction may block it.
func (x *transactor) wantCommitted(want string) {
	x.Helper()
	if got := fmt.Sprint(x.read(x.name, kgo.FetchIsolationLevel(kgo.ReadCommitted()))); got != want {
		x.Errorf("%s has %s, want %s", x.name, got, want)
	}
}

// wantOffset waits until no offset of the group is pending, and checks the one in a topic.
func (x *transactor) wantOffset(topic string, want int64) {
	x.Helper()
	req := &kmsg.OffsetFetchRequest{RequireStable: true, Group: x.name}
	req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0}}}
	cl := x.NewClient(upToVersion(kmsg.OffsetFetch, 7))
	got := int64(-2)
	x.retry("OffsetFetch", func(ctx context.Context) (int16, error) {
		resp, err := req.RequestWith(ctx, cl)
		if err != nil || resp.ErrorCode != 0 {
			return 0, cmp.Or(err, errors.New("no coordinator"))
		}
		got = resp.Topics[0].Partitions[0].Offset
		return resp.Topics[0].Partitions[0].ErrorCode, nil
	})
	if got != want {
		x.Errorf("group %s is at %d in %s, want %d", x.name, got, topic, want)
	}
}

// No producer writes again. The markers that are written after the first power loss are lost in a
// second one.
func TestLostMarkersAreWrittenAgain(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		want := map[*transactor]string{}
		for _, bumpsEpoch := range []bool{false, true} {
			for outcome, records := range map[bool]string{commit: "[a]", abort: "[]"} {
				x := s.transactor(fmt.Sprint("bumps-", bumpsEpoch, "-commit-", outcome), bumpsEpoch)
				x.write("a")
				x.loseFromHere()
				x.end(outcome)
				want[x] = records
			}
		}
		for range 2 {
			s.powerCycle()
			for x, records := range want {
				x.wantCommitted(records)
			}
		}
	})
}

func TestNextTransactionDoesNotDecideTheLostOne(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		// The power loss hits inside the second of three transactions of one epoch. The fourth has
		// begun.
		middle := s.transactor("middle", false)
		middle.write("committed")
		middle.end(commit)
		middle.write("aborted")
		middle.loseFromHere()
		middle.end(abort)
		middle.write("lost")
		middle.end(commit)
		middle.sequence--
		middle.add()

		// A new process takes the id over.
		restarts := s.transactor("restarts", true)
		restarts.write("aborted")
		restarts.loseFromHere()
		restarts.end(abort)

		// The next transaction writes nothing here, and its marker must not end the first.
		empty := s.transactor("empty", false)
		empty.write("committed")
		empty.loseFromHere()
		empty.end(commit)
		empty.add()

		// The first transaction is lost entirely, and its outcome must not be applied to the
		// second.
		whole := s.transactor("whole", false)
		whole.loseFromHere()
		whole.write("lost")
		whole.end(commit)
		whole.sequence--

		s.powerCycle()
		middle.write("next")
		middle.end(commit)
		middle.wantCommitted("[committed next]")
		restarts.init()
		restarts.write("next")
		restarts.end(commit)
		restarts.wantCommitted("[next]")
		empty.end(abort)
		empty.wantCommitted("[committed]")
		whole.write("aborted")
		whole.end(abort)
		whole.wantCommitted("[]")
	})
}

func TestTransactionalOffsetsKeepTheirOutcome(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		committed, aborted := s.transactor("committed", false), s.transactor("aborted", false)
		alone := s.transactor("alone", true)
		for _, x := range []*transactor{committed, aborted, alone} {
			x.sendOffset(x.name, 5)
		}
		s.setDurability("__consumer_offsets", unsynced)
		committed.end(commit)
		aborted.end(abort)
		alone.end(commit)

		s.powerCycle()
		committed.sendOffset("committed", 9)
		committed.end(abort)
		aborted.sendOffset("alone", 9)
		aborted.end(commit)
		committed.wantOffset("committed", 5)
		aborted.wantOffset("aborted", -1)
		aborted.wantOffset("alone", 9)
		alone.wantOffset("alone", 5)
	})
}

// A transactional id expires only after its outcomes have been released, which requires a sync on
// every replica.
func TestTransactionOutcomesAreReleasedOnceSynced(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		kept, released := s.transactor("kept", true), s.transactor("released", true)
		kept.write("a")
		kept.loseFromHere()
		kept.end(commit)
		_, err := s.admin().AlterTopicConfigs(s.Ctx(), []kadm.AlterConfig{
			{Name: "karst.durability", Value: new(unsynced)}, {Name: "flush.ms", Value: new("100")},
		}, "released")
		s.Must(err)
		released.write("a")
		released.end(commit)
		s.AdvanceWallClock(20 * time.Minute) // both are due now, and neither was while it was in use
		testkit.Eventually(s, "only the id with an unsynced marker is left", func() bool {
			txns, err := kadm.NewClient(kept.cl).ListTransactions(s.Ctx(), nil, nil)
			return err == nil && fmt.Sprint(txns.TransactionalIDs()) == "[kept]"
		})
		s.powerCycle()
		kept.wantCommitted("[a]")
		released.wantCommitted("[a]")
	}, "transactional.id.expiration.ms=600000", "transaction.remove.expired.transaction.cleanup.interval.ms=100")
}
