// Package cluster connects a broker to its cluster. It has three parts, which the file names
// reflect:
//
//   - Member (member*.go) keeps this broker registered, sends heartbeats, holds the
//     LeadershipLease and proposes ISR changes.
//   - The controller loop (controller_*.go) runs while this broker leads the metadata log. It
//     fences dead brokers, elects partition leaders and adjusts the voters.
//   - Admin (admin*.go) implements administrative operations, on any broker.
//
// The decisions themselves are functions of the current metadata image, in package controller. This
// package proposes the resulting commands to the metadata log. If a command conflicts with a
// concurrent change, the decision is made again on the newer image. All three parts share this
// retry logic (metadataLog), so a change behaves the same on every broker.
//
// An impaired broker is not fenced, because fencing would also stop the partitions that have no
// other replica, and would hide the cause. Work is moved away from it instead; see impairment.State.
//
// # Planned leader changes
//
// A planned change replaces a leader that is still acknowledging writes. With acks=1, that leader
// can acknowledge a record before any follower has it. changeProposer therefore performs a handover
// first:
//
//  1. The proposing broker sends one request to each affected leader. The request lists the
//     partitions and their successors, the replicas that will become their leaders.
//  2. The leader holds back new writes with acks=1, and waits until each successor has fetched the
//     log up to the point at which the hold began. It responds with the partitions whose successor
//     has not caught up in time. If it does not respond within 1 second, all its handovers fail.
//  3. The proposing broker submits the change.
//  4. The leader applies the change, and rejects the held writes with NOT_LEADER_OR_FOLLOWER.
//
// The changeKind determines what happens to a partition whose handover has failed:
//
//   - Preferred elections, automatic balancing and the completion of a reassignment are optional.
//     The leader waits at most 750 ms for a successor. It then remains the leader, and appends the
//     held writes. The controller retries its own changes with a backoff from 5 seconds to 5
//     minutes, because each attempt delays writes.
//   - A shutdown, a drain, and cancelling a reassignment whose new replica already leads are
//     required. The leader changes anyway, and a warning is logged.
//   - Failovers and other responses to failures are unplanned, and have no handover.
//
// A hold also ends when another change to the partition invalidates the proposal, or after 2
// seconds, for example if the proposing broker has failed. After that, an optional change needs a
// new handover.
package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/expiry"
	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/promutil"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

// Options configures a Cluster.
type Options struct {
	Quorum   *quorum.Quorum
	BrokerID metadata.BrokerID
	// ClusterID is the cluster that this node's directories belong to. It is zero for a new node,
	// which adopts the cluster's id or generates one.
	ClusterID uuid.UUID
	Config    *config.Broker
	Static    map[string]string // the settings that Config was made from
	Logger    *slog.Logger
	Failures  *taskhealth.Tracker
	Registry  prometheus.Registerer // nil: metrics are not registered
	Random    io.Reader             // nil: crypto/rand

	// Peers connects this broker to the others. If it is nil, the broker is standalone and is its
	// own controller.
	Peers PeerCaller
	// Startup holds the ids of this startup and of earlier ones, as recorded in the log
	// directories. With the zero value, the broker has no evidence that its logs are complete.
	Startup StartupInfo
	// Completeness returns the log directories' evidence that their logs have lost no records since
	// the last run. Register calls it after log recovery. If it is nil, Startup.Completeness is
	// used.
	Completeness func() metadata.LogCompleteness
	// CannotWrite reports that a log directory is full or stalled. It must not block. If it is nil,
	// the directories always count as writable.
	CannotWrite func() bool
	// MetadataProblem returns why this broker cannot write the metadata log. If it is nil,
	// Quorum.LogWriteError is used.
	MetadataProblem func() error
	// MeasureSync returns how long a small write takes to reach the slowest disk. Load returns the
	// bytes of records that this broker has handled. Either may be nil.
	MeasureSync func() time.Duration
	Load        func() impairment.BrokerLoad
	// SyncOverdue reports whether a disk is behind with the syncs of its logs. It may be nil.
	SyncOverdue func() bool
	// PeerDefaults returns the other brokers' default settings, and WrongClocks is
	// expiry.State.WrongClocks. Both may be nil.
	PeerDefaults expiry.PeerDefaultsFunc
	WrongClocks  func() map[metadata.BrokerID]time.Duration
	// MissingRecords reports, after log recovery, whether a log is missing records that another
	// replica may have. MarkBehind is replica.Set.MarkElectedOutOfSync. Either may be nil.
	MissingRecords func() bool
	MarkBehind     func(topic uuid.UUID, partition int32) error
	// ConfirmStartup records in the log directories that this startup is registered in the metadata
	// log. It may be nil.
	ConfirmStartup func() error
	// LogEnd returns where a local replica's log ends, for elections by the longest log. If it is
	// nil, this broker reports no logs.
	LogEnd LogEndFunc
	// HandOver runs before each planned leader change. If it is nil, those changes do not wait for
	// the successor to catch up.
	HandOver HandOverFunc
	// AwaitApplied waits until this broker's partitions have assumed the roles that the image with
	// the given index assigns.
	AwaitApplied func(ctx context.Context, index uint64) error
	// Mono is the monotonic clock that detects process pauses; nil: time.Now.
	Mono func() time.Time
}

