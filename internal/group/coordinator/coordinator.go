// Package coordinator is the group coordinator of this broker. A group's coordinator is the leader
// of the __consumer_offsets partition that the group id hashes to. Each such partition has a shard,
// which is loaded when this broker becomes the partition's leader and dropped when the leadership
// ends.
//
// A shard drives the state machines of package group. It makes decisions under its lock, appends
// the records outside the lock, and responds once the high watermark has passed them. Records that
// are queued during an append form the next batch.
//
// A shard's lock is a leaf lock. No code blocks or writes while holding it.
//
// Offsets and classic groups expose only committed state, so a failover never undoes anything that
// a client has seen. The newer group types change their members ahead of the log and hold the
// responses back, so that heartbeats need not queue behind writes. A rejected write reloads such a
// group. Assignors run outside the lock, so that a large group does not stall the others.
package coordinator

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/consumer"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/store"
	"github.com/karstlog/karst/internal/group/streams"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// OffsetsTopic is the internal topic that stores groups and their offsets.
const OffsetsTopic = metadata.OffsetsTopic

// Errors that make a client find the coordinator again or retry later.
var (
	ErrNotCoordinator = errors.New("this broker is not the coordinator for the group") // NOT_COORDINATOR
	ErrLoading        = errors.New("the coordinator is still loading its partition")   // COORDINATOR_LOAD_IN_PROGRESS
	ErrNotAvailable   = errors.New("the coordinator is temporarily unavailable")       // COORDINATOR_NOT_AVAILABLE
)

// Options configures a Coordinator.
type Options struct {
	BrokerID metadata.BrokerID
	Set      *replica.Set
	Config   config.Groups
	Static   map[string]string // the settings that the broker was started with
	// Subscribe subscribes to the same metadata images that Set follows.
	Subscribe func() replica.Subscription
	Wall      func() time.Time // nil: time.Now
	// Cutoff returns the wall clock time since which the cluster has run for the given period. If
	// it is nil, the cluster is assumed never to have been down.
	Cutoff      func(retention time.Duration) time.Time
	RecordEvent func(kctlmsg.Event) // adds to the event history; may be nil
	Logger      *slog.Logger
	Failures    *taskhealth.Tracker
	Registry    prometheus.Registerer // nil: nothing is counted
	// ShareStates stores the start offsets of share groups.
	ShareStates *store.Store
	ShareQueues ShareQueues
	// MeasureRemote measures the lag in partitions that another broker leads, and returns the
	// results in order. Missing results count as unknown. It may be nil.
	MeasureRemote func(ctx context.Context, leader metadata.BrokerID, places []LagQuery) []LagResult
	// SyncMetadata waits until Set has all metadata that was committed before the call. It may be nil.
	SyncMetadata func(context.Context) error
	// SaveDeleted stores the offsets of a deleted topic before they are dropped. It may be nil.
	SaveDeleted func(ctx context.Context, topic uuid.UUID, offsets []*wire.PbRetainedOffset) error
}

// Coordinator coordinates the groups of this broker. It has one shard for each partition of
// __consumer_offsets that the broker leads.
type Coordinator struct {
	// SyncShare carries out a share.SyncStates request of a share group. It is set before the first
	// request.
	SyncShare func(ctx context.Context, id string, request share.SyncStates) error

	self     metadata.BrokerID
	set      *replica.Set
	sub      func() replica.Subscription
	wall     func() time.Time
	cutoff   func(time.Duration) time.Time
	record   func(kctlmsg.Event)
	logger   *slog.Logger
	failures *taskhealth.Tracker
	conf     config.Groups
	groups   *group.Config
	settings *GroupConfigCache
	states   *store.Store
	queues   ShareQueues
	codec    batch.Codec
	remote   func(context.Context, metadata.BrokerID, []LagQuery) []LagResult
	sync     func(context.Context) error
	start    time.Time // the origin of the monotonic time that groups are given

	deleted     deletedTopics
	saveDeleted func(context.Context, uuid.UUID, []*wire.PbRetainedOffset) error

	shards   atomic.Pointer[[]*shard] // by partition; nil where another broker leads
	wake     chan struct{}            // capacity 1: wakes the scheduler
	sleeping atomic.Int64             // the scheduler's next wake-up, on the monotonic clock
	loading  tasks.Semaphore          // a slot for each shard that may be loaded at a time
	metrics  *metrics
}

