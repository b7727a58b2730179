// Package delivery serves ShareFetch and ShareAcknowledge requests: it hands out the records of the
// partitions that this broker leads to the members of share groups. It holds the share sessions,
// drives one share.Partition (a queue) for each group and partition, and writes dead-letter
// records.
//
// Lock order: session.fetching, queue.reading, Service.mu, queue.mu.
package delivery

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/store"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// sweepInterval is how often locks are expired, and how often failed loads, saves and dead-letter
// writes are retried.
const sweepInterval = 500 * time.Millisecond

// Options configures a Service.
type Options struct {
	BrokerID metadata.BrokerID
	Set      *replica.Set
	Store    *store.Store
	Config   config.Share
	Settings func(group string) *config.ShareGroup
	Peers    wire.Caller
	// CreateDeadLetterTopic creates a topic that accepts dead-letter records.
	CreateDeadLetterTopic func(ctx context.Context, name string) error
	Wall                  func() time.Time
	Logger                *slog.Logger
	Failures              *taskhealth.Tracker
	Registry              prometheus.Registerer
}

// Service serves the fetches and acknowledgements of share groups.
type Service struct {
	o        Options
	tasks    *tasks.Group
	started  time.Time // the origin of the monotonic time
	metrics  *metrics
	sweeper  sync.Once
	stopping atomic.Bool

	mu       sync.Mutex
	queues   map[share.Key]*queue
	sessions map[sessionKey]*session
}

// New makes a Service.
func New(o Options) *Service {
	s := &Service{
		o: o, tasks: tasks.NewGroup(), started: time.Now(), queues: map[share.Key]*queue{}, sessions: map[sessionKey]*session{},
	}
	s.metrics = newMetrics(s)
	return s
}

// Run lets the service's goroutines run until ctx ends.
func (s *Service) Run(ctx context.Context) error { return s.tasks.Run(ctx) }

// KeepLocksOnDisconnect notifies the service that the broker is shutting down, so a closed
// connection no longer releases records.
func (s *Service) KeepLocksOnDisconnect() { s.stopping.Store(true) }

func (s *Service) now() time.Duration { return time.Since(s.started) }

// clocks reads the wall clock first, so that no timestamp seems older than it is.
func (s *Service) clocks() group.ClockReading {
	return group.ClockReading{Wall: s.o.Wall().UnixMilli(), Mono: s.now()}
}

// queue returns the queue of a partition that this broker leads. A new one loads in the background.
func (s *Service) queue(key share.Key) (*queue, error) {
	part, err := s.o.Set.ByID(key.Topic, key.Partition)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	ends, err := part.OffsetBounds(-1)
	if err != nil {
		return nil, err
	}
	q := s.queues[key]
	if q == nil || q.part != part || q.epoch != ends.Epoch || q.closed.Load() {
		if q != nil {
			q.close()
		}
		q = &queue{s: s, key: key, part: part, epoch: ends.Epoch}
		s.queues[key] = q
		s.sweeper.Do(func() { s.tasks.Go(s.sweep) })
	}
	q.used.Store(int64(s.now()))
	return q, nil
}

func (s *Service) allQueues() []*queue {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.queues))
}

func (s *Service) sweep(ctx context.Context) {
	for timeutil.Sleep(ctx.Done(), timeutil.UntilTick(time.Now(), sweepInterval)) {
		for _, q := range s.allQueues() {
			q.sweep()
		}
		s.mu.Lock()
		maps.DeleteFunc(s.queues, func(_ share.Key, q *queue) bool { return q.closed.Load() })
		s.mu.Unlock()
	}
}