// Cluster builds and runs Member, the controller loop and Admin. They depend on each other in one
// direction: Admin uses the controller loop, and both use Member. All methods may be called from
// any goroutine.
type Cluster struct {
	*Member
	*Admin
	loop *controllerLoop

	metrics  *metrics
	registry prometheus.Registerer
}

// New makes a Cluster. It starts nothing.
func New(o Options) (*Cluster, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Random == nil {
		o.Random = rand.Reader
	}
	if o.Config == nil {
		o.Config = &config.Broker{Topics: config.Topics{NumPartitions: 1}}
	}
	if o.Mono == nil {
		o.Mono = time.Now
	}
	if o.MetadataProblem == nil {
		o.MetadataProblem = o.Quorum.LogWriteError
	}
	lease := newLease(o.Mono)
	counts := newMetrics(lease)
	m := newMember(o, lease, counts)
	loop := newControllerLoop(o, m, counts)
	c := &Cluster{Member: m, Admin: newAdmin(o, loop, counts), loop: loop, metrics: counts, registry: o.Registry}
	return c, promutil.Register(o.Registry, counts.collectors()...)
}

// Run creates topics and loads producer ids in the background until ctx ends. With Peers it also
// sends heartbeats, and acts as the controller while it leads the metadata log. After
// *ReplacedError or *MetadataDivergedError the process must stop.
func (c *Cluster) Run(ctx context.Context) error {
	defer promutil.Unregister(c.registry, c.metrics.collectors()...)
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var wg sync.WaitGroup
	wg.Go(func() { c.runAutoCreate(ctx) })
	wg.Go(func() { c.runProducerIDs(ctx) })
	if !c.isSingleBroker() {
		wg.Go(func() { c.lease.run(ctx) })
		wg.Go(func() { c.runLease(ctx) })
		wg.Go(func() { c.runProbes(ctx) })
		wg.Go(func() { c.runDiskProbes(ctx) })
		wg.Go(func() { c.loop.run(ctx) })
		for _, run := range []func(context.Context) error{
			c.runHeartbeats, c.runMembership, c.runPeers, c.awaitMetadataDivergence,
		} {
			wg.Go(func() {
				if err := run(ctx); err != nil {
					fail(err)
				}
			})
		}
	}
	wg.Wait()
	err := context.Cause(ctx)
	if errors.As(err, new(*ReplacedError)) || errors.As(err, new(*MetadataDivergedError)) {
		return err
	}
	return nil
}

// APIs returns this package's handlers for the cluster port.
func (c *Cluster) APIs() []protocol.API {
	return []protocol.API{
		wire.HeartbeatRPC.Handler(c.serveHeartbeat), wire.LogEndOffsetsRPC.Handler(c.serveLogEnds), wire.ProbeRPC.Handler(c.serveProbe),
		wire.DescribeQuorumRPC.Handler(c.loop.serveQuorum), wire.RemoveFromQuorumRPC.Handler(c.loop.serveQuorumRemoval),
	}
}
