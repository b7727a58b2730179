package alertstate

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

var (
	disk     = warning("disk-filling", "disk")
	down     = warning("broker-down", "broker 2")
	behind   = warning("under-replicated", "orders")
	rejected = warning("clients-refused", "app")
)

func lasting(f health.Finding, d time.Duration) health.Finding {
	f.For = d
	return f
}

func TestLastingFindingFiresOnceAndResolvesOnce(t *testing.T) {
	s, info := newSimCluster(t, 3), health.Finding{ID: "two-replicas", Severity: health.Info}
	s.run(50*time.Second, disk, down, info)
	s.wantShown()
	s.run(2*time.Hour, disk, info)
	s.wantShown("began disk")
	s.run(time.Minute)
	s.wantShown("ended disk")
	if len(s.history) != 6 || s.history[0].Episode != s.history[4].Episode || !s.history[4].Ended {
		t.Errorf("the history has %+v", s.history)
	}
	s.run(2 * time.Hour)
	if left := s.brokers[0].state.Table; len(left.Entries)+len(left.Outbox) > 0 {
		t.Errorf("the book still has %+v", left)
	}
}

func TestIdleClusterExchangesNoAlertState(t *testing.T) {
	s := newSimCluster(t, 3)
	s.run(3*time.Minute, down, effect(behind, down))
	s.between = func(*broker) { t.Fatal("an exchange") }
	s.run(time.Hour, down, effect(behind, down))
}

func TestFindingsOwnDurationCountsTowardAlertDelay(t *testing.T) {
	s := newSimCluster(t, 1)
	s.run(10*time.Second, lasting(rejected, time.Minute))
	s.wantShown("began app")
}

func TestZeroDelayFiresImmediately(t *testing.T) {
	s := newSimCluster(t, 1)
	s.after = 0
	s.restart(s.brokers[0])
	for range 5 {
		s.run(10*time.Second, down, effect(lasting(rejected, time.Minute), down))
		s.run(10 * time.Second)
		s.wantShown("began broker 2", "ended broker 2")
	}
}

func TestWarningFiresAgainOnlyOnFirstEscalationToCritical(t *testing.T) {
	s, f := newSimCluster(t, 1), disk
	for _, f.Severity = range []health.Severity{
		health.Info, health.Warning, health.Critical, health.Warning, health.Critical, health.Info,
	} {
		s.run(2*time.Minute, f)
	}
	if m := s.wantShown("began disk", "began disk", "ended disk"); m[1].Findings[0].Severity != health.Critical {
		t.Errorf("%+v", m[1])
	}
}

func TestUncheckedFindingDoesNotResolve(t *testing.T) {
	s := newSimCluster(t, 1)
	s.run(2*time.Minute, disk)
	s.result.Err = errors.New("timed out")
	s.run(time.Hour)
	s.wantShown("began disk", "began the cluster")
	s.result = health.Result{Controller: nobody} // which makes the check of the disk incomplete
	s.run(time.Hour)
	s.wantShown("ended the cluster")
}

func TestEffectsFireOnlyIfTheyOutlastTheirCause(t *testing.T) {
	s, app := newSimCluster(t, 3), lasting(rejected, 3*time.Minute)
	s.run(2*time.Minute, down, effect(behind, down))
	s.run(time.Minute, down, effect(behind, down), effect(app, down))
	s.run(time.Minute, behind, app)
	s.run(3*time.Minute, behind)
	if m := s.wantShown("began broker 2", "ended broker 2"); !strings.Contains(m[0].Text, "Effects: under-replicated") {
		t.Error(m[0].Text)
	}
	s.run(2*time.Minute, behind)
	s.wantShown("began orders")
}

func TestRejectedRequestsFireIfNoCauseLastsLongEnough(t *testing.T) {
	s := newSimCluster(t, 3)
	for i := range 2 {
		cause := warning("broker-down", fmt.Sprint("broker ", i))
		s.run(30*time.Second, cause, effect(lasting(rejected, time.Duration(60+30*i)*time.Second), cause))
	}
	s.wantShown("began app")
}

func TestRollingRestartFiresNoAlert(t *testing.T) {
	for _, downFor := range []time.Duration{0, 40 * time.Second} {
		s := newSimCluster(t, 5)
		for i := range 15 {
			cause := warning("broker-down", fmt.Sprint("broker ", i%5))
			s.run(downFor, cause, effect(behind, cause))
			s.restart(s.brokers[i%5])
			s.run(2*time.Minute, behind)
		}
		s.wantShown()
	}
}

