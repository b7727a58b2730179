package coordinator

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/txn"
)

func wantError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
}

func (c *Coordinator) initX() (txn.Producer, error) {
	return c.InitProducerID(context.Background(), txn.InitProducerIDRequest{
		ID: "x-0", TimeoutMillis: 60_000, Producer: txn.Producer{ID: -1, Epoch: -1},
	})
}

func (c *Coordinator) commit(id string, p txn.Producer) (txn.Producer, error) {
	return c.EndTxn(context.Background(), id, txn.EndTxnRequest{Producer: p, Commit: true, BumpEpoch: true})
}

// The calls of partition leaders, in contrast, work on every broker.
func TestOnlyTheMetadataLeaderIsTheCoordinator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		at := l.topic("t", 2)
		c, s := l.join(1, nil)
		l.open(1, at)
		p := txn.Producer{ID: 1000}
		_, err := c.initX()
		wantError(t, "Init", err, ErrNotCoordinator)
		wantError(t, "Add", c.AddPartitions(t.Context(), "x-0", p, at), ErrNotCoordinator)
		_, err = c.commit("x-0", p)
		wantError(t, "End", err, ErrNotCoordinator)
		_, err = c.CurrentImage(t.Context())
		wantError(t, "Current", err, ErrNotCoordinator)
		if len(s.mu.proposals) > 0 {
			t.Errorf("proposed %v", s.mu.proposals)
		}
		if err := c.VerifyPartitions(t.Context(), "x-0", p, at)[0]; err != nil {
			t.Errorf("Verify: %v", err)
		}
		more := l.topic("more", 2)
		if err := c.AddPartitionsOnFirstWrite(t.Context(), "x-0", p, more); err != nil || !l.txn("x-0").HasPartition(more[0]) {
			t.Errorf("Begin: %v", err)
		}
		l.decide("x-0")
		time.Sleep(10 * sweepInterval)
		if x := l.txn("x-0"); x.State != metadata.TxnPrepareCommit {
			t.Errorf("a broker that does not coordinate brought the transaction to %s", x.State)
		}
	})
}

// The coordinator waits for the metadata log once per Raft term.
func TestNewCoordinatorWaitsForABarrierBeforeResponding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		c, s := l.join(1, func(o *Options) { o.AbortInterval = time.Hour })
		s.change(func() { s.mu.barred = errors.New("no quorum") })
		s.lead(1)
		_, err := c.initX()
		wantError(t, "without a quorum", err, ErrNotAvailable)
		s.change(func() { s.mu.barred, s.mu.barrier = nil, s.depose })
		_, err = c.initX()
		wantError(t, "deposed meanwhile", err, ErrNotCoordinator)
		if l.txn("x-0") != nil {
			t.Error("decided before it knew everything")
		}
		s.change(func() { s.mu.barrier, s.mu.barriers = nil, 0 })
		s.lead(3)
		for want := range int16(3) {
			if p, err := c.initX(); err != nil || p.Epoch != want {
				t.Errorf("epoch %d: %+v, %v", want, p, err)
			}
		}
		if s.mu.barriers != 1 {
			t.Errorf("%d barriers in a term", s.mu.barriers)
		}
	})
}

// Most errors are fatal for clients, so the coordinator confirms that its metadata is current
// before it returns one. A decision that loses a race is retried.
func TestErrorsAreNeverBasedOnStaleMetadata(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		at := l.topic("t", 2)
		c, s := l.join(1, nil)
		s.lead(1)
		s.change(func() { s.mu.stale = true })
		l.open(1, at) // not in the image here
		if err := c.VerifyPartitions(t.Context(), "x-0", txn.Producer{ID: 1000}, at)[0]; err != nil {
			t.Errorf("Verify: %v", err)
		}
		s.change(func() { s.mu.stale = true })
		l.decide("x-0")
		l.must(metadata.CompleteTxn{ID: "x-0", Revision: l.txn("x-0").Revision})
		if p, err := c.commit("x-0", txn.Producer{ID: 1000}); err != nil || p.Epoch != 1 {
			t.Errorf("a repeated EndTxn: %+v, %v", p, err)
		}
		_, err := c.commit("x-0", txn.Producer{ID: 1000, Epoch: 7})
		wantError(t, "a wrong epoch", err, txn.ErrFenced)
	})
}

