package fetcher

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// requestTimeout is how long a broker of the source may take to respond, like
	// request.timeout.ms.
	requestTimeout = 30 * time.Second
	// maxResponseBytes is large enough for any batch that a source can hold. A fetch response has its
	// first batch in full, whatever size was asked for.
	maxResponseBytes = 1 << 30
	// minGrace is the lower bound of source.staleMetadataGrace.
	minGrace = 2 * time.Second
)

// source has this broker's clients and goroutines for the source cluster of one mirror. It is
// replaced when the mirror's settings change.
type source struct {
	set          *Set
	name         string
	clusterID    string
	rawSettings  map[string]string // the mirror's settings as the metadata stores them
	settings     config.Mirror     // the broker's settings; only those fixed at startup are used
	followsStart bool
	filters      mirror.Settings
	logger       *slog.Logger

	router     *router
	recorder   *recorder
	comparer   *comparer
	connectErr error // why the clients could not be created; nil if they were
	// clients has mirror.num.replica.fetchers entries. More connections need more clients, because a
	// client keeps only one fetch connection to each broker.
	clients []*kgo.Client
	// endsClient asks for end offsets. It sends no fetches, because a client whose fetch the source
	// has throttled delays all its requests to that broker.
	endsClient *kgo.Client
	cancel     context.CancelFunc
	running    sync.WaitGroup
	stopped    atomic.Bool

	mu struct {
		sync.Mutex
		topics map[string]*topic // by name; only Set.Run changes this map and each topic's parts
	}
}

// topicView is a mirrored topic as the newest metadata image describes it.
type topicView struct {
	local    *metadata.Topic
	mirrored *metadata.MirrorTopic
	fetches  bool // neither the topic nor its mirror is paused
}

type topic struct {
	view  atomic.Pointer[topicView]
	parts map[int32]*partition
}

func newSource(set *Set, m *metadata.Mirror) *source {
	s := &source{
		set: set, name: m.Name, clusterID: m.SourceID, rawSettings: m.Settings, settings: set.settings,
		logger: set.o.Logger.With("mirror", m.Name),
	}
	s.router, s.recorder, s.comparer = newRouter(s), newRecorder(s), newComparer(s)
	if s.connectErr = s.connect(); s.connectErr != nil {
		s.logger.Error("mirror cannot connect to its source", "err", s.connectErr)
	}
	return s
}

// connect makes the clients, which dial only when they are used.
func (s *source) connect() error {
	filters, err := mirror.ParseSettings(s.rawSettings)
	if err != nil {
		return err
	}
	s.filters, s.followsStart = filters, filters.FollowsLogStart()
	plain, err := clientauth.DecryptSecrets(s.settings.Key, s.rawSettings)
	if err != nil {
		return err
	}
	opts, err := plain.OptionsInsideBroker(s.settings.AWSHosts)
	if err != nil {
		return err
	}
	opts = append(opts, kgo.ClientID(kctlmsg.MirrorClientID), kgo.DisableClientMetrics(), kgo.RequestRetries(2),
		kgo.RequestTimeoutOverhead(requestTimeout), kgo.BrokerMaxReadBytes(maxResponseBytes),
		clientauth.WithAWSProfileWarnings(func(text string) { s.logger.Warn(text) }))
	for range s.settings.Fetchers {
		c, err := kgo.NewClient(opts...)
		if err != nil {
			return err
		}
		s.clients = append(s.clients, c)
	}
	if s.endsClient, err = kgo.NewClient(opts...); err != nil {
		return err
	}
	s.comparer.client, err = kgo.NewClient(opts...)
	return err
}

func (s *source) start(ctx context.Context) {
	ctx, s.cancel = context.WithCancel(ctx)
	s.set.o.Failures.Report(taskhealth.Task{
		Kind: taskhealth.KindMirrors, Name: "mirror " + s.name, Owner: taskhealth.OwnerFromContext(ctx),
	}, s.connectErr)
	if s.connectErr == nil {
		s.running.Go(func() { s.router.run(ctx) })
		s.running.Go(func() { s.recorder.run(ctx) })
		s.running.Go(func() { s.comparer.run(ctx) })
		s.running.Go(func() { s.releaseCompaction(ctx) })
	}
}

func (s *source) stop() {
	s.stopped.Store(true)
	s.cancel()
	for _, c := range append([]*kgo.Client{s.endsClient, s.comparer.client}, s.clients...) {
		if c != nil {
			c.Close() // also ends a request that is still connecting
		}
	}
	s.running.Wait()
}

// staleMetadataGrace is how long the source's metadata may be stale. A missing topic or a leader
// epoch that is too old fails a partition only after it has lasted that long.
func (s *source) staleMetadataGrace() time.Duration { return max(s.settings.Refresh, minGrace) }

// update brings the source's topics and partitions in line with a new metadata image.
func (s *source) update(views []topicView) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.mu.topics
	s.mu.topics = make(map[string]*topic, len(views))
	for _, v := range views {
		t := old[v.local.Name]
		if t != nil && t.view.Load().local.ID == v.local.ID {
			delete(old, v.local.Name)
		} else {
			t = &topic{parts: map[int32]*partition{}}
		}
		s.mu.topics[v.local.Name] = t
		if before := t.view.Load(); before == nil || *before != v {
			t.view.Store(&v)
			s.updatePartitionsLocked(t, &v)
		}
	}
	for _, t := range old {
		for _, p := range t.parts {
			p.end()
		}
	}
}

// updatePartitionsLocked creates the state of each partition that this broker now leads. It
// replaces the state if the local leader epoch has changed, or if the partition was paused,
// resumed, failed or recovered.
func (s *source) updatePartitionsLocked(t *topic, v *topicView) {
	for i, meta := range v.local.Partitions {
		index := int32(i)
		ingests := s.set.leadsIngest(meta)
		fetches := ingests && v.fetches && v.mirrored.Partition(index).Cause == 0
		if p := t.parts[index]; p != nil {
			if ingests && p.epoch == meta.LeaderEpoch && p.fetches == fetches && !p.local.IsRemoved() {
				s.recorder.notify(p)
				continue
			}
			p.end()
			delete(t.parts, index)
		}
		if !ingests {
			continue
		}
		local, err := s.set.o.Replicas.ByID(v.local.ID, index)
		if err != nil { // the replicas have applied a newer image, which update gets next
			continue
		}
		p := newPartition(s, t, local, meta.LeaderEpoch)
		p.fetches, t.parts[index] = fetches, p
		if fetches && s.connectErr == nil {
			s.router.inbox.put(p)
		}
	}
}

func (s *source) partitions() (all []*partition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.mu.topics {
		all = slices.AppendSeq(all, maps.Values(t.parts))
	}
	return all
}

// inbox is a queue that passes partitions to a goroutine without blocking the sender. It holds each
// partition at most once.
type inbox struct {
	wake chan struct{}
	mu   struct {
		sync.Mutex
		parts map[*partition]struct{}
	}
}

func newInbox() *inbox { return &inbox{wake: make(chan struct{}, 1)} }

func (b *inbox) put(p *partition) {
	b.mu.Lock()
	if b.mu.parts == nil {
		b.mu.parts = map[*partition]struct{}{}
	}
	b.mu.parts[p] = struct{}{}
	b.mu.Unlock()
	timeutil.Wake(b.wake)
}

func (b *inbox) take() map[*partition]struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	parts := b.mu.parts
	b.mu.parts = nil
	return parts
}
