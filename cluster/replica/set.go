package replica

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/durability"
	"github.com/karstlog/karst/cluster/expiry"
	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// Subscription delivers metadata images in order. If the reader is slow, several changes are merged
// into one delta. quorum.Subscription implements it.
type Subscription interface {
	Next(ctx context.Context) (*metadata.Image, metadata.Delta, error)
}

// Options configures a Set.
type Options struct {
	BrokerID metadata.BrokerID
	Dirs     *storage.Dirs
	Static   map[string]string // the broker's settings from file, flags and environment
	// MaxProducers raises commitlog.Config.MaxProducers above its default.
	MaxProducers int
	PeerDefaults expiry.PeerDefaultsFunc // the other brokers' defaults
	Subscribe    func() Subscription
	Logger       *slog.Logger
	Failures     *taskhealth.Tracker
	Registry     prometheus.Registerer // nil: metrics are not registered
	// SyncedBefore holds the topics that the previous run stored with SaveSynced. SaveSynced
	// durably replaces the stored set; see package durability. If it is nil, nothing is stored.
	SyncedBefore durability.SyncedTopics
	SaveSynced   func(durability.SyncedTopics) error

	// The remaining options configure replication. Without Dial nothing is fetched; without ChangeISR no ISR changes.

	// Incarnation returns the id under which this process is registered.
	Incarnation func() uuid.UUID
	// Dial opens a connection to another broker's cluster port, for the Kafka requests in
	// broker.InternalAPIs.
	Dial func(context.Context, metadata.BrokerID) (net.Conn, error)
	// ChangeISR proposes ISRs of partitions that this broker leads: cluster.Member.ChangeISR.
	ChangeISR func(context.Context, []controller.ISRChange) []error
	// Resign resigns from the ISR and the leadership of partitions whose logs this broker cannot
	// serve. See cluster.Member.Resign.
	Resign func(context.Context, []controller.TopicPartition) error
	// LeaveISR leaves ISRs that are large enough without this broker: cluster.Member.LeaveISR.
	LeaveISR func(context.Context, []controller.TopicPartition) error
	// TakeOver replaces leaders that are missing records: cluster.Member.TakeOver.
	TakeOver func(context.Context, map[controller.TopicPartition]metadata.LeaderEpoch) error
	// Impaired returns the controller's list of impaired brokers and links. If it is nil, nothing
	// is impaired.
	Impaired func() *impairment.State
	// AlterIngests proposes the metadata changes that the leaders of ingesting partitions need. A
	// single broker needs it too: if it is nil, no ingest can end.
	AlterIngests func(context.Context, metadata.AlterIngest) error
	// CountLoss is called for each log that becomes the leader although it is missing records. It
	// may be nil.
	CountLoss func()
	// LeaderChecksum asks a leader for the checksum of a range of a partition; see
	// Set.RangeChecksum. If it is nil, replicas are not compared.
	LeaderChecksum func(context.Context, metadata.BrokerID, ChecksumRequest) (commitlog.RangeChecksum, error)
	// SampleOf calls a leader's Set.HandleLogSampleRequest. If it is nil, only leader epochs are
	// compared.
	SampleOf func(context.Context, metadata.BrokerID, LogSampleRequest) (replication.LogSample, error)
	// FormerLogEndOf calls a broker's Set.PreElectionLogEnd. It is nil if there is no other broker.
	FormerLogEndOf func(context.Context, metadata.BrokerID, PreElectionLogEndRequest) (replication.EpochEnd, error)
	// CheckStrayCoverage asks a leader whether the in-sync replicas have all records of a stray
	// log; see Set.CheckStrayCoverage. It is nil if there is no other broker.
	CheckStrayCoverage func(context.Context, metadata.BrokerID, StrayCoverageRequest) (StrayCoverage, error)
	// RemovedReplicas records which replicas were reassigned or deleted while this broker was down.
	// If it is nil, their logs are not deleted before they expire.
	RemovedReplicas *RemovedReplicas
	// Retain gets the logs of a topic that is no longer in the metadata, after their replicas have
	// stopped. It may take them out of Dirs. It may be nil.
	Retain func(topic uuid.UUID, logs []storage.StartupLog)
	// Lease reports process pauses and the controller's confirmations to the leaders. If it is nil,
	// no request waits for a confirmation.
	Lease  Lease
	Mono   func() time.Time // for time spans; nil: time.Now
	MaxLag time.Duration    // replica.lag.time.max.ms; 0: Kafka's default of 30 seconds
	// RackAware sends clients that name their rack to a follower there (replica.selector.class).
	RackAware bool
	Fetch     FetchSettings

	// Remote reads the archive. It is nil if this broker has no object store.
	Remote RemoteStorage
	// OwnsStore reports whether the prefix in the object store is known to belong to this cluster.
	// Local retention deletes nothing otherwise. It must not block. Nil counts as false.
	OwnsStore func() bool
}

