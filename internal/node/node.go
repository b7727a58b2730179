// Package node assembles a broker from its components and manages their lifecycle.
//
// Node.Run starts the components in dependency order. It locks the data directory, finds or forms
// the cluster, catches up with the metadata log, opens the log directories, sets up authorization
// and authentication, binds the listeners, recovers the partitions and registers the broker. Only
// then does it serve clients. At shutdown it transfers its leaderships, and stops the components in
// reverse order.
//
// Most files wire up one subsystem. The package itself implements the startup check for a metadata
// rollback, the authentication of HTTP requests, and the offline operations RecoverQuorum,
// ResetCluster and CancelBootstrap.
package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/retained"
	"github.com/karstlog/karst/internal/archive/backup/restore"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/clusterview/telemetry"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/console/userconn"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/node/authn"
	"github.com/karstlog/karst/internal/node/clusterjoin"
	"github.com/karstlog/karst/internal/node/events"
	"github.com/karstlog/karst/internal/node/expiryservice"
	"github.com/karstlog/karst/internal/node/findings"
	"github.com/karstlog/karst/internal/node/kctlapi"
	"github.com/karstlog/karst/internal/node/notify"
	"github.com/karstlog/karst/internal/node/peerapi"
	"github.com/karstlog/karst/internal/node/rollbackcheck"
	"github.com/karstlog/karst/internal/schema/registry"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/internal/util/vnet"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/errorstats"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/iosched"
	txncoordinator "github.com/karstlog/karst/txn/coordinator"
)

// Options configures a Node.
type Options struct {
	Config *config.Broker
	Static map[string]string // the settings behind Config, for DescribeConfigs
	Logger *slog.Logger      // nil discards
	Level  *slog.LevelVar    // Logger's level, which clients may change; nil: fixed
	// InMemory keeps all data in memory, for tests. Nothing remains when the node stops.
	InMemory bool
	// FS replaces the file system. If it is nil, the node uses the real file system, or an
	// in-memory one if Memory is set.
	FS      vfs.FS
	Net     vnet.Net         // nil: the real network
	Wall    func() time.Time // nil: time.Now; record timestamps and retention follow it
	Version string           // of this build, for metrics
	// Fatal is called when the node must not continue and may be stuck in I/O. If it is nil, Run
	// returns the error.
	Fatal func(error)
	// PeriodicHealthChecks runs the cluster's health checks on a timer, even if no setting requires
	// that.
	PeriodicHealthChecks bool
	// PoisonBuffers overwrites released request buffers, so that tests detect a use after release.
	PoisonBuffers bool
	// WrapAPI wraps the handler of each client API, so that tests can inject failures. It may be
	// nil.
	WrapAPI func(protocol.API) protocol.API
}

// Node is one broker. Run runs it; the accessors are valid once Ready is closed.
type Node struct {
	o          Options
	log        *slog.Logger
	registry   *prometheus.Registry
	failures   *taskhealth.Tracker
	errorStats *errorstats.Counters
	ready      *oneTimeSignal
	started    time.Time

	id        metadata.BrokerID
	clusterID uuid.UUID
	// incarnation identifies this run of the process.
	incarnation     uuid.UUID
	member          *clusterjoin.Member // nil for a standalone broker
	peers           peerapi.Client
	rollback        *rollbackcheck.Detector
	quorum          *quorum.Quorum
	expiry          *expiryservice.Service
	dirs            *storage.Dirs
	devices         iosched.Devices
	removedReplicas *replica.RemovedReplicas
	deletions       *retained.MetadataObserver
	retained        *retained.Service
	set             *replica.Set
	cluster         *cluster.Cluster
	groups          *coordinator.Coordinator
	share           *broker.ShareGroupServices
	txns            *txncoordinator.Coordinator
	mirrors         mirrors
	archive         archiveParts
	restores        *restore.Service
	schemas         *registry.Service
	budget          *memory.Budget
	quotas          *broker.Quotas
	handlers        *broker.Broker
	model           *clusterview.Service
	events          *events.Log        // this broker's part of the event history
	history         *events.Reader     // merges the parts of all brokers
	authorizer      *broker.Authorizer // nil: no authorizer and no audit log
	audit           *audit.Logger      // nil: no audit log
	certs           *certs.Watcher
	authn           *authn.Listeners
	preauth         *preauth.Limiter
	server          *protocol.Server
	http            net.Listener
	https           *authn.HTTPSPort // nil: no HTTP port has TLS
	relay           *userconn.Relay
	findings        *findings.Checker
	notify          *notify.Service
	api             httpAPI
	applying        sync.Mutex             // held by applySettings
	phase           atomic.Pointer[string] // why the node is not ready; nil when ready
}

