package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/durability"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Member manages this broker's membership of the cluster. It registers the broker, sends and
// responds to heartbeats, holds the LeadershipLease, assigns producer ids and proposes the ISRs of
// the partitions that this broker leads. NextProducerID requires Cluster.Run.
type Member struct {
	o        Options
	log      *metadataLog
	ids      *producerIDs
	lease    *LeadershipLease
	liveness *liveness
	diverged chan error    // capacity 1: this broker's image differs from the majority's
	joined   chan struct{} // capacity 1: Register has succeeded
	metrics  *metrics
	// postponed is shared by the controller and the balancer.
	postponed postponedChanges
	// probedController is the broker that has responded to a probe as the controller since the last
	// heartbeat, or nil.
	probedController atomic.Pointer[metadata.BrokerID]

	mu struct {
		sync.Mutex
		incarnation uuid.UUID                // zero until Register has succeeded
		registered  *metadata.RegisterBroker // the command that registered this broker, or nil
		intactSince uint64                   // see LogsIntactSince
		leaving     bool
	}
}

func newMember(o Options, lease *LeadershipLease, counts *metrics) *Member {
	m := &Member{
		o: o, log: newMetadataLog(o), ids: newProducerIDs(), lease: lease, liveness: newLiveness(o.Mono()),
		diverged: make(chan error, 1), joined: make(chan struct{}, 1), metrics: counts,
	}
	if o.Peers != nil {
		o.Peers.OnProcessExit(m.recordProcessExit)
		o.Peers.SetClusterLevelCheck(m.checkPeerLevel)
	}
	o.Quorum.SetSupportedLevels(m.SupportedLevels)
	return m
}

// PeerCaller calls the other brokers' cluster ports. *transport.Transport implements it.
type PeerCaller interface {
	wire.Caller
	// CallUrgent is Call on a separate connection. IsListening reports whether a broker's port
	// accepts connections, even if its process is stalled.
	CallUrgent(ctx context.Context, to metadata.BrokerID, req kmsg.Request) (kmsg.Response, error)
	IsListening(ctx context.Context, id metadata.BrokerID) bool
	// Probe is Call on a third connection. resent reports that TCP had to retransmit a packet.
	Probe(ctx context.Context, to metadata.BrokerID, req kmsg.Request) (a kmsg.Response, resent bool, err error)
	// KeepConnected sets the brokers to stay connected to. OnProcessExit adds a callback for
	// processes that have exited.
	KeepConnected(ids []metadata.BrokerID)
	OnProcessExit(f func(id metadata.BrokerID, incarnation uuid.UUID))
	// DisconnectIncarnation closes all connections with a process that a newer incarnation has
	// replaced.
	DisconnectIncarnation(old metadata.Member)
	// SupportedClusterLevel returns the cluster level that a process reported in its handshake.
	// SetClusterLevelCheck sets the function that rejects peers by their level.
	SupportedClusterLevel(m metadata.Member) metadata.ClusterLevel
	SetClusterLevelCheck(admit func(peer metadata.Member, supports metadata.ClusterLevel) error)
}

// StartupInfo describes this startup of the process and earlier ones, as recorded in the log
// directories.
type StartupInfo struct {
	Incarnation  uuid.UUID   // the id of this startup, as written to the directories
	StartupIDs   []uuid.UUID // the last registered startup and all later ones, including this one
	Completeness metadata.LogCompleteness
	IntactSince  uint64                  // Member.LogsIntactSince of the previous run
	Synced       durability.SyncedTopics // the topics that the last registered run stored as synced
}

// LogEndFunc returns where the log of a local replica ends, or false if nothing is known about that
// log yet.
type LogEndFunc func(topic uuid.UUID, partition int32) (controller.LogEnd, bool)

// isSingleBroker reports whether the broker has no cluster port. Such a broker is its own
// controller and cannot be replaced.
func (m *Member) isSingleBroker() bool { return m.o.Peers == nil }

// Image returns the newest metadata image that this node has applied.
func (m *Member) Image() *metadata.Image { return m.o.Quorum.Image() }

// ControllerView returns the current input for the decisions of package controller.
func (m *Member) ControllerView() controller.View { return m.log.view() }

// Leader returns the broker that leads the metadata log, and false if none is known.
func (m *Member) Leader() (metadata.BrokerID, bool) { return m.o.Quorum.Leader() }

// ForeignClusterError means that this node's directories belong to another cluster than its metadata log.
type ForeignClusterError struct{ Directories, Log uuid.UUID }

func (e *ForeignClusterError) Error() string {
	return fmt.Sprintf("the log directories belong to cluster %s, but the metadata log belongs to cluster %s",
		e.Directories, e.Log)
}

// registerTimeout is how long Register waits for another process with this broker's id to be fenced.
const registerTimeout = 10 * time.Second