// Set holds all partitions of which this broker has a replica, and keeps them in line with the
// metadata image. The controller does not send a broker its roles. Instead, Run reads each new
// image, opens and deletes logs, and makes each partition a leader or a follower.
//
// Images are applied one at a time, under the lock applying, while requests find their partitions
// without a lock. New leaderships are applied first, because producers wait for them. An image is
// published through Image only when all its roles are in effect, so the broker never reports itself
// as the leader of a partition that would reject writes. A log that cannot be opened takes only its
// own partition offline.
type Set struct {
	self   metadata.BrokerID
	dirs   *storage.Dirs
	static map[string]string

	maxProducers int

	peerDefaults    expiry.PeerDefaultsFunc
	sub             func() Subscription
	ownsStore       func() bool
	logger          *slog.Logger
	restarted       bool // an earlier run has used the log directories
	foundIncomplete bool // see FoundIncompleteLogs
	countLoss       func()
	retain          func(uuid.UUID, []storage.StartupLog)
	lossConfirm     lossConfirmation
	synced          syncedTopics

	byName *topicIndex[string]
	byID   *topicIndex[uuid.UUID]

	env            *env
	fetchers       *fetchers
	sessions       followerSessions
	peers          peerLists
	changes        *isrQueue
	resign         func(context.Context, []controller.TopicPartition) error
	leaveISR       func(context.Context, []controller.TopicPartition) error
	takeOver       func(context.Context, map[controller.TopicPartition]metadata.LeaderEpoch) error
	leaderChecksum func(context.Context, metadata.BrokerID, ChecksumRequest) (commitlog.RangeChecksum, error)
	sampleOf       func(context.Context, metadata.BrokerID, LogSampleRequest) (replication.LogSample, error)
	strays         strayCleaner
	failureWake    chan struct{}        // wakes handleFailedReplicas when a log fails
	serves         atomic.Bool          // at the last check, some leadership was confirmed
	applying       struct{ sync.Mutex } // held while partitions are opened, removed or given a role

	incoming atomic.Pointer[metadata.Image] // the image being applied, whose logs may not be open yet
	applied  atomic.Pointer[metadata.Image]
	mu       struct {
		sync.Mutex
		changed chan struct{} // closed and replaced whenever an image has been applied
	}
}

// NewSet returns an empty set. Apply or Run fills it.
func NewSet(o Options) *Set {
	s := &Set{
		self: o.BrokerID, dirs: o.Dirs, static: o.Static, sub: o.Subscribe, ownsStore: o.OwnsStore, logger: o.Logger,
		maxProducers: max(o.MaxProducers, commitlog.DefaultMaxProducers),
		peerDefaults: o.PeerDefaults,
		byName:       newTopicIndex[string](), byID: newTopicIndex[uuid.UUID](), restarted: len(o.Dirs.BrokerRunHistory().KnownRuns) > 1,
		countLoss: o.CountLoss, sampleOf: o.SampleOf, retain: o.Retain,
	}
	s.mu.changed = make(chan struct{})
	s.synced.tracker.Store(durability.NewSyncedTopicTracker(o.SyncedBefore))
	s.synced.changed, s.synced.save = make(chan struct{}, 1), o.SaveSynced
	s.initReplication(o)
	s.incoming.Store(metadata.EmptyImage())
	s.applied.Store(metadata.EmptyImage())
	s.dirs.OnOffline(func(_ string, err error, lost []files.TopicPartition) { s.takeOffline(err, lost) })
	if o.Registry != nil {
		o.Registry.MustRegister(newCollector(s))
	}
	return s
}

