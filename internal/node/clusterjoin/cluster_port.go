package clusterjoin

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"syscall"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/transport"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/util/vnet"
	"github.com/karstlog/karst/protocol"
)

// listenCluster binds the cluster port. Kafka's settings have no option for this port. A broker
// that is configured with them therefore takes the port of its last run, else the preferred port,
// else any free port. The data directory stores the choice, and gossip announces it.
func (m *Member) listenCluster() (net.Listener, error) {
	c := m.o.Config
	extraHosts := c.ExtraHosts[c.Cluster.ClusterAddr]
	if !c.Cluster.FromVoters {
		return vnet.ListenOnHosts(m.o.Net, c.Cluster.ClusterAddr, extraHosts)
	}
	record, err := bootstrap.OpenMembership(m.o.FS, c.Data)
	if err != nil {
		return nil, err
	}
	host, port, err := net.SplitHostPort(c.Cluster.ClusterAddr)
	if err != nil {
		return nil, err
	}
	forClients := slices.ContainsFunc(c.Listeners, func(l config.Listener) bool { return int(l.Port) == record.ClusterPort })
	if c.Cluster.AnyClusterPort && record.ClusterPort != 0 && !forClients {
		port = strconv.Itoa(record.ClusterPort)
	}
	l, err := vnet.ListenOnHosts(m.o.Net, net.JoinHostPort(host, port), extraHosts)
	if c.Cluster.AnyClusterPort && errors.Is(err, syscall.EADDRINUSE) {
		l, err = vnet.ListenOnHosts(m.o.Net, net.JoinHostPort(host, "0"), extraHosts)
	}
	if err != nil {
		return nil, err
	}
	if bound := l.Addr().(*net.TCPAddr).Port; bound != record.ClusterPort {
		record.FromVoters, record.ClusterPort = true, bound
		if err := bootstrap.SaveMembership(m.o.FS, c.Data, record); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	return l, nil
}

// openTransport binds the cluster port.
func (m *Member) openTransport() error {
	t := m.o.Config.Cluster
	var err error
	if m.listener, err = m.listenCluster(); err != nil {
		return fmt.Errorf("cluster port: %w", err)
	}
	err = func() (err error) {
		if m.addr, err = configload.LocalHost().AdvertisedClusterAddr(t, m.listener.Addr().(*net.TCPAddr)); err != nil {
			return err
		}
		secure, err := m.openTLS()
		if err != nil {
			return err
		}
		m.transport = transport.New(transport.Options{
			Net:      m.o.Net,
			Listener: m.listener, TLS: secure, AllowPlain: t.TLS == config.ClusterTLSAllow, Logger: m.o.Logger, Registry: m.o.Registry,
			Identity: func() transport.BrokerIdentity { return m.hello() },
			Check:    func(peer transport.BrokerIdentity, _ byte) error { return m.checkPeer(peer) },
			Addr:     func(id metadata.BrokerID) (string, bool) { return m.addrOf(id) }, Locate: m.gossipIPOf, Preauth: m.o.Preauth,
		})
		m.joinServer, err = protocol.NewServer(protocol.ServerOptions{
			APIs:      []protocol.API{wire.FormClusterRPC.Handler(m.serveBootstrap), wire.JoinClusterRPC.Handler(m.serveJoin)},
			Listeners: []protocol.ListenerOptions{{Name: "JOIN", Listener: m.transport.Listener(transport.JoinStream), Unlimited: true}},
			Internal:  true, MaxFrameBytes: 1 << 20, MemoryBudget: 8 << 20, ClusterID: func() string { return "" }, Logger: m.o.Logger,
		})
		return err
	}()
	if err != nil {
		return errors.Join(err, m.listener.Close())
	}
	return nil
}

// hello returns this process's current identity.
func (m *Member) hello() transport.BrokerIdentity {
	h := *m.self.Load()
	if q := m.quorum.Load(); q != nil {
		h.Generation = q.RecoveryGeneration()
	}
	return h
}

// checkPeer rejects peers that the transport's own checks would accept: another process with this
// broker's id, and members of an older generation of the cluster.
func (m *Member) checkPeer(peer transport.BrokerIdentity) error {
	self := m.hello()
	if peer.Broker == self.Broker && !peer.Incarnation.IsZero() && !self.Incarnation.IsZero() && peer.Incarnation != self.Incarnation {
		return fmt.Errorf("broker %d at %s is alive; start this process with a different --id, or omit --id and use "+
			"a separate data directory", self.Broker, m.addr)
	}
	if q := m.quorum.Load(); q != nil {
		return q.CheckRecoveryGeneration(peer.Generation)
	}
	return nil
}

// addrOf returns a broker's cluster address, normally the registered one. If gossip reports another incarnation, its address is
// used instead, since the broker may have no other way to register again. The handshake verifies the identity.
func (m *Member) addrOf(id metadata.BrokerID) (string, bool) {
	heard, alive := m.gossip.FindBroker(int32(id))
	alive = alive && heard.ClusterAddr != ""
	if q := m.quorum.Load(); q != nil {
		b, registered := q.Image().Broker(id)
		restarted := alive && !heard.Incarnation.IsZero() && (!registered || heard.Incarnation != b.Incarnation)
		if addrs := q.BrokerAddresses()[id]; len(addrs) > 0 && !restarted {
			return addrs[0], true
		}
	}
	if alive {
		return heard.ClusterAddr, true
	}
	addr, ok := m.admitted.get(id)
	if !ok {
		addr, ok = m.found.Addrs[id]
	}
	return addr, ok
}
