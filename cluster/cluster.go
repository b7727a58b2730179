// Package cluster connects this node to its cluster. It has three parts. Member keeps this broker
// registered and alive. The controller loop acts while this node leads the metadata log. Admin makes
// the changes that users ask for, on any broker.
//
// Package controller makes each decision on the current image, and this package proposes it to the
// metadata log. After a conflict with a concurrent change it decides again.
package cluster

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/internal/uuid"
)

// Options configures a Cluster.
type Options struct {
	Quorum   *quorum.Quorum
	BrokerID metadata.BrokerID
	// ClusterID is the cluster that this node's directories belong to. Zero: a new node; it takes the cluster's id, or
	// makes one.
	ClusterID uuid.UUID
	Config    *config.Broker
	Static    map[string]string // the settings that Config was made from
	Logger    *slog.Logger
	Registry  prometheus.Registerer // nil: metrics are not registered
	Random    io.Reader             // nil: crypto/rand

	// Peers connects this broker to the others; nil: it is alone, and its own controller.
	Peers Peers
	// Start is this start of the process, as the log directories name it. The zero Start claims nothing.
	Start Start
	// Proof is called by Register, after log recovery; nil: Start.Proof is used.
	Proof func() metadata.Proof
	// CannotWrite reports that a log directory is full or stalled. It must not block; nil: never.
	CannotWrite func() bool
	// Unservable reports that a replica's log is damaged or offline. It is asked before LogEnd; nil: never.
	Unservable func(topic uuid.UUID, partition int32) bool
	// Confirm records in the log directories that Start is registered. It may be nil.
	Confirm func() error
	// LogEnd is called for elections by the longest log; nil: no log is known.
	LogEnd LogEnd
	// Applied waits until this broker's partitions have taken their roles of the image at index.
	Applied func(ctx context.Context, index uint64) error
	// Mono is the monotonic clock that detects process pauses; nil: time.Now.
	Mono func() time.Time
}

// Cluster builds and runs the three parts. They depend on each other in one direction: Admin uses
// the controller loop, and both use Member. All methods may be called from any goroutine.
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
	lease := newLease(o.Mono)
	counts := newMetrics(lease)
	m := newMember(o, lease, counts)
	loop := newControllerLoop(o, m, counts)
	c := &Cluster{Member: m, Admin: newAdmin(o, loop, counts), loop: loop, metrics: counts, registry: o.Registry}
	return c, counts.register(o.Registry)
}

// Run creates topics and loads producer ids in the background until ctx ends. With Peers it also sends heartbeats, and acts as the
// controller while it leads the metadata log. After *ReplacedError or *DivergedError the process must stop.
func (c *Cluster) Run(ctx context.Context) error {
	defer c.metrics.unregister(c.registry)
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var wg sync.WaitGroup
	wg.Go(func() { c.runAutoCreate(ctx) })
	wg.Go(func() { c.runProducerIDs(ctx) })
	if !c.alone() {
		wg.Go(func() { c.lease.run(ctx) })
		wg.Go(func() { c.runLease(ctx) })
		wg.Go(func() { c.loop.run(ctx) })
		for _, run := range []func(context.Context) error{c.runHeartbeats, c.runMembership, c.awaitMetadataDivergence} {
			wg.Go(func() {
				if err := run(ctx); err != nil {
					fail(err)
				}
			})
		}
	}
	wg.Wait()
	if err := context.Cause(ctx); errors.As(err, new(*ReplacedError)) || errors.As(err, new(*DivergedError)) {
		return err
	}
	return nil
}

// Member is this broker's place in the cluster. It registers the broker, sends and answers
// heartbeats, holds the write lease, hands out producer ids and proposes the ISRs of the partitions
// that this broker leads. ProducerID needs Cluster.Run.
type Member struct {
	o        Options
	log      *metadataLog
	ids      *producerIDs
	lease    *Lease
	liveness *liveness
	diverged chan error // capacity 1: this broker's image differs from the majority's
	metrics  *metrics

	mu struct {
		sync.Mutex
		incarnation uuid.UUID                // as registered; zero before
		registered  *metadata.RegisterBroker // what was registered; nil before
		leaving     bool
	}
}

func newMember(o Options, lease *Lease, counts *metrics) *Member {
	m := &Member{
		o: o, log: newMetadataLog(o), ids: newProducerIDs(), lease: lease, liveness: newLiveness(o.Mono()),
		diverged: make(chan error, 1), metrics: counts,
	}
	if o.Peers != nil {
		o.Peers.OnGone(m.gone)
		o.Peers.CheckLevels(m.admit)
	}
	o.Quorum.SetSupport(m.Support)
	return m
}

func (m *Member) awaitMetadataDivergence(ctx context.Context) error {
	select {
	case err := <-m.diverged:
		return err
	case <-ctx.Done():
		return nil
	}
}