// minInitialDelay is the initial rebalance delay when none is configured. It lets members that start together join one rebalance
// instead of causing two.
const minInitialDelay = 10 * time.Millisecond

// maxLoading is how many partitions are read at a time.
const maxLoading = 4

// New creates a Coordinator. It coordinates no groups until Run is called.
func New(o Options) *Coordinator {
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Cutoff == nil {
		o.Cutoff = func(retention time.Duration) time.Time { return o.Wall().Add(-retention) }
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.SaveDeleted == nil {
		o.SaveDeleted = func(context.Context, uuid.UUID, []*wire.PbRetainedOffset) error { return nil }
	}
	c := &Coordinator{
		self: o.BrokerID, set: o.Set, remote: o.MeasureRemote, sub: o.Subscribe, wall: o.Wall,
		logger: o.Logger, conf: o.Config, codec: batch.Codec(o.Config.Codec),
		groups: &group.Config{
			MinSession: o.Config.MinSession, MaxSession: o.Config.MaxSession, InitialDelay: max(o.Config.InitialDelay, minInitialDelay),
			MaxSize: o.Config.MaxSize, MaxMetadataLength: o.Config.MaxMetadataBytes,
		},
		states: o.ShareStates,
		queues: o.ShareQueues, cutoff: o.Cutoff, record: o.RecordEvent, start: time.Now(), wake: make(chan struct{}, 1),
		loading: make(tasks.Semaphore, maxLoading),
	}
	c.failures, c.sync, c.saveDeleted = o.Failures, o.SyncMetadata, o.SaveDeleted
	c.deleted.wake, c.deleted.byID = make(chan struct{}, 1), map[uuid.UUID]deletedTopic{}
	if o.Config.NewPartitionsFromStart {
		c.groups.Image = o.Set.Image
	}
	c.settings = NewGroupConfigCache(o.BrokerID, o.Static)
	c.groups.Loaders = c.groupLoaders()
	c.shards.Store(&[]*shard{})
	c.metrics = newMetrics(c, o.Registry)
	return c
}

// Run follows the metadata, loads and unloads shards, and runs the groups' timers, until ctx ends.
// Every call that is still waiting then fails with ErrNotCoordinator.
func (c *Coordinator) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { c.runTimers(ctx) })
	wg.Go(func() { c.expireOffsetsLoop(ctx) })
	wg.Go(func() { c.saveDeletedLoop(ctx) })
	err := c.followMetadata(ctx, &wg)
	cancel()
	wg.Wait()
	for _, s := range *c.shards.Swap(&[]*shard{}) {
		s.close(ErrNotCoordinator)
	}
	return err
}

// now reads the wall clock and the monotonic clock.
func (c *Coordinator) now() group.ClockReading {
	return group.ClockReading{Mono: time.Since(c.start), Wall: c.wall().UnixMilli()}
}

// PartitionCount returns the number of partitions of __consumer_offsets, or 0 while the topic does
// not exist.
func (c *Coordinator) PartitionCount() int32 {
	t, ok := c.set.Image().Topic(OffsetsTopic)
	if !ok {
		return 0
	}
	return int32(len(t.Partitions))
}

// shardOf finds the shard of a group. Errors: ErrNotAvailable when there is no topic yet, ErrNotCoordinator.
func (c *Coordinator) shardOf(id string) (*shard, error) {
	n := c.PartitionCount()
	if n == 0 {
		return nil, ErrNotAvailable
	}
	return c.shardAt(int(group.PartitionFor(id, n)))
}

func (c *Coordinator) shardAt(i int) (*shard, error) {
	shards := *c.shards.Load()
	if i >= len(shards) || shards[i] == nil {
		return nil, c.noShardError(i)
	}
	if shards[i].part.AwaitLeadershipConfirmed() != nil {
		return nil, ErrNotCoordinator
	}
	return shards[i], nil
}