// New returns a node. It opens and starts nothing.
func New(o Options) *Node {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.FS == nil {
		o.FS = vfs.OS()
		if o.InMemory {
			o.FS = vfs.NewMem(1)
		}
	}
	if o.Wall == nil {
		o.Wall = time.Now
	}
	n := &Node{o: o, log: o.Logger, registry: prometheus.NewRegistry(), ready: newOneTimeSignal()}
	n.failures = taskhealth.NewTracker()
	n.errorStats = errorstats.NewCounters(o.Wall, n.log, n.registry)
	n.errorStats.HasUser = func(principal string) bool { return n.authn.HasPassword(principal) }
	n.enterPhase("starting")
	return n
}

// Ready is closed when clients are served.
func (n *Node) Ready() <-chan struct{} { return n.ready.c }

// Addr is the address of a listener, with the port that was chosen; nil for an unknown name.
func (n *Node) Addr(listener string) net.Addr { return n.server.Addr(listener) }

// HTTPAddr is the address of the console; nil when it is not open.
func (n *Node) HTTPAddr() net.Addr {
	if n.http == nil {
		return nil
	}
	return n.http.Addr()
}

// ClusterAddr returns the advertised address of the cluster port, or "" for a standalone broker.
func (n *Node) ClusterAddr() string {
	if n.member == nil {
		return ""
	}
	return n.member.Addr()
}

// GossipAddr returns the address for other brokers' --join, or "" for a standalone broker.
func (n *Node) GossipAddr() string {
	if n.member == nil {
		return ""
	}
	return n.member.Gossip().Addr()
}

// ID returns this broker's node id.
func (n *Node) ID() int32 { return int32(n.id) }

// ClusterID returns the cluster id as text.
func (n *Node) ClusterID() string { return n.clusterID.String() }

// PartitionCount returns the number of partitions in the cluster.
func (n *Node) PartitionCount() int { return n.set.Image().PartitionCount() }

// Uptime returns the time since Run was called. When Ready has just been closed, that is the
// startup time.
func (n *Node) Uptime() time.Duration { return time.Since(n.started) }

// Gatherer returns the node's metrics.
func (n *Node) Gatherer() prometheus.Gatherer { return n.registry }

func (n *Node) enterPhase(phase string) { n.phase.Store(&phase) }

// Run starts the components in order, serves until ctx ends, and stops them in reverse order. It
// returns nil after a clean shutdown, and otherwise the error that stopped the node.
func (n *Node) Run(ctx context.Context) (err error) {
	if runtime.GOOS == "windows" {
		return errors.New("the broker does not run on Windows; run it in WSL or in a container (all other kctl " +
			"commands work on Windows)")
	}
	n.started = time.Now()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	parts := &components{fail: fail}
	defer func() {
		n.enterPhase("stopping")
		if n.share != nil {
			n.share.Delivery.KeepLocksOnDisconnect()
		}
		err = parts.stop(err)
	}()
	n.registerMetrics()
	if n.incarnation, err = uuid.New(rand.Reader); err != nil {
		return err
	}
	parts.start("start-up progress", n.reportProgress, nil)
	n.preauth = preauth.New(preauth.Options{
		Slots: maxUnauthenticated(openFileLimit()), Logger: n.log, Registry: n.registry, OnEvict: n.countEviction,
	})
	n.certs = certs.NewWatcher(n.log, n.registry)
	n.certs.Failures, n.certs.FS, n.certs.Dir = n.failures, n.o.FS, n.o.Config.Data
	parts.start("certificates", n.certs.Run, nil)
	if err := n.openHTTPS(); err != nil {
		return err
	}
	storage.DeleteBallastIfFull(n.o.FS, n.o.Config.LogDirs, n.log)
	// The console starts before the partitions, so that /readyz can explain a long recovery. It starts after the data lock,
	// so that a second process reports the locked directory and not a port in use.
	for _, step := range []func(context.Context, *components) error{
		n.openCluster, n.openMetadata, n.openExpiryService, n.openLogs, n.openHistory, n.openAuthorizer, n.openAuthn,
		n.openConsole, n.listen, n.recoverAndRegister, n.openAccounts, n.createInitialTopics, n.serve,
	} {
		if err := step(ctx, parts); err != nil {
			if cause := context.Cause(ctx); cause != nil && errors.Is(err, context.Canceled) {
				err = ignoreCanceled(cause)
			}
			if err == nil && n.dirs == nil { // a clean shutdown leaves no journal, even without a quorum
				err = storage.ReplayJournals(storage.DirsOptions{
					FS: n.o.FS, Paths: n.o.Config.LogDirs, DataDir: n.o.Config.Data, Logger: n.log,
				})
			}
			return withDiskFullAdvice(err)
		}
	}
	n.phase.Store(nil)
	n.ready.open()
	<-ctx.Done()
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}
	n.transferLeaderships()
	return nil
}

