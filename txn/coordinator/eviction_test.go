package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
)

func TestIdleProducersAreEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, failures := newFakeMetadataLog(t), taskhealth.NewTracker()
		_, s := l.join(1, func(o *Options) { o.IdleBytes, o.Failures = 80*producer.BytesPerProducer, failures })
		s.lead(1)
		at := l.topic("t", 1)
		p, err := s.set.ByID(at[0].Topic, 0)
		for id := range int64(100) {
			w := batch.NewBuilder(batch.BuilderOptions{HasProducer: true, ProducerID: id})
			err = errors.Join(err, w.Append(batch.Record{}))
			b, _ := w.Build()
			if _, rejected := p.Append(b, replica.AppendOptions{Now: time.Now()}); errors.Join(err, rejected) != nil {
				t.Fatal(err, rejected)
			}
			time.Sleep(time.Millisecond)
		}
		time.Sleep(txn.MinIdleBeforeEviction - time.Second)
		if all, _ := p.Producers(); len(all) != 100 || len(failures.Failures()) > 0 {
			t.Fatalf("%d recent producers are left: %v", len(all), failures.Failures())
		}
		time.Sleep(time.Minute)
		if all, _ := p.Producers(); len(all) != 70 || all[0].ID != 30 {
			t.Errorf("%d producers are left, from %d", len(all), all[0].ID)
		}
		if reported := failures.Failures(); len(reported) != 1 || reported[0].Kind != taskhealth.KindProducerEviction ||
			reported[0].Topic != "t" {
			t.Errorf("reported: %v", reported)
		}
	})
}

func TestIDLimitRejectsOnlyNewIDsWithARetriableError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, s := newFakeMetadataLog(t).join(1, nil)
		s.lead(1)
		c.eviction.blockAt.Store(1)
		for range 2 {
			if _, err := c.initX(); err != nil {
				t.Fatal(err)
			}
		}
		_, err := c.InitProducerID(t.Context(), txn.InitProducerIDRequest{ID: "y", TimeoutMillis: 1, Producer: txn.Producer{ID: -1, Epoch: -1}})
		wantError(t, "a new id", err, txn.ErrTooManyIDs)
	})
}

type slowQuorum struct{ Quorum }

func (q slowQuorum) ProposeEach(ctx context.Context, cs []metadata.Command) []error {
	time.Sleep(time.Millisecond)
	return q.Quorum.ProposeEach(ctx, cs)
}

func TestManyClientsCannotOutpaceEviction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, capacity = 300, 2000
		c, s := newFakeMetadataLog(t).join(1, func(o *Options) { o.IdleBytes, o.Quorum = capacity*580, slowQuorum{o.Quorum} })
		s.lead(1)
		tasks.RunParallel(clients, 15_000, func(i int) {
			q := txn.InitProducerIDRequest{ID: fmt.Sprint("job-", i), TimeoutMillis: 1, Producer: txn.Producer{ID: -1, Epoch: -1}}
			_, err := c.InitProducerID(t.Context(), q)
			if n := s.Image().TxnCount(); (err != nil || n > capacity+3*clients) && !t.Failed() {
				t.Errorf("%d ids after the number %d: %v", n, i, err)
			}
		})
	})
}

// failingEvictionQuorum evicts no id while it is set to fail, like a controller that is deposed in
// each round.
type failingEvictionQuorum struct {
	Quorum
	fails *atomic.Bool
}

func (q failingEvictionQuorum) ProposeEach(ctx context.Context, cs []metadata.Command) []error {
	if _, forgets := cs[0].(metadata.DeleteTxn); forgets && q.fails.Load() {
		return slices.Repeat([]error{context.DeadlineExceeded}, len(cs))
	}
	return q.Quorum.ProposeEach(ctx, cs)
}

func TestFailedEvictionAdmitsNoNewIDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity = 200
		var fails atomic.Bool
		c, s := newFakeMetadataLog(t).join(1, func(o *Options) {
			o.IdleBytes, o.Quorum = capacity*580, failingEvictionQuorum{o.Quorum, &fails}
		})
		s.lead(1)
		for i := range 3 * capacity {
			fails.Store(i < 2*capacity)
			q := txn.InitProducerIDRequest{ID: fmt.Sprint("job-", i), TimeoutMillis: 1, Producer: txn.Producer{ID: -1, Epoch: -1}}
			_, err := c.InitProducerID(t.Context(), q)
			synctest.Wait()
			if n := s.Image().TxnCount(); n > capacity+capacity/4 || err != nil && !fails.Load() {
				t.Fatalf("%d ids after the number %d: %v", n, i, err)
			}
		}
	})
}
