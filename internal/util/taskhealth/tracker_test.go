package taskhealth

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

var errFirst, errSecond = errors.New("first"), errors.New("second")

func expect(t *testing.T, tr *Tracker, failures int) {
	t.Helper()
	if got := tr.Failures(); len(got) != failures {
		t.Fatalf("want %d failures, got %+v", failures, got)
	}
}

func TestFailureReportsDurationAndLastError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr, w := NewTracker(), Task{Kind: KindRetention, Topic: "t", Partition: 3}
		other := Task{Kind: KindRetention, Topic: "u"}
		tr.Report(w, errFirst)
		time.Sleep(time.Minute)
		tr.Report(other, errFirst)
		tr.Report(w, errSecond)
		s := tr.FailureSummaries()
		if len(s) != 1 || s[0].Count != 2 || s[0].Subject() != "t-3" ||
			s[0].Err != errSecond || s[0].For != time.Minute {
			t.Errorf("%+v", s)
		}
		tr.Report(other, nil)
		expect(t, tr, 1)
		tr.Report(w, nil)
		expect(t, tr, 0)
	})
}

func TestFailureIsClearedWhenOwnerEnds(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	tr := NewTracker()
	tr.Report(Task{Kind: KindGroupCoordinator, Owner: OwnerFromContext(ctx)}, errFirst)
	tr.Report(Task{Kind: KindGroupCoordinator, Owner: OwnerFromContext(ctx)}, errSecond)
	expect(t, tr, 1)
	cancel()
	expect(t, tr, 0)
}

func TestFailureWithinGracePeriodIsNotReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := NewTracker()
		waits, repeats := Task{Kind: KindGroupCoordinator, Grace: FailoverGrace},
			Task{Kind: KindTxnMarkers, Grace: FailoverGrace, Expiry: RetryExpiry}
		tr.Report(waits, errFirst)
		tr.Report(repeats, errFirst)
		expect(t, tr, 0)
		time.Sleep(FailoverGrace)
		expect(t, tr, 1) // with an Expiry, a single failed attempt is not reported
		tr.Report(waits, nil)
		tr.Report(repeats, errFirst)
		expect(t, tr, 1)
		time.Sleep(RetryExpiry + time.Second)
		tr.Report(repeats, errFirst) // starts a new run of failures
		expect(t, tr, 0)
	})
}

func TestRetryClearsFailureAfterSuccess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr, w := NewTracker(), Task{Kind: KindSchemaRegistry}
		defer testkit.Run(t, tr.Run)()
		var calls atomic.Int32
		attempt := func(context.Context) error {
			if calls.Add(1)%3 != 0 {
				return errSecond
			}
			return nil
		}
		for round := int32(1); round <= 2; round++ {
			tr.Retry(w, errFirst, attempt)
			tr.Retry(w, errFirst, attempt)
			time.Sleep(5 * retryInterval / 2)
			expect(t, tr, 1)
			time.Sleep(time.Minute)
			expect(t, tr, 0)
			if calls.Load() != 3*round {
				t.Fatalf("%d calls after round %d", calls.Load(), round)
			}
		}
	})
}
