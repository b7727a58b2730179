// Package coordinator implements the transaction coordinator, and a partition leader's part in
// transactions. Package txn has the rules; this package proposes the commands, writes the markers
// and calls other brokers.
//
// The coordinator runs on the leader of the metadata log. The transaction state is in that log, so
// there is nothing to load. The coordinator handles client requests (InitProducerID, AddPartitions
// and EndTxn), retries markers until every partition has one, aborts timed-out transactions, and
// expires or evicts unused transactional ids.
//
// AddPartitionsOnFirstWrite, VerifyPartitions and WriteMarkers run on every broker, against its own
// image. A partition's leader uses them to check a batch's transaction and to write the markers
// that the coordinator requests. The leader also rewrites the markers that were destroyed by a
// power loss (unsynced_outcomes.go), and ends the transactions that were lost in a metadata
// rollback (rollback_recovery.go).
package coordinator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/txn"
)

// Errors of the coordinator itself. Clients look the coordinator up again, or retry.
var (
	ErrNotCoordinator      = errors.New("this broker is not the transaction coordinator")     // NOT_COORDINATOR
	ErrNotAvailable        = errors.New("the transaction coordinator is not available")       // COORDINATOR_NOT_AVAILABLE
	ErrMarkerNotReplicated = errors.New("the transaction marker is not fully replicated yet") // REQUEST_TIMED_OUT
	ErrRaftTermTooLarge    = errors.New("the metadata log's Raft term is too large to use as the coordinator epoch in " +
		"transaction markers") // UNKNOWN_SERVER_ERROR
)

// Quorum is the metadata log. *quorum.Quorum implements it.
type Quorum interface {
	Image() *metadata.Image
	ProposeEach(ctx context.Context, cs []metadata.Command) []error
	ProposePair(ctx context.Context, first metadata.Command, second func(*metadata.Image, uint64) metadata.Command) (bool, error)
	Barrier(ctx context.Context) error
	Leader() (metadata.BrokerID, bool)
	IsLeader() bool
	Term() uint64
}

// ProducerIDAllocator hands out producer ids that no other producer of the cluster has had.
type ProducerIDAllocator interface {
	NextProducerID(ctx context.Context) (int64, error)
}

// Peers asks other brokers to write or search for markers, to sync partitions, and to begin
// transactions.
type Peers interface {
	// WriteMarkers asks a broker to write markers. It returns a result for each partition, or an
	// error if the broker did not respond.
	WriteMarkers(ctx context.Context, broker metadata.BrokerID, m MarkerRequest) ([]error, error)
	// Sync calls Coordinator.SyncPartitions on another broker.
	Sync(ctx context.Context, broker metadata.BrokerID, s SyncRequest) error
	// Begin calls Coordinator.HandleFirstWrite on another broker.
	Begin(ctx context.Context, broker metadata.BrokerID, b FirstWriteRequest) (index uint64, err error)
	// SearchMarkers calls Coordinator.SearchMarkers on another broker.
	SearchMarkers(ctx context.Context, broker metadata.BrokerID, q MarkerSearchRequest) (MarkerSearchResponse, error)
}

// Options configures a Coordinator.
type Options struct {
	BrokerID metadata.BrokerID
	Quorum   Quorum
	Set      *replica.Set
	IDs      ProducerIDAllocator
	// Subscribe subscribes to the same metadata images that Set follows.
	Subscribe func() replica.Subscription
	Offsets   OffsetsTopicWriter // writes the markers of __consumer_offsets; nil: no group coordinator
	Peers     Peers              // nil: there are no other brokers
	Rules     txn.StateMachine
	// IntactSince is cluster.Member.LogsIntactSince. Nil: this broker has never lost a record.
	IntactSince func() (index uint64, registered bool)
	// AbortInterval is how often timed-out transactions are aborted
	// (transaction.abort.timed.out.transaction.cleanup.interval.ms). ExpireInterval is how often
	// unused transactional ids are removed
	// (transaction.remove.expired.transaction.cleanup.interval.ms). Zero selects Kafka's default.
	AbortInterval, ExpireInterval time.Duration
	Wall                          func() time.Time // nil: time.Now
	// Cutoff returns the wall-clock time since which the cluster has been running for the given
	// duration, not counting downtime. If it is nil, the cluster is assumed to have had no
	// downtime.
	Cutoff func(term time.Duration) time.Time
	// Expiry returns the effective transactional.id.expiration.ms. nil: Rules.Expiry.
	Expiry func() time.Duration
	// IdleBytes is memory.Budget.ProducerStateBytes. 0: nothing is evicted.
	IdleBytes int64
	Logger    *slog.Logger
	Failures  *taskhealth.Tracker
	Registry  prometheus.Registerer // nil: metrics are not registered
}

