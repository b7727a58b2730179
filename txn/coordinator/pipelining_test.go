package coordinator

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/txn"
)

// Two leaders each get a first write right after the commit, and then check it again.
func TestNextTransactionBeginsInTheEntryThatCompletesTheLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const markersTake = 80 * time.Millisecond
		l := newFakeMetadataLog(t)
		c, s := l.join(1, nil)
		leaders := map[*Coordinator]*fakeBroker{}
		for id := range metadata.BrokerID(2) {
			leader, fakeBroker := l.join(2+id, nil)
			fakeBroker.change(func() { fakeBroker.mu.coordinator = c })
			leaders[leader] = fakeBroker
		}
		at := l.topic("t", 2, 3)
		s.change(func() {
			s.mu.mark = func(_ context.Context, _ metadata.BrokerID, m MarkerRequest) ([]error, error) {
				time.Sleep(markersTake)
				return make([]error, len(m.Partitions)), nil
			}
		})
		s.lead(1)
		l.open(1, at)
		p := txn.Producer{ID: 1000}
		for round := range 5 {
			var err error
			if p, err = c.commit("x-0", p); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			var writes sync.WaitGroup
			for leader, fakeBroker := range leaders {
				writes.Go(func() {
					for range 2 {
						wantError(t, "Begin", leader.AddPartitionsOnFirstWrite(t.Context(), "x-0", p, at[fakeBroker.id-2:][:1]), nil)
					}
				})
			}
			writes.Wait()
			if took, x := time.Since(began), l.txn("x-0"); took != markersTake || len(x.Partitions) != 2 {
				t.Fatalf("round %d: after %s: %+v", round, took, x)
			}
		}
		s.change(func() {
			for _, cs := range s.mu.proposals {
				if _, completes := cs[0].(metadata.CompleteTxn); completes && len(cs) != 2 {
					t.Errorf("%+v has an entry of its own", cs)
				}
			}
		})
		for _, fakeBroker := range leaders {
			if n := len(proposed[metadata.SyncTxns](fakeBroker)); n > 0 {
				t.Errorf("broker %d has waited for %d barriers", fakeBroker.id, n)
			}
		}
	})
}
