package process

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// statusChecker compares what kctl reports about a cluster with the cluster's actual state.
type statusChecker struct {
	t *testing.T
	c *proc.Cluster
}

// TestStatusIsAccurateDuringFailures checks the status while brokers are killed, suspended and
// restarted, and while the quorum is lost.
func TestStatusIsAccurateDuringFailures(t *testing.T) {
	testkit.Slow(t)
	c, d := started(t, 3)
	w := &statusChecker{t, c}
	w.awaitHealthy(3)

	leader := leaderOf(t, c, "t")
	w.checkLoss("kill -9 of a leader", leader, c.Broker(leader).Kill)
	c.Start()
	w.awaitHealthy(3)

	lead := controller(t, c)
	w.checkLoss("SIGSTOP of the controller", lead, func() { c.Broker(lead).Signal(syscall.SIGSTOP) })
	c.Broker(lead).Signal(syscall.SIGCONT)
	w.awaitHealthy(3)

	last := leaderOf(t, c, "t")
	w.checkLoss("SIGTERM of a leader", last, func() { c.Broker(last).Stop() })
	c.Start()
	w.awaitHealthy(3)

	dead, mute := controller(t, c)%3+1, controller(t, c)
	w.checkLoss("kill -9 of a voter", dead, c.Broker(dead).Kill)
	c.Broker(mute).Kill()
	w.awaitNoQuorum(dead, mute)
	c.Start()
	w.awaitHealthy(3)
	d.Verify(c.BootstrapServers()[0])
}

// awaitHealthy waits until kctl reports the cluster as healthy, and checks that it is.
func (w *statusChecker) awaitHealthy(brokers int) {
	w.t.Helper()
	w.c.MustKctl("cluster", "health", "--wait", "--brokers", strconv.Itoa(brokers), "--timeout", "60s")
	w.requireConsistent("a healthy cluster", func(s status) bool { return s.State == "alive" })
}

// checkLoss calls strike to take a broker out of service, waits until status and health report
// that, and checks the rest of their output.
func (w *statusChecker) checkLoss(what string, id int, strike func()) {
	w.t.Helper()
	began := time.Now()
	strike()
	state := func(of int) string {
		for _, s := range statusOf(w.t, w.c) {
			if s.ID == of {
				return s.State
			}
		}
		return "forgotten"
	}
	testkit.Eventually(w.t, what+": the broker is named dead", func() bool { return state(id) == "dead" })
	w.t.Logf("%s: named dead after %s", what, time.Since(began).Round(time.Millisecond))
	w.requireUnhealthy(fmt.Sprintf("broker %d ", id), "dead")
	w.requireConsistent(what, func(s status) bool {
		if s.ID == id {
			return s.State == "dead" && s.Leaders == 0
		}
		return s.State == "alive"
	})
}

// requireUnhealthy checks that the health check fails and reports why.
func (w *statusChecker) requireUnhealthy(why ...string) {
	w.t.Helper()
	out, printedText, code := w.c.Kctl("cluster", "health")
	if code != 10 {
		w.t.Errorf("cluster health: status %d\n%s%s", code, out, printedText)
	}
	e2ekit.RequireText(w.t, out+printedText, why...)
}

// requireConsistent requires a state of each broker, and compares the leaders of the metadata log
// and of the partitions with what every live broker reports itself. The brokers learn of a change
// at different times.
func (w *statusChecker) requireConsistent(what string, right func(status) bool) {
	w.t.Helper()
	var why string
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		printedText := statusOf(w.t, w.c)
		if why = w.differs(printedText, right); why == "" {
			return
		}
		if time.Now().After(deadline) {
			w.t.Fatalf("%s: %s; kctl says %+v", what, why, printedText)
		}
	}
}

// differs describes what is wrong with a status.
func (w *statusChecker) differs(printedText []status, right func(status) bool) string {
	w.t.Helper()
	if len(printedText) != len(w.c.Brokers) {
		return "not all brokers are told of"
	}
	var leads []int
	for _, s := range printedText {
		if !right(s) {
			return fmt.Sprintf("broker %d is not %s, or has not %d leaders", s.ID, s.State, s.Leaders)
		}
		if s.Voter == "leader" {
			leads = append(leads, s.ID)
		}
	}
	for _, s := range printedText {
		if s.State != "alive" {
			continue
		}
		if leader := w.c.Broker(s.ID).Metric("karst_quorum_leader") == 1; leader != slices.Equal(leads, []int{s.ID}) {
			return fmt.Sprintf("broker %d leads the metadata log: %v, not those of %v", s.ID, leader, leads)
		}
		led := w.leaders(s.ID)
		for _, of := range printedText {
			if led[of.ID] != of.Leaders {
				return fmt.Sprintf("broker %d knows of %d partitions that broker %d leads", s.ID, led[of.ID], of.ID)
			}
		}
	}
	return ""
}

// leaders returns how many partitions each broker leads, according to one of them.
func (w *statusChecker) leaders(of int) map[int]int {
	w.t.Helper()
	conn := dial(w.t, w.c.Broker(of).Addr)
	defer conn.Close()
	q := kmsg.NewPtrMetadataRequest()
	q.Version = 9
	led := map[int]int{}
	for _, topic := range conn.roundTrip(q).(*kmsg.MetadataResponse).Topics {
		for _, p := range topic.Partitions {
			led[int(p.Leader)]++
		}
	}
	return led
}

// awaitNoQuorum waits until kctl reports that most voters are gone: one is known to be dead, and
// one does not respond.
func (w *statusChecker) awaitNoQuorum(dead, mute int) {
	w.t.Helper()
	want := map[int]string{dead: "dead", mute: "no answer"}
	var text string
	testkit.Eventually(w.t, "the loss of the quorum is told", func() bool {
		text, _, _ = w.c.Kctl("cluster", "status")
		return strings.Contains(text, "the cluster has no controller")
	})
	e2ekit.RequireText(w.t, text, "brokers 1/3 alive", "controller none", "1 of 3 voters responded")
	for _, s := range statusOf(w.t, w.c) {
		state, gone := want[s.ID]
		if gone && s.State != state || !gone && s.State != "alive" || s.Voter == "leader" {
			w.t.Errorf("broker %d is %s (%s), of %v", s.ID, s.State, s.Voter, want)
		}
	}
	w.requireUnhealthy("1 of 3 voters", fmt.Sprintf("broker %d ", dead), fmt.Sprintf("broker %d ", mute))
}
