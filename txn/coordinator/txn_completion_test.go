package coordinator

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

// A retry goes to the current leader of each partition that has no marker yet. It skips the
// partitions that have confirmed theirs, and deleted topics.
func TestMarkersAreRetriedUntilEveryPartitionHasOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		at := append(l.topic("t", 2, 3), l.topic("gone", 3)...)
		moving := metadata.CreateTopic{ID: newID(t), Name: "moves", Partitions: [][]metadata.BrokerID{{3, 2}}}
		l.must(moving)
		at = append(at, metadata.TxnPartition{Topic: moving.ID})
		_, s := l.join(1, nil)
		asked := map[metadata.BrokerID][]metadata.TxnPartition{}
		alive := false
		var mu sync.Mutex
		s.change(func() {
			s.mu.mark = func(_ context.Context, b metadata.BrokerID, m MarkerRequest) ([]error, error) {
				mu.Lock()
				defer mu.Unlock()
				if b == 3 && !alive {
					return nil, errors.New("unreachable")
				}
				asked[b] = append(asked[b], m.Partitions...)
				return make([]error, len(m.Partitions)), nil
			}
		})
		s.lead(1)
		l.open(1, at)
		l.must(metadata.DeleteTopic{ID: at[2].Topic})
		l.decide("x-0")
		time.Sleep(time.Second)
		l.must(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{{
			TopicID: moving.ID, Leader: 2, NewEpoch: true, ISR: []metadata.Member{{Broker: 2}}, Replicas: []metadata.BrokerID{3, 2}, MinInsync: 1,
		}}})
		time.Sleep(10 * time.Second)
		if x := l.txn("x-0"); x.State != metadata.TxnPrepareCommit {
			t.Errorf("%s without all of its markers", x.State)
		}
		mu.Lock()
		alive = true
		mu.Unlock()
		time.Sleep(time.Second)
		if x := l.txn("x-0"); x.State != metadata.TxnCompleteCommit {
			t.Errorf("%s", x.State)
		}
		if a := asked[3]; !slices.Equal(a, at[1:2]) {
			t.Errorf("broker 3 was asked for %v", a)
		}
		slices.SortFunc(asked[2], func(a, b metadata.TxnPartition) int { return a.Topic.Compare(b.Topic) })
		mine := []metadata.TxnPartition{at[0], at[3]}
		slices.SortFunc(mine, func(a, b metadata.TxnPartition) int { return a.Topic.Compare(b.Topic) })
		if a := asked[2]; !slices.Equal(a, mine) {
			t.Errorf("broker 2 was asked for %v", a)
		}
	})
}

// A coordinator is deposed and re-elected while it waits for a broker's response. Meanwhile the
// transaction is completed, and the same producer's next transaction is prepared.
func TestMarkerResponsesDoNotCountForTheNextTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		at := l.topic("t", 2, 3, 2)
		_, s := l.join(1, nil)
		next := uint64(0)
		var mu sync.Mutex
		var marked []metadata.TxnPartition
		s.change(func() {
			s.mu.mark = func(_ context.Context, b metadata.BrokerID, m MarkerRequest) ([]error, error) {
				mu.Lock()
				defer mu.Unlock()
				switch {
				case b == 2 && m.Revision != next: // written, or completed long ago
					return make([]error, len(m.Partitions)), nil
				case next == 0:
					x := l.txn("x-0")
					l.must(metadata.CompleteTxn{ID: x.ID, Revision: x.Revision})
					l.must(metadata.AddToTxn{ID: x.ID, Revision: l.txn("x-0").Revision, Partitions: []metadata.TxnPartition{at[0], at[2]}, Version: 2})
					l.decide(x.ID)
					next = l.txn("x-0").Revision
					return nil, errors.New("no answer")
				}
				marked = append(marked, m.Partitions...)
				return make([]error, len(m.Partitions)), nil
			}
		})
		s.lead(1)
		l.open(1, at[:2])
		l.decide("x-0")
		time.Sleep(10 * time.Second)
		if x := l.txn("x-0"); x.State != metadata.TxnCompleteCommit {
			t.Errorf("%s", x.State)
		}
		if !slices.Contains(marked, at[0]) || !slices.Contains(marked, at[2]) {
			t.Errorf("completed when only %v had their markers", marked)
		}
	})
}

func TestNewerCoordinatorEpochFencesTheOldCoordinator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		_, old := l.join(1, nil)
		_, newer := l.join(2, nil)
		at := l.topic("t", 2, 3)
		old.change(func() {
			old.mu.mark = func(_ context.Context, b metadata.BrokerID, m MarkerRequest) ([]error, error) {
				if b == 3 {
					return []error{&producer.CoordinatorEpochError{Epoch: m.CoordinatorEpoch, Newest: 5}}, nil
				}
				return make([]error, len(m.Partitions)), nil
			}
		})
		old.lead(4)
		l.open(1, at)
		l.decide("x-0")
		time.Sleep(10 * sweepInterval)
		if n := len(proposed[metadata.CompleteTxn](old)); n > 0 {
			t.Errorf("the old coordinator said %d times that the transaction is over", n)
		}
		old.depose()
		newer.lead(5)
		time.Sleep(5 * time.Second)
		if x := l.txn("x-0"); x.State != metadata.TxnCompleteCommit {
			t.Errorf("%s under the new coordinator", x.State)
		}
	})
}