// noShardError returns the error for a partition of __consumer_offsets that has no shard here. A
// new leader is without its shard only briefly.
func (c *Coordinator) noShardError(partition int) error {
	if p, err := c.set.Get(OffsetsTopic, int32(partition)); err == nil && p.IsLeadershipConfirmed() {
		return ErrLoading
	}
	return ErrNotCoordinator
}

// ReplyFunc receives the response to a call, or an error of this package or of package group. It is
// called once, from any goroutine, without a lock held. It must not block.
type ReplyFunc func(a group.Response, err error)

// Call passes a request to a group. done may be called before Call returns, or much later.
func (c *Coordinator) Call(id string, r group.Request, done ReplyFunc) {
	s, err := c.shardOf(id)
	if commit, ok := r.(*group.CommitRequest); ok && err == nil {
		c.fillUnseenEpochs(commit.Offsets)
		if !commit.Reset {
			s.fillLogStarts(id, commit.Offsets)
		}
	}
	if reset, ok := r.(*group.LiveResetRequest); ok {
		c.fillUnseenEpochs(reset.Offsets)
	}
	if err == nil {
		err = s.call(id, r, nil, done)
	}
	if err != nil {
		done(nil, err)
	}
}

// CallAndWait is the blocking form of Call. It is for requests that wait for at most one write, and
// so for at most offsets.commit.timeout.ms.
func (c *Coordinator) CallAndWait(id string, r group.Request) (resp group.Response, _ error) {
	done := make(chan error, 1)
	c.Call(id, r, func(a group.Response, err error) {
		resp = a
		done <- err
	})
	err := <-done
	return resp, err
}

// WithGroup calls f with a group. f must not modify it or block. On an error, which is one of
// Call's, f is not called. A group that does not exist has the state Dead.
func (c *Coordinator) WithGroup(id string, f func(*group.Group)) error {
	s, err := c.shardOf(id)
	if err != nil {
		return err
	}
	return s.viewGroup(id, f)
}

// EachGroup calls f with every existing group that this broker coordinates, in no particular order.
// ErrLoading indicates that some groups may be missing.
func (c *Coordinator) EachGroup(f func(*group.Group)) error {
	var err error
	for _, s := range *c.shards.Load() {
		if s != nil && (!s.leadershipConfirmed() || s.eachGroup(f) != nil) {
			err = ErrLoading
		}
	}
	return err
}

// EachGroupInPartition is like EachGroup for one partition of __consumer_offsets. It returns the
// same errors as Call. If it returns nil, it has visited every group of the partition.
func (c *Coordinator) EachGroupInPartition(partition int32, f func(*group.Group)) error {
	s, err := c.shardAt(int(partition))
	if err != nil {
		return err
	}
	if err := s.eachGroup(f); err != nil {
		return err
	}
	return s.viewGroup("", func(*group.Group) {}) // eachGroup treats a closed shard as empty
}

// groupLoaders lists the group types that are served besides the classic one, with their loaders.
func (c *Coordinator) groupLoaders() map[group.Type]group.MembershipLoader {
	return map[group.Type]group.MembershipLoader{
		group.TypeConsumer: consumer.Cluster{Image: c.set.Image, Config: c.GroupConfig}.LoadGroup,
		group.TypeShare:    share.Loader(shareEnv{c}),
		group.TypeStreams:  c.loadStreams,
	}
}

// GroupConfig returns the settings in effect for a group, which need not exist. The result must not
// be modified.
func (c *Coordinator) GroupConfig(id string) *config.GroupConfig {
	return c.settings.ForGroup(c.set.Image(), id)
}

// loadStreams is the group.MembershipLoader of streams groups.
func (c *Coordinator) loadStreams(id string, now group.ClockReading, rs group.CompactedRecords) group.Membership {
	return streams.Load(streams.Env{
		Config: func() *config.StreamsGroup { return &c.GroupConfig(id).Streams },
		Partitions: func(topic string) int32 {
			if t, ok := c.set.Image().Topic(topic); ok {
				return int32(len(t.Partitions))
			}
			return 0
		},
	}, now, rs)
}