func ignoreCanceled(err error) error {
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// openMetadata starts the metadata log and waits until the image includes the last committed entry.
func (n *Node) openMetadata(ctx context.Context, parts *components) error {
	if n.member != nil {
		return n.openClusterMetadata(ctx, parts)
	}
	if err := n.openQuorum(); err != nil {
		return err
	}
	parts.start("metadata log", n.quorum.Run, n.quorum.Close)
	if err := n.quorum.Barrier(ctx); err != nil {
		return fmt.Errorf("metadata log: %w", err)
	}
	return n.formCluster(ctx)
}

func (n *Node) openQuorum() error {
	n.enterPhase("reading the metadata log")
	o := quorum.Options{LocalID: n.id, Logger: n.log, Registry: n.registry, Fatal: n.o.Fatal, StallLimit: n.o.Config.Storage.MetadataStall}
	n.removedReplicas, n.deletions = replica.NewRemovedReplicas(n.id), retained.NewMetadataObserver(n.id)
	o.OnTopics, o.OnChange = n.removedReplicas.RecordTopicChanges, n.deletions.Observe
	if !n.o.InMemory {
		o.Dir = n.raftDir()
		// The disk's I/O queue is looked up at the first write, because the directory may not exist
		// before.
		queue := sync.OnceValue(func() *iosched.Queue { return n.devices.QueueFor(n.o.FS, n.raftDir()) })
		o.Writing = func() func() { return queue().BeginClientIO() }
	}
	n.watchDeletedTopics(&o)
	n.beginRollbackCheck(&o)
	if n.member != nil {
		n.member.ConfigureQuorum(&o)
	}
	q, err := quorum.Open(o)
	if err != nil {
		return fmt.Errorf("cannot open the metadata log: %w", err)
	}
	n.quorum = q
	return nil
}

// listen builds the request handlers and binds the listeners, so that their addresses are known. No
// client is served yet.
func (n *Node) listen(_ context.Context, parts *components) error {
	c := n.o.Config
	var err error
	parts.start("load retries", n.failures.Run, nil)
	n.groups, n.share = n.newGroups(coordinator.Options{
		BrokerID: n.id, Set: n.set, Config: c.Groups, Wall: n.expiry.Timestamp, Cutoff: n.expiry.ExpiryCutoff,
		RecordEvent: n.events.Append, Logger: n.log, Registry: n.registry,
		Subscribe: func() replica.Subscription { return n.quorum.Subscribe() }, MeasureRemote: n.peers.MeasureLag, Static: n.o.Static,
		Failures: n.failures, SaveDeleted: n.retained.SaveOffsets,
	})
	n.retained.Groups = n.groups
	n.txns = n.newTxns()
	n.quotas = broker.NewQuotas(c.Quotas, n.cluster.Security().State, n.registry)
	n.mirrors = n.newMirrors(n.budget)
	n.schemas = n.newSchemaRegistry()
	pushes := telemetry.NewReceiver(c.Metrics.TelemetryMaxBytes)
	changes := &broker.EventRecorder{Record: n.events.Append}
	n.handlers = broker.New(broker.Options{
		CheckSettings: n.checkAuthChange, ApplySettings: n.applySettings, Events: changes,
		Share: n.share, Txns: n.txns, Transactions: c.Transactions, Authorizer: n.authorizer, Quotas: n.quotas, Tokens: c.DelegationTokens,
		ID: n.id, Groups: n.groups, GroupConfig: c.Groups, Set: n.set, IDs: n.cluster, Admin: n.cluster, Dirs: n.dirs,
		Wall: n.expiry.Timestamp, Logger: n.log, Level: n.o.Level, Registry: n.registry,
		FetchMaxBytes: int(c.Fetch.MaxBytes), SessionSlots: c.Fetch.SessionSlots, Topics: c.Topics, Telemetry: pushes,
		SessionBytes: n.budget.FetchSessionBytes, AfterBackup: n.archive.afterBackup, Schemas: n.schemas,
	})
	stored := n.buildArchive()
	n.restores = n.newRestores()
	kctl := kctlapi.New(kctlapi.Options{
		ID: n.id, Name: c.Cluster.Name, Version: n.o.Version, Started: n.started, Wall: n.o.Wall, Certs: n.certs,
		Quorum: n.quorum, Cluster: n.cluster, Member: n.member, Set: n.set, Dirs: n.dirs, Groups: n.groups,
		UnknownPolicyTopics: func() []kctlmsg.UnknownCleanupPolicy {
			return n.importOptions().TopicsWithUnknownRetention(n.cluster.ControllerView())
		},
		Security:  n.securityFacts,
		EachConn:  func(visit func(protocol.ConnUsage)) { n.server.EachConn(visit) },
		BoundAddr: func(listener string) net.Addr { return n.server.Addr(listener) },
		Config:    c, Authorizer: n.authorizer, Mirrors: n.mirrors.Service, Archive: stored, Restores: n.restores,
		Failures: n.failures, ErrorStats: n.errorStats, DescribeExpiry: n.expiry.Describe, RecentCrashes: n.recentCrashes,
		Retained: n.retained,
	})
	n.registry.MustRegister(n.archiveMetrics(kctl))
	n.model = n.newClusterView(kctl, pushes)
	guarded := append(n.wireBalancer(kctl), kctl.GroupLagsAPI(n.model.MeasureConsumerLags))
	n.openNotify(parts)
	guarded = append(guarded, n.notify.TestNotificationAPI(), n.serveHistory(kctl, parts))
	kctlAPIs := append(n.authorizer.WithKctlAuthorization(append(kctl.APIs(), guarded...)), n.schemas.ClientAPI())
	rejections := broker.ErrorRecorder{ErrorStats: n.errorStats, Image: n.set.Image}
	o := protocol.ServerOptions{
		APIs: append(n.handlers.APIs(), kctlAPIs...), NodeID: int32(n.id), ClusterID: n.ClusterID, Quotas: n.quotas,
		MaxFrameBytes: int(c.Network.MaxRequestBytes), Memory: n.budget, Preauth: n.preauth, IdleTimeout: c.Network.IdleTimeout,
		ErrorStats: n.errorStats, OnErrors: rejections.Record, TopicName: rejections.TopicName,
		Features: n.handlers.Features, Logger: n.log, Registry: n.registry, Poison: n.o.PoisonBuffers, Net: n.o.Net,
		OnConnections: func(open int) { n.dirs.LimitOpenFiles(logFileLimit(open, openFileLimit())) },
	}
	if n.o.WrapAPI != nil {
		for i, api := range o.APIs {
			o.APIs[i] = n.o.WrapAPI(api)
		}
	}
	changes.ObserveAPIs(o.APIs)
	for _, l := range n.clientListeners() {
		o.Listeners = append(o.Listeners, protocol.ListenerOptions{
			Name: l.Name, Addr: l.Addr(), ExtraHosts: c.ExtraHosts[l.Addr()], Security: n.authn.Security(l.Name),
		})
	}
	if n.server, err = protocol.NewServer(o); err != nil {
		return err
	}
	if !n.httpRequiresAuth() { // otherwise authorizeHTTP adds them
		n.registry.MustRegister(n.server.UserMetrics())
	}
	n.server.SetConnectionLimits(connectionLimits(c.Network))
	for _, l := range o.Listeners {
		n.authn.WarnIfUnauthenticated(l.Name, n.server.Addr(l.Name))
	}
	parts.start("cluster", n.cluster.Run, nil)
	parts.start("kctl requests", kctl.Run, nil)
	parts.start("group and topic reports", kctl.ReportWorkers.Run, nil)
	parts.start("mirror changes", kctl.MirrorWorkers.Run, nil)
	if kctl.StoreWorkers != nil {
		parts.start("object store requests", kctl.StoreWorkers.Run, nil)
	}
	if n.member != nil {
		return n.serveBrokers(parts)
	}
	return nil
}

func (n *Node) serve(_ context.Context, parts *components) error {
	n.mirrors.start(parts)
	n.archive.start(parts)
	parts.start("restores", n.restores.Run, nil)
	parts.start("read model", n.model.Run, nil)
	parts.start("memory limit", n.watchMemory, nil)
	parts.start("clients", n.server.Run, nil)
	n.startRelay(parts)
	n.startFindings(parts)
	return nil
}