// The work on markers is bounded. Transactions that do not fit are completed later, and none is
// worked on by two goroutines concurrently.
func TestConcurrentCompletionsAreBounded(t *testing.T) {
	testkit.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		at := l.topic("t", 2)
		const n = maxCompletions + 100
		l.open(n, at)
		for x := range l.mu.image.Txns() {
			l.decide(x.ID)
		}
		c, s := l.join(1, nil)
		release := make(chan struct{})
		var mu sync.Mutex
		open, most := map[string]bool{}, 0
		s.change(func() {
			s.mu.mark = func(ctx context.Context, _ metadata.BrokerID, m MarkerRequest) ([]error, error) {
				mu.Lock()
				if open[m.ID] {
					t.Errorf("two at work on %s", m.ID)
				}
				open[m.ID] = true
				most = max(most, len(open))
				mu.Unlock()
				defer func() {
					mu.Lock()
					delete(open, m.ID)
					mu.Unlock()
				}()
				select {
				case <-release:
					return make([]error, len(m.Partitions)), nil
				case <-ctx.Done():
					return nil, ctx.Err()
				}
			}
		})
		s.lead(1)
		time.Sleep(sweepInterval + time.Millisecond)
		synctest.Wait()
		c.mu.Lock()
		working := len(c.mu.working)
		c.mu.Unlock()
		if working != maxCompletions || most != maxCallsPerBroker {
			t.Errorf("%d wait, %d at a time", working, most)
		}
		close(release)
		time.Sleep(10 * sweepInterval)
		for x := range s.Image().Txns() {
			if x.State != metadata.TxnCompleteCommit {
				t.Fatalf("%s is %s", x.ID, x.State)
			}
		}
		if done := len(proposed[metadata.CompleteTxn](s)); done != n {
			t.Errorf("%d transactions were completed by %d proposals", n, done)
		}
	})
}

// The timeout counts from when this coordinator first saw a transaction. A jump of the wall clock
// aborts none, and a re-elected coordinator restarts all timeouts.
func TestTimedOutTransactionsAreAbortedInOneProposal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		at := l.topic("t", 2)
		_, s := l.join(1, func(o *Options) {
			o.AbortInterval = time.Second
			o.Wall = func() time.Time { return time.Now().Add(1000 * time.Hour) }
			o.Rules = txn.StateMachine{}
		})
		const n = 100
		l.open(n, at)
		s.lead(1)
		time.Sleep(50 * time.Second)
		s.depose()
		time.Sleep(time.Second)
		s.lead(3)
		time.Sleep(58 * time.Second)
		if got := len(proposed[metadata.PrepareTxn](s)); got != 0 {
			t.Fatalf("%d transactions were aborted early", got)
		}
		time.Sleep(5 * time.Second)
		s.mu.Lock()
		defer s.mu.Unlock()
		if len(s.mu.proposals[0]) != n {
			t.Errorf("%d of %d in the first proposal", len(s.mu.proposals[0]), n)
		}
		for x := range s.mu.seen.Txns() {
			if x.State != metadata.TxnCompleteAbort || x.Epoch != 1 {
				t.Fatalf("%s is %s with epoch %d", x.ID, x.State, x.Epoch)
			}
		}
	})
}

// All unused ids expire in one round, based on the wall clock. An id stays if it is in use or its
// markers may not be synced.
func TestUnusedIDsExpireInBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		at := l.topic("t", 2)
		const n = 3*maxCommandsPerProposal + 50
		_, s := l.join(1, func(o *Options) { o.AbortInterval, o.ExpireInterval = 1000*time.Hour, time.Minute })
		l.open(n+1, at)
		for x := range s.Image().Txns() {
			if x.ID == "x-7" {
				continue
			}
			l.decide(x.ID)
			decided := l.txn(x.ID).Revision
			l.must(metadata.CompleteTxn{ID: x.ID, Revision: decided, NowMillis: time.Now().Add(-2 * time.Hour).UnixMilli()})
			if x.ID != "x-8" {
				_ = l.apply(metadata.DropTxnDecisions(x.ID, decided, at)) // always rejected
			}
		}
		s.lead(1)
		time.Sleep(time.Minute)
		synctest.Wait()
		if got := s.Image().TxnCount(); got != 2 || l.txn("x-8") == nil {
			t.Errorf("%d left, want x-7 and x-8", got)
		}
		s.change(func() {
			for _, cs := range s.mu.proposals {
				if len(cs) > maxCommandsPerProposal {
					t.Errorf("%d commands in one proposal", len(cs))
				}
			}
		})
		if l.txn("x-7") == nil {
			t.Error("an open transaction was forgotten")
		}
	})
}