// initReplication fills in the defaults of o, and builds the fetchers and queues that replication
// needs.
func (s *Set) initReplication(o Options) {
	if o.Mono == nil {
		o.Mono = time.Now
	}
	if o.Incarnation == nil {
		o.Incarnation = func() uuid.UUID { return uuid.UUID{} }
	}
	if o.Impaired == nil {
		well := &impairment.State{}
		o.Impaired = func() *impairment.State { return well }
	}
	setDefault(&o.MaxLag, 30*time.Second)
	o.Fetch.setDefaults()
	s.env = &env{
		self: o.BrokerID, incarnation: o.Incarnation, mono: o.Mono, began: o.Mono(), maxLag: o.MaxLag,
		outrunsDisk: s.dirs.ShouldThrottleCatchUp,
		requestSync: s.dirs.RequestSync, fetchWait: o.Fetch.MaxWait, impaired: o.Impaired, failures: o.Failures,
	}
	s.env.incoming = &s.incoming
	start := s.dirs.BrokerRunHistory()
	s.lossConfirm = lossConfirmation{ask: o.FormerLogEndOf, runs: start.KnownRuns, more: make(chan struct{}, 1)}
	s.env.powerLoss = !start.Clean && !start.SameBoot || len(start.SuspectedLosses) > 0
	s.env.syncedBefore = o.SyncedBefore
	s.env.starts.unsaved, s.env.starts.wake = map[*Partition]bool{}, make(chan struct{}, 1)
	s.env.ingests.alter, s.env.ingests.more = o.AlterIngests, make(chan struct{}, 1)
	s.env.ingests.image = s.incoming.Load
	s.env.confirmer.lease, s.env.confirmer.log = o.Lease, newRateLimitedLog(o.Logger, o.Mono)
	s.env.leaderThrottle.Burst, s.env.followerThrottle.Burst = throttleBurst, throttleBurst
	s.env.reassignmentThrottles.leading.Burst, s.env.reassignmentThrottles.following.Burst = throttleBurst, throttleBurst
	if o.Remote != nil {
		s.env.remote, s.env.catchUps.more = o.Remote, make(chan struct{}, 1)
	}
	if o.RackAware {
		s.env.rackOf = s.rackOf
	}
	s.sessions.mu.byBroker = map[metadata.BrokerID]*FollowerSession{}
	s.fetchers = &fetchers{set: s, settings: o.Fetch, dial: o.Dial, more: make(chan struct{}, 1)}
	s.fetchers.mu.bySource = map[metadata.BrokerID]*fetcher{}
	s.fetchers.quarantineWake, s.fetchers.mu.toQuarantine = make(chan struct{}, 1), map[*followedPartition]replication.QuarantineRange{}
	s.fetchers.mu.of = map[*Partition]*followedPartition{}
	s.env.synced, s.env.following = s.fetchers.reportSync, s.fetchers.isFollowing
	s.env.failed = s.onPartitionFailed
	s.strays.configure(s, o)
	s.resign, s.leaveISR, s.leaderChecksum, s.failureWake = o.Resign, o.LeaveISR, o.LeaderChecksum, make(chan struct{}, 1)
	s.takeOver, s.fetchers.mu.toLead = o.TakeOver, map[controller.TopicPartition]metadata.LeaderEpoch{}
	if o.ChangeISR != nil {
		s.changes = &isrQueue{
			change: o.ChangeISR, awaitsFormerMember: s.awaitsFormerMember, log: s.env.confirmer.log, more: make(chan struct{}, 1),
		}
		s.env.propose = s.changes.add
	}
}

func (s *Set) rackOf(id metadata.BrokerID) string {
	if b, ok := s.Image().Broker(id); ok {
		return b.Rack
	}
	return ""
}

// Run applies the image and its changes, replicates, and monitors the followers, until ctx ends.
func (s *Set) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var g sync.WaitGroup
	defer g.Wait()
	defer cancel()
	g.Go(func() { s.fetchers.run(ctx) })
	g.Go(func() { s.fetchers.runQuarantines(ctx) })
	g.Go(func() { s.handleFailedReplicas(ctx) })
	g.Go(func() { s.saveLogStarts(ctx) })
	g.Go(func() { s.strays.run(ctx) })
	if s.synced.save != nil {
		g.Go(func() { s.storeSyncedTopics(ctx) })
	}
	if s.lossConfirm.ask != nil {
		g.Go(func() { s.dismissFalseLossReports(ctx) })
	}
	if s.env.ingests.alter != nil {
		g.Go(func() { s.env.ingests.run(ctx, s.env.confirmer.log) })
	}
	if s.env.remote != nil {
		for range catchUpWorkers {
			g.Go(func() { s.runCatchUps(ctx) })
		}
	}
	if s.changes != nil {
		g.Go(func() { s.runLeaderChecks(ctx) })
		for range isrWorkers {
			g.Go(func() { s.changes.run(ctx) })
		}
	}
	return s.applyImages(ctx)
}

