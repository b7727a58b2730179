package powerloss

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
)

// bothOrders runs f for both versions of transactions, with the offsets before and after the
// record.
func (s *testCluster) bothOrders(f func(x *transactor)) (all []*transactor) {
	for _, bumpsEpoch := range []bool{false, true} {
		for _, offsetsFirst := range []bool{false, true} {
			x := s.transactor(fmt.Sprint("bumps-", bumpsEpoch, "-offsets-first-", offsetsFirst), bumpsEpoch)
			if offsetsFirst {
				x.sendOffset(x.name, 5)
			}
			x.write("a")
			if !offsetsFirst {
				x.sendOffset(x.name, 5)
			}
			f(x)
			all = append(all, x)
		}
	}
	return all
}

// The last marker in __consumer_offsets is lost in each power loss, and written again.
func TestOffsetsAreAsDurableAsTheRecordsOfTheirTransaction(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		all := s.bothOrders(func(x *transactor) { x.end(commit) })
		for range 2 {
			s.powerCycle()
			for _, x := range all {
				x.wantOffset(x.name, 5)
				x.wantCommitted("[a]")
			}
		}
	}, allCached)
}

// The producer survives the power loss, and does not know that its offsets are gone.
func TestTransactionThatLostItsOffsetsIsNotCommitted(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		late := s.transactor("late", true)
		late.sendOffset(late.name, 5)
		all := append(s.bothOrders(func(*transactor) {}), late)
		s.powerCycle()
		for _, m := range s.Brokers { // a clean restart must not make a broker forget the power loss
			m.Restart()
		}
		late.write("a") // only now it has a synced partition
		for _, x := range all {
			want := map[bool]error{false: kerr.UnknownProducerID, true: kerr.TransactionAbortable}[x.bumpsEpoch]
			if err := x.commitError(); !errors.Is(err, want) {
				s.Fatalf("%s: commit: %v, want %v", x.name, err, want)
			}
			x.end(abort)
			x.wantOffset(x.name, -1)
			x.write("again")
			x.sendOffset(x.name, 5)
			x.end(commit)
			x.wantOffset(x.name, 5)
			x.wantCommitted("[again]")
		}
	}, allCached)
}

// Here only __consumer_offsets is synced, by the brokers' default.
func TestRecordsAreAsDurableAsTheOffsetsOfTheirTransaction(t *testing.T) {
	onEachSize(t, func(s *testCluster) {
		x := s.transactor("cached", true)
		x.loseFromHere()
		x.write("a")
		x.sendOffset(x.name, 5)
		x.end(commit)
		s.powerCycle()
		x.wantOffset(x.name, 5)
		x.wantCommitted("[a]")
	})
}

// A coordinator fails under an open transaction. Nothing is lost, so the commit succeeds.
func TestCommitIsDurableAfterAFailover(t *testing.T) {
	testkit.SlowParallel(t)
	for name, find := range map[string]func(*kadm.Client, context.Context, ...string) kadm.FindCoordinatorResponses{
		"of the group":       (*kadm.Client).FindGroupCoordinators,
		"of the transaction": (*kadm.Client).FindTxnCoordinators,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newCluster(t, 3, allCached)
			x := s.transactor("failover", true)
			x.sendOffset(x.name, 5)
			x.write("a")
			coordinator := find(s.admin(), s.Ctx(), x.name)[x.name]
			s.Must(coordinator.Err)
			s.cutPower(s.Brokers[coordinator.NodeID-1])
			x.end(commit)
			s.powerCycle()
			x.wantOffset(x.name, 5)
			x.wantCommitted("[a]")
		})
	}
}

// The copier and the settings are those of docs/transactions.md.
func TestTransactionalCopierNeitherDuplicatesNorLosesRecords(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		const cuts, perCut = 4, 100
		s.create("in", synced)
		s.create("out", synced)
		ctx, stop := context.WithCancel(s.Context())
		var copiers sync.WaitGroup
		defer copiers.Wait()
		defer stop()
		var copied atomic.Int64
		var want []string
		for round := range cuts + 1 {
			records := make([]*kgo.Record, perCut)
			for i := range records {
				want = append(want, fmt.Sprint(len(want)))
				records[i] = kgo.StringRecord(want[len(want)-1])
			}
			s.Must(s.NewClient(kgo.DefaultProduceTopic("in")).ProduceSync(s.Ctx(), records...).FirstErr())
			// Odd rounds keep the copier running, so that the power loss interrupts it at any step
			// of a transaction.
			if round%2 == 0 {
				stop()
				copiers.Wait()
				ctx, stop = context.WithCancel(s.Context())
				defer stop()
				copiers.Go(func() { s.copy(ctx, &copied) })
			}
			if round < cuts {
				begun := int64(round*perCut + 20)
				testkit.Eventually(s, "the copier goes on", func() bool { return copied.Load() > begun })
				s.powerCycle()
			}
		}
		reader := s.NewClient(kgo.ConsumeTopics("out"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		if got := values(s.poll(reader, want[len(want)-1])); !slices.Equal(got, want) {
			s.Errorf("%d records were copied as %d: %v", len(want), len(got), got)
		}
	}, allCached)
}

// copy copies from "in" to "out" until ctx ends, and restarts after an error. It stores the offset
// of its last committed record in copied.
func (s *testCluster) copy(ctx context.Context, copied *atomic.Int64) {
	for ctx.Err() == nil {
		session, err := kgo.NewGroupTransactSession(s.ClientOptions(
			kgo.TransactionalID("copier"), kgo.ConsumerGroup("copier"), kgo.ConsumeTopics("in"),
			kgo.FetchIsolationLevel(kgo.ReadCommitted()),
			kgo.InstanceID("copier"), kgo.HeartbeatInterval(100*time.Millisecond), kgo.WithContext(ctx),
		)...)
		if err != nil {
			s.Error(err)
			return
		}
		for err == nil && ctx.Err() == nil {
			records := session.PollRecords(ctx, 10).Records()
			if err = session.Begin(); err != nil {
				break
			}
			for _, r := range records {
				session.Produce(ctx, &kgo.Record{Topic: "out", Value: r.Value}, nil)
			}
			var committed bool
			if committed, err = session.End(ctx, kgo.TryCommit); committed && len(records) > 0 {
				copied.Store(records[len(records)-1].Offset)
			}
		}
		s.Logf("the copier ends: %v", err)
		session.Close()
	}
}
