// Package notify follows the findings over time: it gives their beginnings and ends to the history,
// and posts messages about them to a webhook.
//
// Package alertstate makes all decisions. The file, the other brokers and each receiver are waited for
// on separate goroutines or with a time limit, because any of them may be the trouble to be told.
package notify

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/notify/alertstate"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/internal/util/vnet"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// shutdownGrace is how long a broker that stops waits for an answer that is under way. Without the
	// answer, the next controller must repeat the message.
	shutdownGrace = time.Second
	// slowResponse is the time after which a missing answer counts as a failure.
	slowResponse      = 5 * time.Second
	heartbeatInterval = time.Minute
	// textOnlyAfter is how often a message must be refused before its other fields are left out.
	textOnlyAfter = 2
)

// Options configures a Service.
type Options struct {
	Broker             int32
	Cluster, ClusterID string
	Config             config.Notify
	FS                 vfs.FS
	Net                vnet.Net // nil: the real network
	Dir                string   // the data directory
	View               func() alertstate.View
	Peers              func() []metadata.BrokerID // the other brokers that have wire.ExchangeAlerts
	Link               wire.Caller
	Record             func(alertstate.Change) // must not wait
	Wall               func() time.Time
	Failures           *taskhealth.Tracker
	Logger             *slog.Logger
}

// Service is one broker's part. If it is not run, it still answers the other brokers, from memory.
type Service struct {
	o             Options
	client        *http.Client
	file          *stateFile
	wake, checked chan struct{}

	mu      sync.Mutex
	tracker *alertstate.Tracker
}

// New reads the stored state. It starts no goroutine.
func New(o Options) *Service {
	s := &Service{o: o, client: newClient(o.Net), wake: make(chan struct{}, 1), checked: make(chan struct{}, 1)}
	s.tracker = alertstate.New(alertstate.Options{
		Broker: o.Broker, Cluster: o.Cluster, ClusterID: o.ClusterID, IDPrefix: strings.ToLower(rand.Text()[:16]),
		Delay: o.Config.After, HasWebhook: o.Config.URL != "", Record: o.Record,
		Backoff: timeutil.Backoff{First: time.Second, Max: 30 * time.Second, Jitter: true}.Delay,
	})
	s.file = newStateFile(o.FS, o.Dir, o.Failures)
	if err := s.file.load(s.tracker.Merge); err != nil {
		o.Logger.Warn("cannot load the saved alert state, so alerts may be sent again", "file", s.file.path, "err", err)
	}
	return s
}

// locked uses the ledger.
func locked[T any](s *Service, use func(*alertstate.Tracker) T) T {
	s.mu.Lock()
	defer s.mu.Unlock()
	return use(s.tracker)
}

// RunStateWriter writes the state to its file until ctx ends. It must outlast Run and the calls of PeerAPI.
func (s *Service) RunStateWriter(ctx context.Context) error { return s.file.run(ctx) }

// Observe takes the result of an examination. It does not wait.
func (s *Service) Observe(r health.Result) {
	if !s.isController() {
		return
	}
	s.mu.Lock()
	s.tracker.RecordResult(r)
	s.mu.Unlock()
	timeutil.Wake(s.wake)
	if r.Err == nil && r.Controller == s.o.Broker {
		timeutil.Wake(s.checked)
	}
}

func (s *Service) isController() bool {
	v := s.o.View()
	return v.Ready && v.IsController
}

