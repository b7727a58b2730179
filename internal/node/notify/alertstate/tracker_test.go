package alertstate

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
)

// checkMessageOrder checks that each finding's alert fired once and then resolved once, and that
// only the given message ids were repeated. A lost quorum may recur. It returns the subjects.
func (s *simCluster) checkMessageOrder(mayRepeat map[string]bool) map[string]Event {
	s.Helper()
	last, texts := map[string]Event{}, map[string]string{}
	for _, m := range s.shown {
		if text, again := texts[m.ID]; again {
			if !mayRepeat[m.ID] || text != m.Text {
				s.Errorf("repeated: %+v", m)
			}
			continue
		}
		texts[m.ID] = m.Text
		for _, f := range m.Findings {
			before := last[f.Subject]
			if (m.Event == EventResolved) != (before == EventFired) || before == EventResolved && f.ID != "no-controller" {
				s.Errorf("%s: %q follows %q", f.Subject, m.Event, before)
			}
			last[f.Subject] = m.Event
		}
	}
	for subject, event := range last {
		if event != EventResolved {
			s.Errorf("the end of %s is lost", subject)
		}
	}
	return last
}

// scenario injects random faults into a simCluster.
type scenario struct {
	*simCluster
	*rand.Rand
	crashes   bool
	mayRepeat map[string]bool
}

// kill crashes a broker, and allows the one message to be repeated whose delivery only that broker
// may know of.
func (s scenario) kill(b *broker) {
	s.mayRepeat[b.sender.sending] = true
	if n := len(b.state.Delivered); n > 0 && s.controller == b.id {
		s.mayRepeat[b.state.Delivered[n-1]] = true
	}
	s.crash(b)
}

func (s scenario) up() []*broker {
	return slices.DeleteFunc(slices.Clone(s.brokers), func(b *broker) bool { return b.Tracker == nil })
}

func (s scenario) disturb() {
	canSpare := 2*(len(s.up())-1) > len(s.brokers) || len(s.brokers) == 1
	switch b, dice := s.brokers[s.IntN(len(s.brokers))], s.IntN(20); {
	case b.Tracker == nil && dice < 10:
		b.skew = time.Duration(s.IntN(200)-100) * time.Hour
		s.start(b)
	case b.Tracker == nil:
	case dice == 0 && canSpare && s.crashes:
		s.kill(b)
	case dice == 1 && canSpare:
		s.stop(b)
	case dice == 2, s.controller == nobody:
		s.controller = b.id
	}
}

func TestOnlyACrashRepeatsAMessageAndNoneIsLost(t *testing.T) {
	repeats := 0
	for seed := range uint64(36) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			s := scenario{newSimCluster(t, int32(1+seed%3*2)), rand.New(rand.NewPCG(seed, 0)), seed%2 == 0, map[string]bool{}}
			receiverIsUp := true
			s.respond = func(Message) (Outcome, time.Duration) {
				if !receiverIsUp || s.IntN(4) == 0 {
					return OutcomeFailed + Outcome(s.IntN(2)), time.Duration(s.IntN(5)) * time.Second
				}
				return OutcomeDelivered, time.Duration(s.IntN(10)) * time.Second
			}
			s.between = func(b *broker) {
				if s.crashes && s.controller == b.id && len(s.up()) == len(s.brokers) && s.IntN(30) == 0 {
					s.kill(b)
				}
			}
			const problems = 6
			for second := range (problems + 4) * 90 {
				var found []health.Finding
				for i := max(0, second/90-3); i <= min(second/90, problems-1); i++ {
					found = append(found, warning("sync-overdue", fmt.Sprint("disk ", i)))
				}
				receiverIsUp = receiverIsUp != (s.IntN(100) == 0)
				s.disturb()
				s.run(time.Second, found...)
			}
			s.between, s.controller, receiverIsUp = nil, 0, true
			for _, b := range s.brokers {
				if b.Tracker == nil {
					s.start(b)
				}
			}
			s.run(10 * time.Minute)
			if alerted := s.checkMessageOrder(s.mayRepeat); len(alerted) != problems {
				t.Errorf("told: %v", alerted)
			}
			changes := slices.DeleteFunc(s.history, func(c FindingTransition) bool { return c.Finding.ID != "sync-overdue" })
			if !s.crashes && len(changes) != 2*problems {
				t.Errorf("the history has %d beginnings and ends", len(changes))
			}
			repeats += len(s.shown) - len(slices.CompactFunc(s.shown, func(a, b Message) bool { return a.ID == b.ID }))
		})
	}
	if repeats == 0 {
		t.Error("no crash has hit a delivery")
	}
}

