// Package clusterjoin connects a broker to the other brokers: it opens the cluster port and gossip,
// finds or forms the cluster, and admits new brokers. A standalone broker has no Member.
//
// It also detects a duplicate of this broker and this broker's removal from the cluster, lets a
// broker with a stale metadata log rejoin as a new Raft server, and reloads rotated certificates
// and gossip keys.
package clusterjoin

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/cluster/gossip"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/transport"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/internal/util/vnet"
	"github.com/karstlog/karst/protocol"
)

// Options configures a Member.
type Options struct {
	Config      *config.Broker
	FS          vfs.FS
	Net         vnet.Net  // nil: the real network
	Incarnation uuid.UUID // identifies this run of the process
	Certs       *certs.Watcher
	Preauth     *preauth.Limiter
	Logger      *slog.Logger
	Failures    *taskhealth.Tracker
	Registry    prometheus.Registerer
	// Start runs a component until the node stops.
	Start func(name string, run func(context.Context) error)
	// OnWaiting reports what startup is waiting for.
	OnWaiting func(reason string)
}

// Member is a broker's connection to its cluster. Startup calls Open, JoinOrFormCluster,
// AnnounceIdentity, JoinQuorum, ConfirmIdentity and Serve in that order. A broker that was
// standalone until now knows its cluster, and skips JoinOrFormCluster and AnnounceIdentity.
type Member struct {
	o            Options
	listener     net.Listener // of the cluster port
	transport    *transport.Transport
	gossip       *gossip.Gossip
	bootstrapper *bootstrap.Bootstrapper
	joinServer   *protocol.Server // serves brokers that form a cluster or want to join one
	addr         string
	self         atomic.Pointer[transport.BrokerIdentity]
	quorum       atomic.Pointer[quorum.Quorum]   // nil before JoinQuorum
	cluster      atomic.Pointer[cluster.Cluster] // nil before Serve
	cause        atomic.Pointer[string]          // why no leader contacts this broker, if known
	seeds        []string                        // --join without this process
	found        bootstrap.DiscoveryResult
	keys         keys
	admitted     admittedAddresses
	admissions   chan queuedJoin

	replacing    atomic.Bool // this broker is asking for the removal of its own Raft server
	startedAlone atomic.Bool // started alone although karst.bootstrap.expect is above 1
}

// Open binds the cluster port and starts gossip.
func Open(ctx context.Context, o Options) (*Member, error) {
	m := &Member{o: o, admissions: make(chan queuedJoin, maxAdmissions)}
	m.self.Store(&transport.BrokerIdentity{Broker: metadata.NoBroker})
	if err := m.openTransport(); err != nil {
		return nil, err
	}
	if err := m.loadRecordAndGossip(ctx); err != nil {
		return nil, errors.Join(err, m.listener.Close())
	}
	o.Start("cluster port", m.transport.Run)
	o.Start("cluster port (join requests)", m.joinServer.Run)
	if m.keys.source != nil || o.Config.Cluster.GossipKeyFile != "" {
		o.Start("inter-broker key reload", m.watchKeyFiles)
	}
	return m, nil
}

// Addr is the advertised address of the cluster port.
func (m *Member) Addr() string { return m.addr }

// Transport returns the transport for calls to other brokers.
func (m *Member) Transport() *transport.Transport { return m.transport }

// Gossip tracks which processes are alive.
func (m *Member) Gossip() *gossip.Gossip { return m.gossip }

// StoredMembership is what the data directory stores about the cluster.
func (m *Member) StoredMembership() bootstrap.Membership { return m.bootstrapper.Membership() }

// JoinOrFormCluster joins or forms a cluster, and returns the ids of the cluster and of this
// broker.
func (m *Member) JoinOrFormCluster(ctx context.Context) (_ uuid.UUID, _ metadata.BrokerID, err error) {
	m.found, err = m.bootstrapper.FindCluster(ctx)
	return m.found.ClusterID, m.found.Node, err
}

// AnnounceIdentity publishes the ids that JoinOrFormCluster returned, unless a running broker has a
// copy of this data directory.
func (m *Member) AnnounceIdentity(ctx context.Context) error {
	if err := m.rejectDuplicate(ctx); err != nil {
		return err
	}
	return m.publishIdentity(m.found.ClusterID, m.found.Node)
}

// ConfigureQuorum sets the options that connect the metadata log to the other brokers.
func (m *Member) ConfigureQuorum(o *quorum.Options) {
	o.Bootstrap, o.DirID = firstServers(m.found), m.found.Directory
	o.Network = &quorum.Network{
		Listener: m.transport.Listener(transport.RaftStream),
		Dial: func(ctx context.Context, to metadata.BrokerID) (net.Conn, error) {
			return m.transport.Dial(ctx, to, transport.RaftStream)
		},
		Forward: wire.ProposalForwarder(m.transport, transport.IsNotSent),
	}
}

// JoinQuorum waits, on a new broker, until the leader replicates the metadata log to it. On any
// other broker it returns immediately.
func (m *Member) JoinQuorum(ctx context.Context, q *quorum.Quorum) error {
	m.quorum.Store(q)
	m.transport.OnProcessExit(func(id metadata.BrokerID, _ uuid.UUID) { q.ReportDead(id) })
	m.o.Start("broker discovery", m.searchMissing)
	if !m.found.NeedsAdmission {
		return nil
	}
	m.o.OnWaiting("waiting to be admitted to the cluster")
	return m.bootstrapper.RequestAdmission(ctx, func() bool { return !q.Image().ClusterID().IsZero() })
}

// ConfirmIdentity stores and publishes the cluster id and the broker id that the metadata log has confirmed.
func (m *Member) ConfirmIdentity(clusterID uuid.UUID, id metadata.BrokerID) error {
	if err := m.bootstrapper.RecordJoined(clusterID, id); err != nil {
		return err
	}
	m.o.Start("cluster membership check", func(ctx context.Context) error { return m.watchRemoval(ctx, false) })
	return m.publishIdentity(clusterID, id)
}

// Serve forwards gossip events to c and begins to admit new brokers.
func (m *Member) Serve(c *cluster.Cluster) error {
	m.cluster.Store(c)
	for _, g := range m.gossip.Members() {
		m.observeGossip(g, gossip.MemberAlive)
	}
	m.o.Start("join requests", m.runJoinQueue)
	m.warnIfAlone()
	self := m.self.Load()
	return m.publishIdentity(self.ClusterID, self.Broker)
}

// publishIdentity sets this process's identity on the cluster port and in gossip.
func (m *Member) publishIdentity(clusterID uuid.UUID, id metadata.BrokerID) error {
	m.self.Store(&transport.BrokerIdentity{ClusterID: clusterID, Broker: id, Incarnation: m.o.Incarnation})
	meta := m.gossip.Meta()
	meta.ClusterID, meta.Broker, meta.Incarnation, meta.Expect = clusterID, int32(id), m.o.Incarnation, 0
	return m.gossip.SetMeta(meta)
}

// firstServers returns the initial Raft configuration of the metadata log, if this node is the one
// that writes it.
func firstServers(out bootstrap.DiscoveryResult) []quorum.Server {
	var servers []quorum.Server
	for _, c := range out.Bootstrap {
		s := quorum.Server{ID: quorum.ServerID(c.Node, c.Directory), Broker: c.Node, Suffrage: quorum.Voter}
		if !slices.Contains(out.Voters, c.Node) {
			s.Suffrage = quorum.Nonvoter
		}
		servers = append(servers, s)
	}
	return servers
}