// partitions iterates over the replicas on this broker.
func (s *Set) partitions(yield func(*Partition) bool) {
	for t := range s.byID.all() {
		for _, slot := range *t.slots.Load() {
			if p := slot.Load(); p != nil && !yield(p) {
				return
			}
		}
	}
}

// applyImages applies each new metadata image until ctx ends.
func (s *Set) applyImages(ctx context.Context) error {
	sub := s.sub()
	for {
		im, delta, err := sub.Next(ctx)
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("cannot apply metadata changes to this broker's replicas: %w", err)
		}
		if err := s.Apply(ctx, im, delta); err != nil && ctx.Err() == nil {
			return err
		}
	}
}

// Image returns the newest image that this set has applied. Metadata requests are served from it,
// so that no client learns of a leader before that leader accepts writes.
func (s *Set) Image() *metadata.Image { return s.applied.Load() }

// WaitApplied waits until this set has applied the image with the given Raft index, or a newer one.
func (s *Set) WaitApplied(ctx context.Context, index uint64) error {
	for {
		s.mu.Lock()
		changed := s.mu.changed
		s.mu.Unlock()
		if s.applied.Load().Index() >= index {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Get finds a partition by the name of its topic.
//
// Errors: *metadata.UnknownTopicError, *UnknownPartitionError, *NotLeaderError when it has no replica here or is being opened.
func (s *Set) Get(name string, partition int32) (*Partition, error) {
	if t, ok := s.byName.get(name); ok {
		if p := t.partition(partition); p != nil {
			return p, nil
		}
	}
	t, ok := s.incoming.Load().Topic(name)
	if !ok {
		return nil, &metadata.UnknownTopicError{Name: name}
	}
	return nil, notOpenError(t, partition)
}

// ByID finds a partition by the id of its topic. Errors as Get, with *metadata.UnknownTopicIDError.
func (s *Set) ByID(id uuid.UUID, partition int32) (*Partition, error) {
	if t, ok := s.byID.get(id); ok {
		if p := t.partition(partition); p != nil {
			return p, nil
		}
	}
	t, ok := s.incoming.Load().TopicByID(id)
	if !ok {
		return nil, &metadata.UnknownTopicIDError{ID: id}
	}
	return nil, notOpenError(t, partition)
}

// notOpenError returns the error for a partition of a known topic that is not open here.
func notOpenError(t *metadata.Topic, partition int32) error {
	if partition < 0 || int(partition) >= len(t.Partitions) {
		return &UnknownPartitionError{Topic: t.Name, Partition: partition}
	}
	m := t.Partitions[partition]
	return &NotLeaderError{Leader: m.Leader, Epoch: m.LeaderEpoch}
}

// OnLogSynced notifies the set that a log was synced, which may complete waits with
// karst.durability=fsync. It is called by storage.DirsOptions.OnSynced.
func (s *Set) OnLogSynced(l *commitlog.Log) {
	tp := l.TopicPartition()
	if t, ok := s.byName.get(tp.Topic); ok {
		if p := t.partition(tp.Partition); p != nil && p.log == l {
			p.onLogSynced()
		}
	}
}

// takeOffline takes the given partitions offline because their log directory has failed.
func (s *Set) takeOffline(err error, lost []files.TopicPartition) {
	for _, tp := range lost {
		if t, ok := s.byName.get(tp.Topic); ok {
			if p := t.partition(tp.Partition); p != nil {
				p.fail(p.offlineError(err))
			}
		}
	}
}

func (s *Set) publish(im *metadata.Image) {
	s.applied.Store(im)
	s.mu.Lock()
	close(s.mu.changed)
	s.mu.changed = make(chan struct{})
	s.mu.Unlock()
}