// Run follows the findings and sends the messages until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	var requests sync.WaitGroup
	if s.o.Config.HeartbeatURL != "" {
		requests.Go(func() { s.sendHeartbeats(ctx) })
	}
	work := taskhealth.Task{
		Kind: taskhealth.Notifications, Name: config.NotifyURL, Grace: taskhealth.FailoverGrace,
		Owner: taskhealth.While(func() bool { return locked(s, (*alertstate.Tracker).HasPending) }),
	}
	sending, abandon := context.WithCancel(context.WithoutCancel(ctx))
	defer abandon()
	for ctx.Err() == nil {
		view := s.o.View()
		if !locked(s, func(l *alertstate.Tracker) bool { return l.Step(s.o.Wall(), view) }) {
			timeutil.SleepOrWake(ctx.Done(), s.wake, timeutil.UntilTick(time.Now(), time.Second))
			continue
		}
		responses := s.exchange(context.WithoutCancel(ctx)) // it may carry the news of a delivery
		if ctx.Err() != nil {
			break
		}
		if d := locked(s, func(l *alertstate.Tracker) *alertstate.Delivery { return l.FinishExchange(s.o.Wall(), responses) }); d != nil {
			requests.Go(func() { s.deliver(sending, work, *d) })
		}
	}
	defer time.AfterFunc(shutdownGrace, abandon).Stop()
	requests.Wait()
	if locked(s, (*alertstate.Tracker).HasUnsharedChanges) {
		s.exchange(context.WithoutCancel(ctx))
	}
	return nil
}

func (s *Service) deliver(ctx context.Context, work taskhealth.Task, d alertstate.Delivery) {
	slow := time.AfterFunc(slowResponse, func() {
		s.o.Failures.Report(work,
			errors.New("the webhook is responding slowly"))
	})
	err := s.send(ctx, s.o.Config.URL, d.Message, d.Rejections >= textOnlyAfter)
	slow.Stop()
	s.o.Failures.Report(work, err)
	log := s.o.Logger.With("id", d.Message.ID, "event", d.Message.Event)
	switch dropped := locked(s, func(l *alertstate.Tracker) bool { return l.FinishDelivery(s.o.Wall(), outcomeOf(err)) }); {
	case dropped:
		log.Error("dropping a notification, because the webhook rejects it but accepts others", "err", err)
	case err != nil:
		log.Warn("failed to deliver a notification; will retry", "err", err)
	default:
		log.Info("a notification was delivered")
	}
	timeutil.Wake(s.wake)
}

// sendHeartbeats sends one after a pause only if an examination has succeeded since the last one.
func (s *Service) sendHeartbeats(ctx context.Context) {
	work := taskhealth.Task{
		Kind: taskhealth.Notifications, Name: config.HeartbeatURL, Owner: taskhealth.While(s.isController),
		Grace: taskhealth.FailoverGrace, Expiry: 3 * heartbeatInterval,
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.checked:
		}
		if !s.isController() {
			continue
		}
		m := locked(s, func(l *alertstate.Tracker) alertstate.Message { return l.HeartbeatMessage(s.o.Wall()) })
		err := s.send(ctx, s.o.Config.HeartbeatURL, m, true)
		s.o.Failures.Report(work, err)
		if err == nil {
			timeutil.Sleep(ctx.Done(), min(s.o.Config.After, heartbeatInterval))
		}
	}
}

// API returns the route of `kctl notify test`. It waits on the caller's own connection, so that a
// slow receiver holds none of the workers that other requests need.
func (s *Service) API() protocol.API {
	return kctlmsg.NotifyTest.Route(func(c *protocol.Call, _ kctlmsg.Empty) {
		ctx, cancel := context.WithTimeout(c.Ctx(), kctlmsg.NotifyTestTimeout)
		defer cancel()
		kctlmsg.NotifyTest.Reply(c, s.test(ctx))
	})
}

func (s *Service) test(ctx context.Context) (resp kctlmsg.NotifyTestResponse) {
	if s.o.Config.URL == "" {
		resp.Reason = config.NotifyURL + " is not set"
		return resp
	}
	m := locked(s, func(l *alertstate.Tracker) alertstate.Message { return l.TestMessage(s.o.Wall()) })
	resp.ID = m.ID
	if err := s.send(ctx, s.o.Config.URL, m, true); err != nil {
		resp.Reason = err.Error()
	} else if address := s.o.Config.HeartbeatURL; address != "" {
		m.Event = alertstate.Heartbeat
		if err := s.send(ctx, address, m, true); err != nil {
			resp.Reason = config.HeartbeatURL + ": " + err.Error()
		}
	}
	return resp
}
