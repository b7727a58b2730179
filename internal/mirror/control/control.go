// Package control is the control plane of mirroring: it does everything except fetch records.
// Package mirror makes the decisions, and this package does the I/O for them.
//
// Every broker runs a Service, which serves users' requests to create, change and inspect mirrors,
// and gathers the status from the partition leaders. On the controller, the Service also runs one
// poller for each mirror. The poller polls the source for new topics and changed settings, has
// package metasync copy group offsets, ACLs and quotas, and carries out cutovers.
package control

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/metasync"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Options has the parts of the broker that a Service uses.
type Options struct {
	Self     metadata.BrokerID
	Config   config.Mirror
	Quorum   *quorum.Quorum
	Cluster  *cluster.Cluster
	Replicas *replica.Set
	Peers    wire.Caller
	MetaSync *metasync.Service
	// Progress reports the partitions of a mirror that this broker leads.
	Progress func(mirror string) []mirror.Progress
	// RefreshEndOffsets is fetcher.Set.RefreshEndOffsets.
	RefreshEndOffsets func(mirror string, since time.Time) bool
	// Schemas reads this cluster's registry. If it is nil, no records are sampled.
	Schemas func(context.Context) (SchemaUses, error)
	// Truncate writes a shorter archive into the object store.
	Truncate func(context.Context, *metadata.Image, mirror.ArchiveTruncation) (metadata.ArchivePointer, error)
	Wall     func() time.Time
	Cutoff   func(time.Duration) time.Time // see mirror.EffectiveDeleteDelay
	Logger   *slog.Logger
	Failures *taskhealth.Tracker
}

// Service serves the requests for mirrors on one broker, and runs their pollers while that broker
// is the controller. Without a mirror it only waits for changes of the metadata.
type Service struct {
	o           Options
	truncations truncations
	observing   sync.Mutex // held by FindMissingResources; other callers do not wait for the lock
	mu          struct {
		sync.Mutex
		pollers map[string]*poller // by the mirror's name; only Run changes the map
	}
}

// New returns a Service that polls no source until Run is called.
func New(o Options) *Service {
	s := &Service{o: o}
	s.truncations = truncations{write: o.Truncate, tasks: tasks.NewGroup(), slots: make(tasks.Semaphore, parallelTruncations)}
	s.truncations.mu.jobs = map[mirror.ArchiveTruncation]*truncation{}
	s.mu.pollers = map[string]*poller{}
	return s
}

// Run keeps one poller for each mirror while this broker is the controller.
func (s *Service) Run(ctx context.Context) error {
	var all sync.WaitGroup
	defer all.Wait()
	all.Go(func() { _ = s.truncations.tasks.Run(ctx) }) // it ends only with ctx
	changed := make(chan struct{}, 1)
	sub := s.o.Quorum.Subscribe()
	defer sub.Close()
	all.Go(func() {
		for {
			_, delta, err := sub.Next(ctx)
			if err != nil {
				return
			}
			if delta.Mirrors {
				timeutil.Wake(changed)
			}
		}
	})
	for {
		elected := s.o.Quorum.LeadershipChanged()
		s.reconcilePollers(ctx, &all)
		select {
		case <-ctx.Done():
			return nil
		case <-elected:
		case <-changed:
		}
	}
}

// pollerOf returns a mirror's poller, if this broker runs it.
func (s *Service) pollerOf(name string) (*poller, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, polls := s.mu.pollers[name]
	return p, polls
}

// reconcilePollers stops the pollers that are out of date, starts the missing ones, and wakes the
// others.
func (s *Service) reconcilePollers(ctx context.Context, all *sync.WaitGroup) {
	var mirrors metadata.Mirrors
	if s.o.Quorum.IsLeader() {
		mirrors = metadata.MirrorsOf(s.o.Quorum.Image())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, p := range s.mu.pollers {
		if m, ok := mirrors.Get(name); !ok || m.SourceID != p.head.SourceID || !maps.Equal(m.Settings, p.head.Settings) {
			p.stop()
			delete(s.mu.pollers, name)
		}
	}
	for m := range mirrors.All() {
		if p, ok := s.mu.pollers[m.Name]; ok {
			timeutil.Wake(p.changed)
			timeutil.Wake(p.groupsChanged)
			continue
		}
		ctx, stop := context.WithCancel(ctx)
		p := newPoller(s, m, stop)
		s.mu.pollers[m.Name] = p
		all.Go(func() { p.run(ctx) })
	}
}

// proposeChange calls decide with the named mirror and topics as the current metadata has them, and
// proposes the command that it returns, unless that is empty. After a conflict with another change,
// decide is called again.
func (s *Service) proposeChange(ctx context.Context, name string, topics []string,
	decide func(controller.View, mirror.TopicSelection) (metadata.AlterMirror, error),
) error {
	return s.o.Cluster.ProposeDecision(ctx, func(v controller.View) (metadata.Command, error) {
		t, err := mirror.SelectTopics(v.Image, name, topics)
		if err != nil {
			return nil, err
		}
		t.Defaults = new(v.ConfigLayers())
		c, err := decide(v, t)
		if err != nil || c.IsEmpty() {
			return nil, err
		}
		return c, nil
	})
}

// deleteDelay returns the delay on which the brokers agree.
func (s *Service) deleteDelay() time.Duration {
	return config.ResolveMirror(s.o.Replicas.ConfigLayers(s.o.Quorum.Image(), "")).DeleteDelay
}

func (s *Service) delayAt(now time.Time) time.Duration {
	return mirror.EffectiveDeleteDelay(now, s.deleteDelay(), s.o.Cutoff)
}

// diffTopics compares a mirror's topics with the source's. adopt is mirror.SourceSnapshot.Adopt.
func (s *Service) diffTopics(v controller.View, m *metadata.Mirror, found sourceListing, adopt bool,
) mirror.TopicDiff {
	settings, _ := mirror.ParseSettings(m.Settings) // the settings were validated before they were stored
	now := s.o.Wall()
	return mirror.SourceSnapshot{
		View: v, Mirror: m, Settings: settings, Source: found.topics, Now: now, Delay: s.delayAt(now),
		RandomInputs: randomTopicInputs, Adopt: adopt, Origins: found.origins,
		Replaced: found.replaced,
	}.DiffTopics()
}

// syncTopics creates and updates the mirror's topics to match the given topics of the source. That
// can take several commands. It returns the diff from which the last command was built.
func (s *Service) syncTopics(ctx context.Context, name string, found sourceListing, adopt bool,
) (d mirror.TopicDiff, err error) {
	for d.HasMore = true; d.HasMore && err == nil; {
		err = s.proposeChange(ctx, name, nil, func(v controller.View, t mirror.TopicSelection) (metadata.AlterMirror, error) {
			d = s.diffTopics(v, t.Mirror, found, adopt)
			return d.Change, nil
		})
	}
	return d, err
}

// randomTopicInputs returns the random inputs for creating a topic: its id, and where placement
// starts.
func randomTopicInputs() controller.TopicRandomness {
	id, _ := uuid.New(rand.Reader) // crypto/rand never fails
	return controller.TopicRandomness{ID: id, Start: binary.BigEndian.Uint64(id[8:])}
}
