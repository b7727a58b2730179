package retained

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
)

// Replicas gives access to the metadata that the broker's replicas have applied. *replica.Set
// implements it.
type Replicas interface {
	Image() *metadata.Image
	WaitApplied(ctx context.Context, index uint64) error
}

// Groups is the broker's group coordinator. *coordinator.Coordinator implements it.
type Groups interface {
	SaveDeletedTopicOffsets(ctx context.Context, topic uuid.UUID, name string) (shards int32, openProducers []int64, _ error)
	GroupsAssignedToTopic(topic string) []string
	RestoreOffsets(ctx context.Context, topic uuid.UUID, name string, offsets []*wire.PbRetainedOffset) error
}

// Options holds the dependencies of a Service.
type Options struct {
	Observer *MetadataObserver
	Dirs     *storage.Dirs
	Peers    wire.Caller
	Image    func() *metadata.Image // the newest one, which the replicas may not have applied yet
	Levels   func() metadata.SupportedLevels
	Grace    func() time.Duration // karst.delete.grace
	// LogsIntact reports whether the previous run of the broker has left the logs of a topic
	// complete.
	LogsIntact func(topic string) bool
	Logger     *slog.Logger
}

// Service retains the logs of deleted topics on one broker, and queries the other brokers for
// theirs.
type Service struct {
	// These are set before Run. They are built later, because they use the Service.
	Replicas Replicas
	Groups   Groups

	o             Options
	self          metadata.BrokerID
	ready         chan struct{} // closed when Run begins
	verifiers     *tasks.Group  // the verifications
	verifications sync.Map      // *storage.RetainedLog to *verification
	writing       sync.Mutex    // held while notes are written

	mu struct {
		sync.Mutex
		// maybeEmpty has the topics of which this broker has retained only empty logs.
		maybeEmpty []*wire.PbRetainedRequest_Topic
	}
}

// New returns a Service.
func New(o Options) *Service {
	return &Service{o: o, self: o.Observer.self, ready: make(chan struct{}), verifiers: tasks.NewGroup()}
}

// GracePeriod returns karst.delete.grace.
func (s *Service) GracePeriod() time.Duration { return s.o.Grace() }

// RestoreChanged must be called whenever the state of the restore changes in the metadata.
func (s *Service) RestoreChanged() { timeutil.Wake(s.o.Observer.wake) }

// batchDelay lets one iteration of Run handle many deletions.
const batchDelay = 100 * time.Millisecond

// Run does the work that follows deletions and restores, until ctx ends. The replicas must have
// applied their first image.
func (s *Service) Run(ctx context.Context) error {
	close(s.ready)
	for ctx.Err() == nil {
		if s.Replicas.WaitApplied(ctx, s.o.Observer.newest()) == nil {
			s.noteOutcomes(ctx)
			s.dropUndeleted(ctx)
			s.dropEmptyTopics(ctx)
		}
		select {
		case <-ctx.Done():
		case <-s.o.Observer.wake:
			timeutil.Sleep(ctx.Done(), batchDelay)
		}
	}
	s.noteOutcomes(context.WithoutCancel(ctx))
	return s.verifiers.Run(ctx)
}

// undeletedTopic returns the id of the deleted topic that the last restore has brought back
// completely, or the zero id.
func undeletedTopic(im *metadata.Image) uuid.UUID {
	if r := metadata.RestoreOf(im); r.IsUndelete() && r.Phase == metadata.RestorePhaseDone && !r.SkipUnreadable {
		return r.Topics[0].Source
	}
	return uuid.UUID{}
}

// dropUndeleted deletes the retained logs of a topic that has been restored.
func (s *Service) dropUndeleted(ctx context.Context) {
	if id := undeletedTopic(s.o.Image()); !id.IsZero() {
		_ = s.o.Dirs.DeleteRetainedLogs(ctx, id, "the topic was restored") // after an error, the logs expire
	}
}

// IsPinnedByUndelete reports whether a running undelete is reading a partition from the retained
// log of the given broker.
func IsPinnedByUndelete(im *metadata.Image, broker metadata.BrokerID, topic uuid.UUID, partition int32) bool {
	r := metadata.RestoreOf(im)
	return r.IsUndelete() && r.InProgress() && r.Topics[0].Source == topic && uint(partition) < uint(len(r.Undeleted)) &&
		r.Undeleted[partition].Broker == broker
}