func TestShortRestartsOfOneBrokerFireOnlyIfTheyContinue(t *testing.T) {
	s := newSimCluster(t, 3)
	for i := range 9 {
		s.run(40*time.Second, down)
		s.restart(s.brokers[2])
		if i == 3 {
			s.wantShown()
		}
	}
	s.wantShown("began broker 2")
}

func TestRestartsDoNotSuppressUnrelatedAlerts(t *testing.T) {
	s := newSimCluster(t, 3)
	for i := range 6 {
		s.restart(s.brokers[i%3])
		s.run(20*time.Second, disk)
	}
	s.wantShown("began disk")
	for range 20 { // one broker that keeps crashing
		s.restart(s.brokers[0])
		s.run(20*time.Second, disk, behind)
	}
	s.wantShown("began orders")
}

func TestFlappingFindingFiresWithoutFlooding(t *testing.T) {
	for _, c := range [][2]time.Duration{{10, 10}, {10, 50}, {40, 120}, {120, 120}, {90, 900}} {
		s, on, off := newSimCluster(t, 1), c[0]*time.Second, c[1]*time.Second
		for range 6 * time.Hour / (on + off) {
			s.run(on, disk)
			s.run(off)
		}
		s.run(time.Hour)
		if n := len(s.shown); n < 2 || n > 6 || s.shown[n-1].Event != EventResolved {
			t.Errorf("%v on and %v off: %d messages", on, off, n)
		}
	}
}

func TestManySimilarFindingsAreGroupedInOneMessage(t *testing.T) {
	s := newSimCluster(t, 1)
	var found []health.Finding
	for i := range 2000 {
		found = append(found, warning("low-min-isr", fmt.Sprint("topic", i)))
	}
	s.run(3*time.Minute, found...)
	s.run(time.Minute)
	if len(s.shown) != 2 || len(s.shown[0].Text) > 500 || len(s.history) != 2*(maxSimilar+1) {
		t.Errorf("%d events, and %d messages: %.1000v", len(s.history), len(s.shown), s.shown)
	}
}

func TestWebhookConfiguredLaterGetsOnlyOpenAlerts(t *testing.T) {
	s := newSimCluster(t, 1)
	b := s.brokers[0]
	b.noWebhook = true
	s.restart(b)
	s.run(2*time.Minute, disk, down)
	s.run(time.Minute, disk)
	if len(s.history) != 3 {
		t.Errorf("without an address, the history has %+v", s.history)
	}
	b.noWebhook = false
	s.restart(b)
	s.run(2*time.Minute, disk)
	s.wantShown("began disk")
}

func TestRejectionsDuringQuorumLossDoNotFireAfterRecovery(t *testing.T) {
	var c health.Cluster
	c.Brokers = []kctlmsg.Broker{{State: "alive"}}
	c.Nodes = map[int32]kctlmsg.Node{0: {Refusals: &kctlmsg.ClientErrors{Lasting: []kctlmsg.ErrorStreak{
		{Request: "FindCoordinator", Error: "COORDINATOR_NOT_AVAILABLE", Group: "g", ByCluster: true, ForMs: 100_000},
	}}}}
	found := slices.DeleteFunc(health.QuickCheck(c, time.Time{}), func(f health.Finding) bool { return f.Group == "" })
	s := newSimCluster(t, 3)
	s.controller = nobody
	s.run(100 * time.Second)
	s.controller = 0
	s.run(90*time.Second, found...)
	s.wantShown("began the cluster", "ended the cluster")
	s.run(time.Minute, found...)
	s.wantShown("began group g")
}

func TestAlertOnRareRejectionsSurvivesCounterReset(t *testing.T) {
	s, rare := newSimCluster(t, 1), lasting(rejected, 3*time.Minute)
	rare.RecurrenceGap = 45 * time.Second
	s.run(time.Minute, rare)
	s.restart(s.brokers[0])
	s.run(80 * time.Second)
	s.wantShown("began app")
	s.run(time.Minute)
	s.wantShown("ended app")
}

func TestDeniedRequestsAreNotRecordedInEventHistory(t *testing.T) {
	s := newSimCluster(t, 1)
	s.run(time.Hour, health.Finding{ID: "requests-denied", Severity: health.Info})
	s.wantShown()
	if len(s.history) > 0 {
		t.Errorf("the history has %+v", s.history)
	}
}
