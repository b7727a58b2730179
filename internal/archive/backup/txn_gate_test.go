package backup

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestTxnGateBlocksOnlyTxnEndsAndAlwaysReopens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g TxnGate
		var proposed atomic.Int32
		pass := func(ctx context.Context, takes time.Duration, c metadata.Command) error {
			return g.Propose(ctx, []metadata.Command{c}, func(context.Context, []metadata.Command) []error {
				time.Sleep(takes)
				proposed.Add(1)
				return []error{nil}
			})[0]
		}
		want := func(n int32, when string) {
			t.Helper()
			synctest.Wait()
			if proposed.Load() != n {
				t.Fatalf("%d commands were proposed %s, want %d", proposed.Load(), when, n)
			}
		}
		go func() { _ = pass(t.Context(), maxTxnHold/2, metadata.PrepareTxn{}) }()
		synctest.Wait()
		held, cancel := context.WithTimeout(t.Context(), maxTxnHold)
		defer cancel()
		if err := g.HoldTxnEnds(held); err != nil {
			t.Fatal(err)
		}
		want(1, "when the hold returned")
		for _, c := range []metadata.Command{metadata.PrepareTxn{}, metadata.CompleteTxn{}, metadata.AddToTxn{}} {
			go func() { _ = pass(t.Context(), 0, c) }()
		}
		want(2, "during the hold")
		short, cancel := context.WithTimeout(t.Context(), maxTxnHold/4)
		defer cancel()
		if err := pass(short, 0, metadata.PrepareTxn{}); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a request that ended during the hold got %v", err)
		}
		time.Sleep(maxTxnHold / 4)
		want(4, "after the hold's time, without a release")
	})
}
