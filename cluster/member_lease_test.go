package cluster

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

func cmpString(p metadata.Partition) string { return fmt.Sprintf("%+v", p) }

// fakeClock is a clock that the test advances.
type fakeClock struct{ now atomic.Int64 }

func (h *fakeClock) mono() time.Time         { return time.Unix(0, h.now.Load()) }
func (h *fakeClock) advance(d time.Duration) { h.now.Add(int64(d)) }
func (h *fakeClock) lease(beat bool) *LeadershipLease {
	l := newLease(h.mono)
	if beat {
		h.advance(time.Millisecond)
		l.lastTick.Store(int64(time.Millisecond))
	}
	return l
}

func valid(l *LeadershipLease) bool { return l.Resumed().IsZero() }

func TestProcessPauseRevokesLease(t *testing.T) {
	var h fakeClock
	h.now.Store(1)
	l := h.lease(true)
	for range 20 { // the process runs normally
		h.advance(tickInterval)
		if !valid(l) {
			t.Fatal("not valid while the process runs")
		}
		l.lastTick.Store(int64(h.mono().Sub(l.begin)))
	}
	h.advance(maxProcessPause + time.Millisecond)
	if first, second := valid(l), valid(l); first || second {
		t.Fatal("valid after a standstill")
	}
	if got := l.pauses.Load(); got != 1 {
		t.Errorf("%d standstills were counted", got)
	}
	select {
	case <-l.wake:
	default:
		t.Error("nobody is told to renew it")
	}
	l.confirmed.Store(l.detectPause())
	if !valid(l) {
		t.Error("not valid after it was renewed")
	}
}

// The process is paused after it has read the clock, but before it has stored the time.
func TestPauseWhileRecordingTickIsDetected(t *testing.T) {
	var h fakeClock
	h.now.Store(1)
	l := h.lease(true)
	h.advance(tickInterval)
	looked := false
	l.mono = func() time.Time {
		now := h.mono()
		if !looked {
			looked = true
			h.advance(30 * time.Second)
		}
		return now
	}
	l.recordTick()
	if valid(l) {
		t.Error("valid after a standstill")
	}
}

// The periodic tick also detects a pause, so no append is needed at that moment.
func TestPauseIsDetectedByFirstClockReader(t *testing.T) {
	var h fakeClock
	l := h.lease(true)
	h.advance(30 * time.Second)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { l.run(ctx); close(done) }()
	<-l.wake
	cancel()
	<-done
	if valid(l) {
		t.Error("the lease goes on")
	}
	h.advance(time.Hour)
	if before := l.pauses.Load(); !valid(l) && l.pauses.Load() != before {
		t.Error("a standstill was counted after the end")
	}
}

// A renewal needs a responsive quorum, and completes only after the partitions have assumed their
// roles.
func TestLeaseIsRenewedByTheController(t *testing.T) {
	s := startCluster(t, 3)
	m := s.other(s.leader())
	l, asked, applied := m.Lease(), make(chan struct{}, 1), make(chan struct{})
	m.applies.Store(new(func() {
		select {
		case asked <- struct{}{}:
		default:
		}
		<-applied
	}))
	paused := time.Now()
	l.resumed.Store(l.now())
	l.Renew(time.Now())
	<-asked
	if valid(l) {
		t.Error("valid before the partitions had their roles")
	}
	close(applied)
	for begin := time.Now(); !valid(l); time.Sleep(time.Millisecond) {
		if time.Since(begin) > time.Minute {
			t.Fatal("never valid again")
		}
	}
	if l.Confirmed().Before(paused) {
		t.Errorf("confirmed as of %s, paused at %s", l.Confirmed(), paused)
	}
}

func TestPauseDuringRenewalRequiresAnotherRenewal(t *testing.T) {
	var h fakeClock
	l := h.lease(true)
	h.advance(time.Second)
	began := l.detectPause()
	h.advance(time.Second)
	l.confirmed.Store(began)
	if valid(l) || l.wanted.Load() <= began {
		t.Error("a barrier from before the pause has renewed the lease")
	}
	if r := l.pauseTotals(); r.pauses != 2 || r.total != 2*time.Second {
		t.Errorf("report %+v", r)
	}
}