func TestControllerWaitsForMajorityUntilTimeout(t *testing.T) {
	s, app := newSimCluster(t, 3), lasting(rejected, time.Minute)
	s.brokers[0].cutOff = true
	s.run(20*time.Second, app)
	s.wantShown()
	s.run(majorityTimeout, app)
	s.wantShown("began app")
}

func TestQuorumLossFiresOnceAndResolvesOnce(t *testing.T) {
	for name, meanwhile := range map[string]func(*simCluster){
		"nothing else":            func(*simCluster) {},
		"the first survivor dies": func(s *simCluster) { s.crash(s.brokers[3]) },
		"both restart": func(s *simCluster) {
			s.restart(s.brokers[3])
			s.restart(s.brokers[4])
			s.controller = nobody
		},
	} {
		for _, outcome := range []Outcome{OutcomeDelivered, OutcomeFailed} {
			t.Run(fmt.Sprint(name, outcome), func(t *testing.T) {
				s, want := newSimCluster(t, 5), []string{"began the cluster", "ended the cluster"}
				s.webhookResponds(outcome)
				for _, b := range s.brokers[:3] {
					s.crash(b)
				}
				s.run(70 * time.Second)
				if outcome == OutcomeDelivered {
					s.wantShown(want[0])
					want = want[1:]
				}
				meanwhile(s)
				s.run(3 * time.Minute)
				s.start(s.brokers[0])
				s.start(s.brokers[1])
				s.controller = 0
				s.run(time.Minute)
				s.webhookResponds(OutcomeDelivered)
				s.run(time.Minute)
				s.wantShown(want...)
				if len(s.history) != 2 || s.history[0].Episode != s.history[1].Episode {
					t.Errorf("the history has %+v", s.history)
				}
			})
		}
	}
}

func TestQuorumLossResolvesTogetherWithItsCause(t *testing.T) {
	s := newSimCluster(t, 3)
	s.run(2*time.Minute, down)
	s.controller = nobody
	s.run(2 * time.Minute)
	s.controller, s.result.Err = 1, errors.New("timed out")
	s.run(20 * time.Second)
	s.result.Err = nil
	s.run(2 * time.Minute)
	s.wantShown("began broker 2", "began the cluster", "ended broker 2,the cluster")
}

func TestSurvivingBrokerWithWebhookReportsOutage(t *testing.T) {
	s := newSimCluster(t, 5)
	s.brokers[0].noWebhook = true
	s.restart(s.brokers[0])
	s.controller = nobody
	s.run(50 * time.Second)
	s.wantShown()
	s.run(20 * time.Second)
	s.wantShown("began the cluster")
}

func TestBrokerReportsNoOutageIfPeersHaveController(t *testing.T) {
	s := newSimCluster(t, 3)
	s.controller = 1
	s.run(time.Minute)
	b := s.brokers[0]
	for now := s.now; now.Sub(s.now) < 5*time.Minute; now = now.Add(time.Second) {
		if b.Step(now, ClusterView{Ready: true}) && b.FinishPeerExchange(now, s.exchange(b)) != nil {
			t.Fatal("it tells of a lost quorum")
		}
	}
}

func TestCorruptAndForeignStatesAreRejected(t *testing.T) {
	for _, state := range []string{``, `{"Clu`, `{"ClusterID":"other"}`, `{"ClusterID":"id","Book":{"Entries":[null]}}`} {
		if New(Options{ClusterID: "id"}).Merge([]byte(state)) == nil {
			t.Errorf("%s is taken", state)
		}
	}
}