// A request waits briefly until the broker knows its revision. A request for an old revision writes
// nothing.
func TestMarkerRequestWaitsForAnUnknownRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		c, _ := l.join(1, nil)
		at := l.topic("t", 1)
		l.open(2, at)
		ask := func(id string, revision uint64) chan error {
			result := make(chan error, 1)
			c.WriteMarkers(MarkerRequest{ID: id, Revision: revision, CoordinatorEpoch: 1, Partitions: at}, func(errs []error) { result <- errs[0] })
			synctest.Wait()
			return result
		}
		open := l.txn("x-0")
		parked := ask("x-0", open.Revision+1)
		never := ask("x-1", open.Revision+1_000_000)
		if len(parked)+len(never) > 0 {
			t.Error("answered before the revision is known")
		}
		l.decide("x-0")
		if err := <-parked; err != nil {
			t.Errorf("known meanwhile: %v", err)
		}
		p, err := c.o.Set.ByID(at[0].Topic, 0)
		if err != nil {
			t.Fatal(err)
		}
		end := p.ReadableBytes()
		if err := <-ask("x-0", open.Revision); err != nil || p.ReadableBytes() != end {
			t.Errorf("an old revision: %v, the log went on from %d to %d", err, end, p.ReadableBytes())
		}
		time.Sleep(parkedRequestWait + time.Second)
		l.decide("x-1")
		wantError(t, "waited too long", <-never, ErrNotAvailable)
		stuck := ask("x-1", 1<<60)
		c.marker.stop()
		wantError(t, "stopped", <-stuck, ErrNotAvailable)
		wantError(t, "after the stop", <-ask("x-1", 1<<60), ErrNotAvailable)
	})
}

// 300 transactions wait for an unresponsive broker, or for a partition that has no leader.
func TestStuckTransactionsDoNotBlockOthers(t *testing.T) {
	for _, offline := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l := newFakeMetadataLog(t)
			at := l.topic("t", 2, 3)
			c, s := l.join(1, nil)
			var asked atomic.Int32
			s.change(func() {
				s.mu.mark = func(ctx context.Context, b metadata.BrokerID, m MarkerRequest) ([]error, error) {
					if b == 3 {
						<-ctx.Done()
						return nil, ctx.Err()
					}
					asked.Add(1)
					return make([]error, len(m.Partitions)), nil
				}
			})
			const n = 300
			l.open(n, at)
			for x := range s.Image().Txns() {
				l.decide(x.ID)
			}
			if offline {
				l.must(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{{
					TopicID: at[1].Topic, Partition: 1, Leader: metadata.NoBroker, NewEpoch: true,
					ISR: []metadata.Member{{Broker: 3}}, Replicas: []metadata.BrokerID{3}, MinInsync: 1,
				}}})
			}
			s.lead(1)
			time.Sleep(3 * time.Second)

			began := time.Now()
			p, err := c.InitProducerID(t.Context(), txn.InitProducerIDRequest{
				ID: "healthy", TimeoutMillis: 60_000, Producer: txn.Producer{ID: -1, Epoch: -1},
			})
			for i := 0; i < 3 && err == nil; i++ {
				if err = c.AddPartitions(t.Context(), "healthy", p, at[:1]); err == nil {
					p, err = c.commit("healthy", p)
				}
				synctest.Wait()
			}
			time.Sleep(nextTxnWait) // no transaction follows the last
			synctest.Wait()
			if x := l.txn("healthy"); err != nil || x.State != metadata.TxnCompleteCommit || time.Since(began) > nextTxnWait {
				t.Errorf("offline %v: %s after %v, %v", offline, x.State, time.Since(began), err)
			}
			if got := asked.Load(); got != n+3 {
				t.Errorf("offline %v: the healthy broker was asked %d times for %d markers", offline, got, n+3)
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			if offline && (len(c.mu.parked) != n || len(c.mu.working) != 0) {
				t.Errorf("%d are parked and %d running", len(c.mu.parked), len(c.mu.working))
			}
		})
	}
}

func TestMarkersAreSentToANewLeaderImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		topic := metadata.CreateTopic{ID: newID(t), Name: "moves", Partitions: [][]metadata.BrokerID{{3, 2}}}
		l.topic("t", 2, 3)
		l.must(topic)
		_, s := l.join(1, nil)
		s.change(func() {
			s.mu.mark = func(ctx context.Context, b metadata.BrokerID, m MarkerRequest) ([]error, error) {
				if b == 3 {
					<-ctx.Done()
				}
				return make([]error, len(m.Partitions)), ctx.Err()
			}
		})
		s.lead(1)
		l.open(1, []metadata.TxnPartition{{Topic: topic.ID}})
		l.decide("x-0")
		time.Sleep(2 * time.Second)
		l.must(metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: []metadata.PartitionChange{{
			TopicID: topic.ID, Leader: 2, NewEpoch: true, ISR: []metadata.Member{{Broker: 2}},
			Replicas: topic.Partitions[0], MinInsync: 1,
		}}})
		time.Sleep(200 * time.Millisecond)
		if x := l.txn("x-0"); x.State != metadata.TxnCompleteCommit {
			t.Errorf("%s: the coordinator still waits for the old leader", x.State)
		}
	})
}