// Coordinator handles transactions on this broker, as their coordinator and as a partition leader.
// It is safe for concurrent use. Methods that wait make progress only while Run is running.
type Coordinator struct {
	o        Options
	start    time.Time // the origin of the monotonic time
	metrics  *metrics
	term     atomic.Uint64   // the term in which a barrier has made the image current
	work     chan completion // completions to be started
	marker   markerWriter
	eviction evictor

	unapplied chan uint64 // capacity 1: the newest index that followPartitions has yet to await

	rolledBackIDs  map[string]txn.RolledBackTransactionalID // by transactional id; only DetectMetadataRollback changes it
	abortsReported map[openTxn]bool                         // only endOrphanedTxns uses it

	mu struct {
		sync.Mutex
		changed chan struct{}                 // closed at the next change of the image
		applied chan struct{}                 // closed when the local partitions have applied the next image
		dropped chan struct{}                 // closed after the next eviction of idle ids
		working map[string]*runningCompletion // by transactional id
		parked  map[string]completion
		calls   map[metadata.BrokerID]chan struct{} // see callLimiterFor
	}
}

// Limits on the concurrent work of writing transaction markers.
const (
	maxCallsPerBroker = 64   // requests for markers in flight to one broker
	maxCompletions    = 8192 // transactions completed concurrently; sweep starts the rest later
)

// New returns a Coordinator. It starts no goroutine; see Run.
func New(o Options) *Coordinator {
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Cutoff == nil {
		o.Cutoff = func(term time.Duration) time.Time { return o.Wall().Add(-term) }
	}
	if o.IntactSince == nil {
		o.IntactSince = func() (uint64, bool) { return 0, true }
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.AbortInterval <= 0 {
		o.AbortInterval = 10 * time.Second
	}
	if o.ExpireInterval <= 0 {
		o.ExpireInterval = time.Hour
	}
	c := &Coordinator{o: o, start: time.Now(), work: make(chan completion, maxCompletions), metrics: newMetrics(o)}
	c.eviction.wake, c.mu.dropped = make(chan struct{}, 1), make(chan struct{})
	c.unapplied = make(chan uint64, 1)
	c.eviction.blockAt.Store(metadata.MaxTxns)
	c.marker.init(o, c.metrics)
	c.rolledBackIDs, c.abortsReported = map[string]txn.RolledBackTransactionalID{}, map[openTxn]bool{}
	c.mu.parked, c.mu.calls = map[string]completion{}, map[metadata.BrokerID]chan struct{}{}
	c.mu.changed, c.mu.applied, c.mu.working = make(chan struct{}), make(chan struct{}), map[string]*runningCompletion{}
	return c
}

// Run completes transactions while this broker leads the metadata log, and writes markers, until ctx ends.
func (c *Coordinator) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, run := range []func(context.Context){
		c.completeAll, c.sweep, c.expireTxnIDs, c.maintainUnsyncedOutcomes, c.endOrphanedTxns, c.finishFencing, c.evictIdle,
		c.followPartitions,
	} {
		wg.Go(func() { run(ctx) })
	}
	err := c.followMetadata(ctx)
	cancel()
	wg.Wait()
	c.marker.stop()
	return err
}

// followMetadata notifies waiters of each new image.
func (c *Coordinator) followMetadata(ctx context.Context) error {
	sub := c.o.Subscribe()
	for {
		im, _, err := sub.Next(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("the transaction coordinator cannot apply metadata updates: %w", err)
		}
		c.broadcast(&c.mu.changed)
		c.marker.retryParkedRequests()
		select {
		case <-c.unapplied: // replaced by the newer index
		default:
		}
		c.unapplied <- im.Index()
	}
}

// followPartitions notifies waiters whenever the local partitions have applied a new image. That
// can take long, because it includes creating and deleting logs.
func (c *Coordinator) followPartitions(ctx context.Context) {
	for {
		select {
		case index := <-c.unapplied:
			if c.o.Set.WaitApplied(ctx, index) != nil {
				return
			}
			c.broadcast(&c.mu.applied)
			c.marker.retryParkedRequests()
		case <-ctx.Done():
			return
		}
	}
}

// broadcast wakes all goroutines that wait on a channel: under c.mu, it closes the channel and
// replaces it with a new one.
func (c *Coordinator) broadcast(who *chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	close(*who)
	*who = make(chan struct{})
}

// nextChange returns a channel that is closed at the next change of the image. Call it before
// reading the image.
func (c *Coordinator) nextChange() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.changed
}

// nextApplied is like nextChange, but for the image that the local partitions have applied.
func (c *Coordinator) nextApplied() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.applied
}

// checkIsCoordinator returns an error unless this broker is the transaction coordinator. Once per
// Raft term it waits for a barrier in the metadata log, so that its image is current.
func (c *Coordinator) checkIsCoordinator(ctx context.Context) error {
	if !c.o.Quorum.IsLeader() {
		return ErrNotCoordinator
	}
	term := c.o.Quorum.Term()
	if c.term.Load() == term {
		return nil
	}
	if err := c.o.Quorum.Barrier(ctx); err != nil {
		return unavailable(err)
	}
	if !c.o.Quorum.IsLeader() {
		return ErrNotCoordinator
	}
	c.term.Store(term)
	return nil
}

// epoch is the coordinator epoch that goes into markers: the term of the metadata log.
func (c *Coordinator) epoch() (int32, error) {
	t := c.o.Quorum.Term()
	if t > math.MaxInt32 {
		return 0, ErrRaftTermTooLarge
	}
	return int32(t), nil
}

func (c *Coordinator) monotonicNow() time.Duration { return time.Since(c.start) }

func (c *Coordinator) wallMillis() int64 { return c.o.Wall().UnixMilli() }
