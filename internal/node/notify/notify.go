// Package notify turns findings into alerts: it records in the event history when findings start
// and end, and posts notifications about them to a webhook.
//
// Package alertstate makes all decisions, and this package does the I/O. It waits for the state
// file, the other brokers and the webhook on separate goroutines or with a timeout, because any of
// them may be the failure that must be reported.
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
	// shutdownGrace is how long a stopping broker waits for the response to a webhook request in
	// flight. Without the response, the next controller must repeat the message.
	shutdownGrace = time.Second
	// slowResponse is the time after which a missing response counts as a failure.
	slowResponse      = 5 * time.Second
	heartbeatInterval = time.Minute
	// textOnlyAfter is how many times a message must be rejected before its text is tried without
	// the other fields.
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
	View               func() alertstate.ClusterView
	Peers              func() []metadata.BrokerID // the other brokers that support wire.ExchangeAlertsRPC
	Link               wire.Caller
	Record             func(alertstate.FindingTransition) // must not block
	Wall               func() time.Time
	Failures           *taskhealth.Tracker
	Logger             *slog.Logger
}

// Service is one broker's part of alerting. If it is not run, it still responds to the other
// brokers, from memory.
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

// locked calls use with the tracker, under the lock.
func locked[T any](s *Service, use func(*alertstate.Tracker) T) T {
	s.mu.Lock()
	defer s.mu.Unlock()
	return use(s.tracker)
}

// RunStateWriter writes the state to its file until ctx ends. It must stop after Run and after the
// last call of PeerAPI.
func (s *Service) RunStateWriter(ctx context.Context) error { return s.file.run(ctx) }

// ObserveHealthResult takes the result of a health check. It does not block.
func (s *Service) ObserveHealthResult(r health.Result) {
	if !s.isController() {
		return
	}
	s.mu.Lock()
	s.tracker.RecordHealthResult(r)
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

// Run tracks the findings and sends the notifications until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	var requests sync.WaitGroup
	if s.o.Config.HeartbeatURL != "" {
		requests.Go(func() { s.sendHeartbeats(ctx) })
	}
	work := taskhealth.Task{
		Kind: taskhealth.KindNotifications, Name: config.NotifyURLKey, Grace: taskhealth.FailoverGrace,
		Owner: taskhealth.OwnerWhile(func() bool { return locked(s, (*alertstate.Tracker).HasPendingMessage) }),
	}
	sending, abandon := context.WithCancel(context.WithoutCancel(ctx))
	defer abandon()
	for ctx.Err() == nil {
		view := s.o.View()
		if !locked(s, func(l *alertstate.Tracker) bool { return l.Step(s.o.Wall(), view) }) {
			timeutil.SleepOrWake(ctx.Done(), s.wake, timeutil.UntilTick(time.Now(), time.Second))
			continue
		}
		responses := s.exchange(context.WithoutCancel(ctx)) // it may report a completed delivery
		if ctx.Err() != nil {
			break
		}
		if d := locked(s, func(l *alertstate.Tracker) *alertstate.Delivery { return l.FinishPeerExchange(s.o.Wall(), responses) }); d != nil {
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

// sendHeartbeats posts to the heartbeat URL periodically, but only if a health check has succeeded
// since the last heartbeat.
func (s *Service) sendHeartbeats(ctx context.Context) {
	work := taskhealth.Task{
		Kind: taskhealth.KindNotifications, Name: config.HeartbeatURLKey, Owner: taskhealth.OwnerWhile(s.isController),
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

// TestNotificationAPI returns the route of `kctl notify test`. It waits on the caller's own
// connection, so that a slow webhook holds none of the workers that other requests need.
func (s *Service) TestNotificationAPI() protocol.API {
	return kctlmsg.SendTestNotification.API(func(c *protocol.Call, _ kctlmsg.EmptyRequest) {
		ctx, cancel := context.WithTimeout(c.Ctx(), kctlmsg.SendTestNotificationTimeout)
		defer cancel()
		kctlmsg.SendTestNotification.Reply(c, s.test(ctx))
	})
}

func (s *Service) test(ctx context.Context) (resp kctlmsg.SendTestNotificationResponse) {
	if s.o.Config.URL == "" {
		resp.Reason = config.NotifyURLKey + " is not set"
		return resp
	}
	m := locked(s, func(l *alertstate.Tracker) alertstate.Message { return l.TestMessage(s.o.Wall()) })
	resp.ID = m.ID
	if err := s.send(ctx, s.o.Config.URL, m, true); err != nil {
		resp.Reason = err.Error()
	} else if address := s.o.Config.HeartbeatURL; address != "" {
		m.Event = alertstate.EventHeartbeat
		if err := s.send(ctx, address, m, true); err != nil {
			resp.Reason = config.HeartbeatURLKey + ": " + err.Error()
		}
	}
	return resp
}