// The decision is in the metadata log, but its response is lost and no marker is written. The next
// coordinator sends the markers with its own epoch, and gives the client's retry the same response.
func TestLeadershipLostDuringACommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		at := l.topic("t", 3)
		a, sa := l.join(1, nil)
		b, sb := l.join(2, nil)
		sa.lead(4)
		var asked []MarkerRequest
		sb.change(func() {
			sb.mu.mark = func(_ context.Context, _ metadata.BrokerID, m MarkerRequest) ([]error, error) {
				asked = append(asked, m)
				return make([]error, len(m.Partitions)), nil
			}
		})
		sa.change(func() {
			sa.mu.mark = func(context.Context, metadata.BrokerID, MarkerRequest) ([]error, error) {
				t.Error("a deposed coordinator sends markers")
				return nil, errors.New("unreachable")
			}
		})
		l.open(1, at)
		p := txn.Producer{ID: 1000}
		if _, err := a.CurrentImage(t.Context()); err != nil {
			t.Fatal(err)
		}
		sa.change(func() { sa.mu.lost, sa.mu.after = &quorum.UnknownOutcomeError{Err: context.Canceled}, sa.depose })
		_, err := a.commit("x-0", p)
		wantError(t, "the answer that was lost", err, ErrNotAvailable)
		time.Sleep(5 * sweepInterval)
		if x := l.txn("x-0"); x.State != metadata.TxnPrepareCommit {
			t.Fatalf("state %s", x.State)
		}
		sb.lead(5)
		next, err := b.commit("x-0", p)
		if err != nil || next != (txn.Producer{ID: 1000, Epoch: 1}) {
			t.Errorf("asked again: %+v, %v", next, err)
		}
		time.Sleep(2 * sweepInterval)
		if x := l.txn("x-0"); x.State != metadata.TxnCompleteCommit {
			t.Errorf("state %s", x.State)
		}
		if len(asked) != 1 || asked[0].CoordinatorEpoch != 5 || !slices.Equal(asked[0].Partitions, at) {
			t.Errorf("asked for %+v", asked)
		}
		_, err = b.EndTxn(t.Context(), "x-0", txn.EndTxnRequest{Producer: p, BumpEpoch: true})
		wantError(t, "the other outcome", err, txn.ErrInvalidState)
	})
}

// The number of retries is limited.
func TestConflictingProposalsAreRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		c, s := l.join(1, nil)
		s.lead(1)
		if p, err := c.initX(); err != nil || p.Epoch != 0 {
			t.Fatalf("%+v, %v", p, err)
		}
		faster := func() {
			x := l.txn("x-0")
			l.must(metadata.InitTxn{
				ID: "x-0", Revision: x.Revision, ProducerID: x.ProducerID, Epoch: x.Epoch + 1, LastEpoch: -1, PreviousProducerID: -1, TimeoutMillis: 60_000,
			})
		}
		s.change(func() {
			s.mu.before = func() {
				s.change(func() { s.mu.before = nil })
				faster()
			}
		})
		if p, err := c.initX(); err != nil || p.Epoch != 2 {
			t.Errorf("overtaken once: %+v, %v", p, err)
		}
		s.change(func() { s.mu.before, s.mu.proposals = faster, nil })
		_, err := c.initX()
		wantError(t, "overtaken always", err, txn.ErrConcurrentTransactions)
		if len(s.mu.proposals) > maxDecisions {
			t.Errorf("%d proposals", len(s.mu.proposals))
		}
	})
}

