package alertstate

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
)

const nobody = -1

// simCluster simulates the trackers of some brokers, and a webhook, in steps of one second.
type simCluster struct {
	*testing.T
	now          time.Time
	after        time.Duration
	brokers      []*broker
	controller   int32
	incarnations map[int32]string
	starts       int

	result health.Result // of the health checks, which run every ten seconds
	// respond simulates the webhook. It shows a message when it gets it, and responds after a
	// delay.
	respond func(Message) (Outcome, time.Duration)
	// between runs before each call from one broker to another.
	between func(from *broker)

	shown   []Message
	history []FindingTransition
}

type broker struct {
	*Tracker // nil while it is down
	id       int32
	skew     time.Duration
	stored   []byte

	noWebhook, cutOff bool

	respondAt time.Time // zero unless it is waiting for the webhook
	outcome   Outcome
}

func newSimCluster(t *testing.T, brokers int32) *simCluster {
	s := &simCluster{T: t, now: time.Unix(1_800_000_000, 0), after: time.Minute, incarnations: map[int32]string{}}
	s.webhookResponds(OutcomeDelivered)
	for id := range brokers {
		s.brokers = append(s.brokers, &broker{id: id, skew: time.Duration(id%3-1) * 50 * time.Hour})
		s.start(s.brokers[id])
	}
	s.run(time.Minute)
	return s
}

func (s *simCluster) webhookResponds(o Outcome) {
	s.respond = func(Message) (Outcome, time.Duration) { return o, 0 }
}

func (s *simCluster) start(b *broker) {
	s.starts++
	s.incarnations[b.id] = fmt.Sprint(s.starts)
	b.Tracker = New(Options{
		Broker: b.id, Cluster: "main", ClusterID: "id", IDPrefix: fmt.Sprint(s.starts), Delay: s.after,
		HasWebhook: !b.noWebhook, Backoff: func(n int) time.Duration { return time.Second << min(n, 4) },
		Record: func(c FindingTransition) { s.history = append(s.history, c) },
	})
	if b.stored != nil {
		s.must(b.Merge(b.stored))
	}
}

func (s *simCluster) must(err error) {
	if err != nil {
		s.Fatal(err)
	}
}

func (s *simCluster) crash(b *broker) {
	b.Tracker, b.respondAt = nil, time.Time{}
	if s.controller == b.id {
		s.controller = nobody
	}
}

// stop does what notify.Service.Run does at its end.
func (s *simCluster) stop(b *broker) {
	if !b.respondAt.IsZero() {
		b.FinishDelivery(s.now.Add(b.skew), b.outcome)
	}
	if b.HasUnsharedChanges() {
		s.exchange(b)
	}
	s.crash(b)
}

func (s *simCluster) restart(b *broker) {
	s.stop(b)
	s.controller = (b.id + 1) % int32(len(s.brokers))
	s.start(b)
}

func (s *simCluster) exchange(b *broker) (responses []PeerStatus) {
	b.stored = b.Status().State
	for _, peer := range s.brokers {
		if s.between != nil {
			s.between(b)
		}
		if b.Tracker != nil && peer != b && peer.Tracker != nil && !b.cutOff && !peer.cutOff {
			s.must(peer.Merge(b.stored))
			a := peer.Status()
			peer.stored, responses = a.State, append(responses, a)
		}
	}
	return responses
}

// run advances the time by d, during which the health checks report the given findings.
func (s *simCluster) run(d time.Duration, found ...health.Finding) {
	s.result.Findings = found
	for range d / time.Second {
		s.now = s.now.Add(time.Second)
		for _, b := range s.brokers {
			if b.Tracker != nil {
				s.step(b)
			}
		}
	}
}

func (s *simCluster) step(b *broker) {
	now := s.now.Add(b.skew)
	v := ClusterView{Ready: true, IsController: s.controller == b.id, HasController: s.controller != nobody && !b.cutOff}
	if v.IsController {
		v.Incarnations, v.Voters = s.incarnations, slices.Collect(maps.Keys(s.incarnations))
		v.HasController = true
	}
	if v.IsController && s.now.Unix()%10 == 0 {
		s.result.Began = now
		b.RecordHealthResult(s.result)
	}
	if !b.respondAt.IsZero() && !s.now.Before(b.respondAt) {
		b.respondAt = time.Time{}
		b.FinishDelivery(now, b.outcome)
	}
	for rounds := 0; b.Step(now, v); rounds++ {
		if rounds > 10 {
			s.Fatal("a broker exchanges without a pause")
		}
		responses := s.exchange(b)
		if b.Tracker == nil {
			return
		}
		if d := b.FinishPeerExchange(now, responses); d != nil {
			outcome, delay := s.respond(d.Message)
			b.outcome, b.respondAt = outcome, s.now.Add(delay)
			if outcome == OutcomeDelivered {
				s.shown = append(s.shown, d.Message)
			}
		}
	}
}

// wantShown checks the messages since the last call, each as "began SUBJECT,SUBJECT".
func (s *simCluster) wantShown(want ...string) []Message {
	s.Helper()
	var got []string
	for _, m := range s.shown {
		var subjects []string
		for _, f := range m.Findings {
			subjects = append(subjects, f.Subject)
		}
		got = append(got, string(m.Event)+" "+strings.Join(subjects, ","))
	}
	if !slices.Equal(got, want) {
		s.Fatalf("the receiver shows %q, want %q", got, want)
	}
	shown := s.shown
	s.shown = nil
	return shown
}

func warning(id, subject string) health.Finding {
	return health.Finding{ID: id, Severity: health.Warning, Subject: subject, Evidence: "evidence", Fix: "do this"}
}

func effect(f, cause health.Finding) health.Finding {
	f.Cause = cause.ID
	return f
}