// Register records this broker's listeners, rack and incarnation in the metadata log. The
// incarnation is random unless b or Options.Startup has one. The first broker also sets the cluster
// id. Register waits for a quorum leader, and for up to registerTimeout while another process has
// this broker's id (*metadata.BrokerInUseError).
func (m *Member) Register(ctx context.Context, b metadata.Broker) error {
	cmd, err := m.registration(b)
	if err != nil {
		return err
	}
	var complete bool
	for begin := m.o.Mono(); ; {
		cmd, complete = durability.LimitRegistrationToSyncedTopics(m.Image(), cmd, m.o.Startup.Synced)
		err := m.register(ctx, cmd)
		if err == nil {
			break
		}
		if !errors.As(err, new(*metadata.BrokerInUseError)) || m.o.Mono().Sub(begin) > registerTimeout {
			return err
		}
		// This process leads the metadata log under this id, so the old registration is stale.
		if old, ok := m.Image().Broker(cmd.Broker.ID); ok && m.o.Quorum.IsLeader() {
			if fence, ok := m.ControllerView().FenceBroker(old.ID); ok {
				m.log.propose(ctx, []metadata.Command{fence})
				continue
			}
		}
		if !timeutil.Sleep(ctx.Done(), tickInterval) {
			return err
		}
	}
	m.recordRegistration(cmd, complete)
	if me, ok := m.Image().Broker(cmd.Broker.ID); ok && me.Incarnation == cmd.Broker.Incarnation {
		m.ids.addBlock(me.ProducerIDs)
	}
	if m.o.ConfirmStartup != nil {
		return m.o.ConfirmStartup()
	}
	return nil
}

// recordRegistration enables the heartbeats and runMembership. complete indicates that the logs
// have lost no committed record since the previous startup.
func (m *Member) recordRegistration(cmd metadata.RegisterBroker, complete bool) {
	m.mu.Lock()
	m.mu.incarnation, m.mu.registered = cmd.Broker.Incarnation, &cmd
	m.mu.intactSince = m.Image().Index()
	if complete {
		m.mu.intactSince = min(m.mu.intactSince, m.o.Startup.IntactSince)
	}
	m.mu.Unlock()
	timeutil.Wake(m.joined)
}

func (m *Member) registration(b metadata.Broker) (metadata.RegisterBroker, error) {
	b.ID, b.RaftServer = m.o.BrokerID, m.o.Quorum.ServerID()
	if b.Incarnation.IsZero() {
		b.Incarnation = m.o.Startup.Incarnation
	}
	if b.Incarnation.IsZero() {
		var err error
		if b.Incarnation, err = uuid.New(m.o.Random); err != nil {
			return metadata.RegisterBroker{}, err
		}
	}
	completeness := m.o.Startup.Completeness
	if m.o.Completeness != nil {
		completeness = m.o.Completeness()
	}
	return metadata.RegisterBroker{
		Broker: b, Completeness: completeness,
		KnownIncarnations: m.ControllerView().IncarnationsToRegister(m.o.Startup.StartupIDs, m.o.MissingRecords != nil && m.o.MissingRecords()),
	}, nil
}

func (m *Member) register(ctx context.Context, cmd metadata.RegisterBroker) error {
	id := m.o.ClusterID
	if id.IsZero() {
		var err error
		if id, err = uuid.New(m.o.Random); err != nil {
			return err
		}
	}
	// Both commands go into one entry, which costs one sync. SetClusterID fails if the cluster
	// already has an id, and that error is ignored.
	cmds := []metadata.Command{
		metadata.SetClusterID{ID: id},
		cmd,
		metadata.AllocateProducerIDs{Broker: cmd.Broker.ID, Incarnation: cmd.Broker.Incarnation, Count: producerIDBlock},
	}
	if m.isSingleBroker() { // a single broker has no controller loop to store the level
		cmds = append(cmds, m.Image().RaiseToMinLevel()...)
	}
	errs := m.log.propose(ctx, cmds)
	if err := errors.Join(errs[1:]...); err != nil {
		return err
	}
	if have := m.Image().ClusterID(); !m.o.ClusterID.IsZero() && have != m.o.ClusterID {
		return &ForeignClusterError{Directories: m.o.ClusterID, Log: have}
	}
	return nil
}

// Incarnation identifies this run of the process. It is zero before Register.
func (m *Member) Incarnation() uuid.UUID {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.incarnation
}

// LogsIntactSince returns the index of the metadata log at which this broker last registered
// without evidence that its logs are complete, as happens after a power loss with
// karst.durability=cache. It is 0 if that has never happened.
func (m *Member) LogsIntactSince() (index uint64, registered bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.intactSince, m.mu.registered != nil
}