// Producers back off and retry with the same coordinator. A rejected request has changed nothing,
// and succeeds once the queue has space.
func TestFullMetadataQueueReturnsARetriableError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		at := l.topic("t", 2)
		c, s := l.join(1, nil)
		s.lead(1)
		var p txn.Producer
		steps := []struct {
			what string
			ask  func() error
		}{
			{"Init", func() (err error) {
				p, err = c.initX()
				return err
			}},
			{"Add", func() error { return c.AddPartitions(t.Context(), "x-0", p, at) }},
			{"Begin", func() error {
				return c.AddPartitionsOnFirstWrite(t.Context(), "x-0", p, l.topic("more"+newID(t).String(), 2))
			}},
			{"Verify", func() error { // the image here does not know of the transaction
				s.change(func() { s.mu.stale, s.mu.seen = true, metadata.EmptyImage() })
				return c.VerifyPartitions(t.Context(), "x-0", p, at)[0]
			}},
			{"End", func() (err error) {
				_, err = c.commit("x-0", p)
				return err
			}},
		}
		for _, step := range steps {
			before := l.txn("x-0")
			s.change(func() { s.mu.full = &quorum.BusyError{Waiting: 1} })
			err := step.ask()
			wantError(t, step.what, err, txn.ErrConcurrentTransactions)
			if errors.Is(err, ErrNotAvailable) {
				t.Errorf("%s: it is no reason to look for another coordinator: %v", step.what, err)
			}
			if l.txn("x-0") != before {
				t.Errorf("%s: what was turned away changed the transaction", step.what)
			}
			s.change(func() { s.mu.full = nil })
			if err := step.ask(); err != nil {
				t.Errorf("%s, when there is room: %v", step.what, err)
			}
		}
	})
}

// The wait is short, and the client retries after it.
func TestRequestWaitsForThePreviousTransaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		at := l.topic("t", 2)
		c, s := l.join(1, nil)
		reachable := time.Now().Add(3 * time.Second)
		s.change(func() {
			s.mu.mark = func(_ context.Context, _ metadata.BrokerID, m MarkerRequest) ([]error, error) {
				if time.Now().Before(reachable) {
					return nil, errors.New("unreachable")
				}
				return make([]error, len(m.Partitions)), nil
			}
		})
		s.lead(1)
		l.open(1, at)
		began := time.Now()
		next, err := c.commit("x-0", txn.Producer{ID: 1000})
		if err != nil || !time.Now().Equal(began) {
			t.Fatalf("the decision is answered before the markers: %v after %s", err, time.Since(began))
		}
		wantError(t, "too long", c.AddPartitions(t.Context(), "x-0", next, at), txn.ErrConcurrentTransactions)
		if d := time.Since(began); d != completionWait {
			t.Errorf("waited %s", d)
		}
		hurried, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		wantError(t, "cancelled", c.AddPartitions(hurried, "x-0", next, at), context.DeadlineExceeded)
		time.Sleep(time.Until(reachable) - completionWait/2)
		if err := c.AddPartitions(t.Context(), "x-0", next, at); err != nil {
			t.Errorf("completed meanwhile: %v", err)
		}
	})
}

func TestDeposedCoordinatorDoesNotDescribeStaleState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		at := l.topic("t", 2)
		c, s := l.join(1, nil)
		s.lead(1)
		s.change(func() { s.mu.stale, s.mu.full = true, &quorum.NotLeaderError{} })
		l.open(1, at)
		_, err := c.CurrentImage(t.Context())
		wantError(t, "while cut off", err, ErrNotAvailable)
		s.change(func() { s.mu.full = nil })
		im, err := c.CurrentImage(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, ok := im.Txn("x-0"); !ok {
			t.Error("a transaction that began meanwhile is missing")
		}
	})
}

func TestClockJumpExpiresNoTransactionalID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeMetadataLog(t)
		var jump atomic.Int64
		c, s := l.join(1, func(o *Options) {
			o.Wall = func() time.Time { return time.Now().Add(time.Duration(jump.Load())) }
			o.Cutoff = func(term time.Duration) time.Time { return time.Now().Add(-term) }
			o.ExpireInterval, o.Rules.Expiry = time.Second, time.Second
			o.Expiry = func() time.Duration { return time.Minute } // that of another broker
		})
		s.lead(1)
		if _, err := c.initX(); err != nil {
			t.Fatal(err)
		}
		jump.Store(int64(3 * time.Hour))
		time.Sleep(10 * time.Second)
		if l.txn("x-0") == nil {
			t.Fatal("expired by the jump")
		}
		time.Sleep(time.Minute)
		if l.txn("x-0") != nil {
			t.Error("not expired in its time")
		}
	})
}
