// Package fetcher copies records from the sources of mirrors into the partitions that this broker
// leads. Package mirror makes the decisions.
//
// It fetches as an ordinary consumer at read_uncommitted, with one fetch session (KIP-227) for each
// broker of a source, so an idle partition costs nothing. A partition belongs to one goroutine at a
// time. The router finds its leader at the source and assigns it to that broker's session. After
// any error the session hands the partition back, and the router retries after a backoff. One
// failing partition therefore does not block the others, and every retry begins with fresh metadata
// and a check of the local log against the source.
//
//	set.go             follows the local metadata: which mirror partitions this broker leads
//	source.go          one mirror's clients and goroutines
//	router.go          finds the leaders at the source
//	session*.go        checks the local logs against the source, fetches, and watches its end offsets
//	state_recorder.go  advances log start offsets, and stores failures in the metadata
//	key_comparer.go    compares the keys with the source's after a gap
//	compaction.go      lets leaders and followers compact what the source compacts
//	partition.go       one partition's state
package fetcher

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/ratelimit"
	"github.com/karstlog/karst/internal/util/taskhealth"
)

// Options configures a Set.
type Options struct {
	Self      metadata.BrokerID
	Replicas  *replica.Set
	Subscribe func() replica.Subscription
	Propose   func(context.Context, metadata.Command) error
	Wall      func() time.Time
	Cutoff    func(time.Duration) time.Time // see mirror.EffectiveDeleteDelay
	Memory    *memory.Pool
	Logger    *slog.Logger
	Failures  *taskhealth.Tracker
}

// Set runs the fetchers of all mirrors on this broker. Without a mirror it only waits for changes
// of the metadata.
type Set struct {
	o        Options
	throttle ratelimit.Limiter // mirror.replication.throttled.rate, for all mirrors together
	rate     atomic.Int64      // the throttle's rate, in bytes per second
	settings config.Mirror

	mu struct {
		sync.Mutex
		sources map[string]*source // by the mirror's name; only Run changes the map
	}
}

// New returns a Set that does nothing until Run is called.
func New(o Options) *Set {
	s := &Set{o: o, throttle: ratelimit.Limiter{Burst: 100 * time.Millisecond}}
	s.mu.sources = map[string]*source{}
	return s
}

// Run follows the metadata, and copies into the mirrored partitions that this broker leads, until
// ctx ends.
func (s *Set) Run(ctx context.Context) error {
	defer func() {
		for name := range s.mu.sources {
			s.stop(name)
		}
	}()
	for images, first := s.o.Subscribe(), true; ; first = false {
		im, delta, err := images.Next(ctx)
		changed := first || delta.Mirrors || len(delta.Topics)+len(delta.Configs) > 0
		if err == nil && changed && metadata.MirrorsOf(im).Len()+len(s.mu.sources) > 0 {
			if err = s.o.Replicas.WaitApplied(ctx, im.Index()); err == nil {
				s.applyImage(ctx, im)
			}
		}
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// applyImage keeps one running source for each mirror that has servedTopics on this broker. It
// restarts the source of a mirror whose settings have changed.
func (s *Set) applyImage(ctx context.Context, im *metadata.Image) {
	s.settings = config.ResolveMirror(s.o.Replicas.ConfigLayers(im, ""))
	s.throttle.SetRate(float64(s.settings.ThrottledRate))
	s.rate.Store(s.settings.ThrottledRate)
	mirrors := metadata.MirrorsOf(im)
	for name, src := range s.mu.sources {
		if m, ok := mirrors.Get(name); !ok || m.SourceID != src.clusterID || !maps.Equal(m.Settings, src.rawSettings) {
			s.stop(name)
		}
	}
	for m := range mirrors.All() {
		topics, src := s.servedTopics(im, m), s.mu.sources[m.Name]
		switch {
		case len(topics) > 0 && src == nil:
			src = newSource(s, m)
			src.update(topics)
			src.start(ctx)
			s.mu.Lock()
			s.mu.sources[m.Name] = src
			s.mu.Unlock()
		case len(topics) > 0:
			src.update(topics)
		case src != nil:
			s.stop(m.Name)
		}
	}
}

func (s *Set) stop(name string) {
	s.mu.Lock()
	src := s.mu.sources[name]
	delete(s.mu.sources, name)
	s.mu.Unlock()
	src.stop()
}

// servedTopics returns the mirror's topics of which this broker leads or compacts a partition.
func (s *Set) servedTopics(im *metadata.Image, m *metadata.Mirror) (topics []topicView) {
	for mt := range m.Topics() {
		t, ok := im.TopicByID(mt.ID)
		if ok && !mt.State.MirroringEnded() && (slices.ContainsFunc(t.Partitions, s.leadsIngest) || s.compactedReplicas(t) != nil) {
			fetches := m.State != metadata.MirrorStatePaused && mt.State.IsFetching()
			topics = append(topics, topicView{local: t, mirrored: mt, fetches: fetches})
		}
	}
	return topics
}

func (s *Set) leadsIngest(p metadata.Partition) bool {
	return p.Leader == s.o.Self && p.Ingest.AcceptsBatches()
}

// Progress reports on the partitions of a mirror that this broker leads, sorted by topic and
// number. It leaves out a partition that is offline or whose leadership has only just begun. It may
// wait for the source, for at most endsWait.
func (s *Set) Progress(name string) []mirror.Progress {
	s.mu.Lock()
	src := s.mu.sources[name]
	s.mu.Unlock()
	if src == nil {
		return nil
	}
	refreshEnds(src.partitions(), false)
	now, parts := time.Now(), src.partitions()
	slices.SortFunc(parts, func(a, b *partition) int { return a.key.compare(b.key) })
	all := make([]mirror.Progress, 0, len(parts))
	for _, p := range parts {
		if log, err := p.log(); err == nil {
			all = append(all, p.progress(now, log.state))
		}
	}
	return all
}
