// Package cluster makes this node a member of its cluster. It registers the broker, sends heartbeats, runs the controller loop,
// serves admin requests and hands out producer ids. Package controller makes each decision on the current image, and this package
// proposes it to the metadata log. After a conflict with a concurrent change it decides again.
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

// Cluster is this node's membership. Its methods may be called from any goroutine; AutoCreate and ProducerID need Run.
type Cluster struct {
	o        Options
	auto     *autoCreator
	ids      *producerIDs
	metrics  *metrics
	lease    *Lease
	liveness *liveness
	diverged chan error // capacity 1: this broker's image differs from the majority's
	expelled expulsions
	// unwritable are the brokers whose last heartbeat said that they cannot write.
	unwritable brokerSet

	mu struct {
		sync.Mutex
		incarnation uuid.UUID                // as registered; zero before
		registered  *metadata.RegisterBroker // what was registered; nil before
		leaving     bool
	}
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
	c := &Cluster{
		o: o, auto: newAutoCreator(), ids: newProducerIDs(), metrics: newMetrics(lease), lease: lease,
		liveness: newLiveness(o.Mono()), diverged: make(chan error, 1),
	}
	if o.Peers != nil {
		o.Peers.OnGone(c.gone)
		o.Peers.CheckLevels(c.admit)
	}
	o.Quorum.SetSupport(c.Support)
	return c, c.metrics.register(o.Registry)
}

// Run creates topics and loads producer ids in the background until ctx ends. With Peers it also sends heartbeats, and acts as the
// controller while it leads the metadata log. After *ReplacedError or *DivergedError the process must stop.
func (c *Cluster) Run(ctx context.Context) error {
	defer c.metrics.unregister(c.o.Registry)
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var wg sync.WaitGroup
	wg.Go(func() { c.runAutoCreate(ctx) })
	wg.Go(func() { c.runProducerIDs(ctx) })
	if !c.alone() {
		wg.Go(func() { c.lease.run(ctx) })
		wg.Go(func() { c.runLease(ctx) })
		wg.Go(func() { c.runController(ctx) })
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

func (c *Cluster) awaitMetadataDivergence(ctx context.Context) error {
	select {
	case err := <-c.diverged:
		return err
	case <-ctx.Done():
		return nil
	}
}

// Image is the cluster as this node knows it.
func (c *Cluster) Image() *metadata.Image { return c.o.Quorum.Image() }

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
func (c *Cluster) Register(ctx context.Context, b metadata.Broker) error {
	cmd, err := c.registration(b)
	if err != nil {
		return err
	}
	for begin := c.o.Mono(); ; {
		err := c.register(ctx, cmd)
		if err == nil {
			break
		}
		if !errors.As(err, new(*metadata.BrokerInUseError)) || c.o.Mono().Sub(begin) > registerTimeout {
			return err
		}
		// This process leads the metadata log under this id, so the old registration is stale.
		if old, ok := c.Image().Broker(cmd.Broker.ID); ok && c.o.Quorum.IsLeader() {
			if fence, ok := c.View().Fence(old.ID); ok {
				c.propose(ctx, []metadata.Command{fence})
				continue
			}
		}
		if !tick.Sleep(ctx.Done(), tickInterval) {
			return err
		}
	}
	c.mu.Lock()
	c.mu.incarnation, c.mu.registered = cmd.Broker.Incarnation, &cmd
	c.mu.Unlock()
	if me, ok := c.Image().Broker(cmd.Broker.ID); ok && me.Incarnation == cmd.Broker.Incarnation {
		c.ids.put(me.ProducerIDs)
	}
	if c.o.Confirm != nil {
		return c.o.Confirm()
	}
	return nil
}

func (c *Cluster) registration(b metadata.Broker) (metadata.RegisterBroker, error) {
	b.ID, b.RaftServer = c.o.BrokerID, c.o.Quorum.ServerID()
	if b.Incarnation.IsZero() {
		b.Incarnation = c.o.Start.Incarnation
	}
	if b.Incarnation.IsZero() {
		var err error
		if b.Incarnation, err = uuid.New(c.o.Random); err != nil {
			return metadata.RegisterBroker{}, err
		}
	}
	proof := c.o.Start.Proof
	if c.o.Proof != nil {
		proof = c.o.Proof()
	}
	layers := config.Layers{Static: c.o.Static}
	durability, _ := layers.TopicValue("karst.durability")
	return metadata.RegisterBroker{
		Broker: b, Starts: c.o.Start.Known, Proof: proof, Fsync: durability.Value == "fsync",
	}, nil
}

func (c *Cluster) register(ctx context.Context, cmd metadata.RegisterBroker) error {
	id := c.o.ClusterID
	if id.IsZero() {
		var err error
		if id, err = uuid.New(c.o.Random); err != nil {
			return err
		}
	}
	// One entry costs one sync. SetClusterID may fail because the cluster already has an id; that error is ignored.
	cmds := []metadata.Command{
		metadata.SetClusterID{ID: id},
		cmd,
		metadata.AllocateProducerIDs{Broker: cmd.Broker.ID, Incarnation: cmd.Broker.Incarnation, Count: producerIDBlock},
	}
	if c.alone() { // it runs no controller loop
		cmds = append(cmds, c.levelChange()...)
	}
	errs := c.propose(ctx, cmds)
	if err := errors.Join(errs[1:]...); err != nil {
		return err
	}
	if have := c.Image().ClusterID(); !c.o.ClusterID.IsZero() && have != c.o.ClusterID {
		return &ForeignClusterError{Directories: c.o.ClusterID, Log: have}
	}
	return nil
}

// Incarnation identifies this start of the process. It is zero before Register.
func (c *Cluster) Incarnation() uuid.UUID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.incarnation
}

// View returns the current input for the decisions of package controller.
func (c *Cluster) View() controller.View {
	return controller.View{
		Image: c.Image(), Self: c.o.BrokerID, Static: c.o.Static, Defaults: c.o.Config.Topics, Unwritable: c.unwritable.list(),
	}
}

// Leader is the broker that leads the metadata log, if one does.
func (c *Cluster) Leader() (metadata.BrokerID, bool) { return c.o.Quorum.Leader() }

// draw generates the random values for a new topic.
func (c *Cluster) draw() (controller.Draw, error) {
	id, err := uuid.New(c.o.Random)
	if err != nil {
		return controller.Draw{}, err
	}
	var b [8]byte
	_, err = io.ReadFull(c.o.Random, b[:])
	return controller.Draw{ID: id, Start: binary.BigEndian.Uint64(b[:])}, err
}