// Image is the cluster as this node knows it.
func (m *Member) Image() *metadata.Image { return m.o.Quorum.Image() }

// ForeignClusterError means that this node's directories belong to another cluster than its metadata log.
type ForeignClusterError struct{ Directories, Log uuid.UUID }

func (e *ForeignClusterError) Error() string {
	return fmt.Sprintf("the data directories belong to cluster %s, the metadata log to cluster %s", e.Directories, e.Log)
}

// registerTimeout is how long Register waits for another process with this broker's id to be fenced.
const registerTimeout = 10 * time.Second

// Register records this broker's listeners, rack and incarnation in the metadata log. The incarnation is random unless b or
// Options.Start has one. The first broker also sets the cluster id. Register waits for a quorum leader, and up to registerTimeout
// while another process has this broker's id (*metadata.BrokerInUseError).
func (m *Member) Register(ctx context.Context, b metadata.Broker) error {
	cmd, err := m.registration(b)
	if err != nil {
		return err
	}
	for begin := m.o.Mono(); ; {
		err := m.register(ctx, cmd)
		if err == nil {
			break
		}
		if !errors.As(err, new(*metadata.BrokerInUseError)) || m.o.Mono().Sub(begin) > registerTimeout {
			return err
		}
		// This process leads the metadata log under this id, so the old registration is stale.
		if old, ok := m.Image().Broker(cmd.Broker.ID); ok && m.o.Quorum.IsLeader() {
			if fence, ok := m.View().Fence(old.ID); ok {
				m.log.propose(ctx, []metadata.Command{fence})
				continue
			}
		}
		if !tick.Sleep(ctx.Done(), tickInterval) {
			return err
		}
	}
	m.mu.Lock()
	m.mu.incarnation, m.mu.registered = cmd.Broker.Incarnation, &cmd
	m.mu.Unlock()
	if me, ok := m.Image().Broker(cmd.Broker.ID); ok && me.Incarnation == cmd.Broker.Incarnation {
		m.ids.put(me.ProducerIDs)
	}
	if m.o.Confirm != nil {
		return m.o.Confirm()
	}
	return nil
}

func (m *Member) registration(b metadata.Broker) (metadata.RegisterBroker, error) {
	b.ID, b.RaftServer = m.o.BrokerID, m.o.Quorum.ServerID()
	if b.Incarnation.IsZero() {
		b.Incarnation = m.o.Start.Incarnation
	}
	if b.Incarnation.IsZero() {
		var err error
		if b.Incarnation, err = uuid.New(m.o.Random); err != nil {
			return metadata.RegisterBroker{}, err
		}
	}
	proof := m.o.Start.Proof
	if m.o.Proof != nil {
		proof = m.o.Proof()
	}
	layers := config.Layers{Static: m.o.Static}
	durability, _ := layers.TopicValue("karst.durability")
	return metadata.RegisterBroker{
		Broker: b, Starts: m.o.Start.Known, Proof: proof, Fsync: durability.Value == "fsync",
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
	// One entry costs one sync. SetClusterID may fail because the cluster already has an id; that error is ignored.
	cmds := []metadata.Command{
		metadata.SetClusterID{ID: id},
		cmd,
		metadata.AllocateProducerIDs{Broker: cmd.Broker.ID, Incarnation: cmd.Broker.Incarnation, Count: producerIDBlock},
	}
	if m.alone() { // it runs no controller loop
		cmds = append(cmds, m.levelChange()...)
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

// Incarnation identifies this start of the process. It is zero before Register.
func (m *Member) Incarnation() uuid.UUID {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.incarnation
}

// View returns the current input for the decisions of package controller.
func (m *Member) View() controller.View { return m.log.view() }

// Leader is the broker that leads the metadata log, if one does.
func (m *Member) Leader() (metadata.BrokerID, bool) { return m.o.Quorum.Leader() }

// Admin makes the changes that users ask for: topics, settings, reassignments, elections, brokers and
// security. It works on any broker, because each command carries its own precondition. AutoCreate and
// CreateLater need Cluster.Run.
type Admin struct {
	log     *metadataLog
	member  *Member
	loop    *controllerLoop
	peers   Peers // nil: this broker is alone
	auto    *autoCreator
	random  io.Reader
	logger  *slog.Logger
	metrics *metrics
}

func newAdmin(o Options, loop *controllerLoop, counts *metrics) *Admin {
	return &Admin{
		log: loop.log, member: loop.member, loop: loop, peers: o.Peers, auto: newAutoCreator(), random: o.Random,
		logger: o.Logger, metrics: counts,
	}
}

// draw generates the random values for a new topic.
func (a *Admin) draw() (controller.Draw, error) {
	id, err := uuid.New(a.random)
	if err != nil {
		return controller.Draw{}, err
	}
	var b [8]byte
	_, err = io.ReadFull(a.random, b[:])
	return controller.Draw{ID: id, Start: binary.BigEndian.Uint64(b[:])}, err
}
