package node

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"syscall"

	"github.com/karstlog/karst/cluster/forming"
	"github.com/karstlog/karst/config"
)

// clientListeners returns the configured listeners without the optional ones whose address is in use.
func (n *Node) clientListeners() []config.Listener {
	c := n.o.Config
	return slices.DeleteFunc(slices.Clone(c.Listeners), func(l config.Listener) bool {
		taken := slices.Contains(c.OptionalAddrs, l.Addr()) && AddrInUse(l.Addr())
		if taken {
			n.log.Warn("the address of a default listener is in use: starting without it", "listener", l.String())
		}
		return taken
	})
}

// listenCluster binds the cluster port. Kafka's settings name no port for it, so a broker that they configure takes the
// port of its last start, else the preferred one, else any. The data directory remembers the choice and gossip announces it.
func (n *Node) listenCluster() (net.Listener, error) {
	c := n.o.Config
	if !c.Cluster.FromVoters {
		return net.Listen("tcp", c.Cluster.ClusterAddr)
	}
	record, err := forming.Open(n.o.FS, c.Data)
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
	l, err := net.Listen("tcp", net.JoinHostPort(host, port))
	if c.Cluster.AnyClusterPort && errors.Is(err, syscall.EADDRINUSE) {
		l, err = net.Listen("tcp", net.JoinHostPort(host, "0"))
	}
	if err != nil {
		return nil, err
	}
	if bound := l.Addr().(*net.TCPAddr).Port; bound != record.ClusterPort {
		record.FromVoters, record.ClusterPort = true, bound
		if err := forming.Save(n.o.FS, c.Data, record); err != nil {
			return nil, errors.Join(err, l.Close())
		}
	}
	return l, nil
}

// AdvertisedCluster is the cluster port's address for other brokers: the given one, with the bound port for port 0. For a
// wildcard without a given address it is this host's first global address.
func (h *Host) AdvertisedCluster(t config.Cluster, bound *net.TCPAddr) (string, error) {
	port := strconv.Itoa(bound.Port)
	if name, given, err := net.SplitHostPort(t.ClusterAdvertise); err == nil && given == "0" {
		return net.JoinHostPort(name, port), nil
	}
	if t.ClusterAdvertise != "" {
		return t.ClusterAdvertise, nil
	}
	if !bound.IP.IsUnspecified() {
		return bound.String(), nil
	}
	addr, global := h.GlobalAddr()
	if !global && len(t.Join) > 0 {
		return "", fmt.Errorf("%s is every interface and none of them has an address that other brokers can reach: give --cluster-advertise", bound)
	}
	return net.JoinHostPort(addr, port), nil
}

// AdvertisedGossip keeps gossip on the network of the advertised cluster port. Left to itself, memberlist picks any private
// address and fails on a host that has none. The address of a proxy is not used: it may not forward gossip.
func (h *Host) AdvertisedGossip(t config.Cluster, clusterAddr string) string {
	if bind, _, _ := net.SplitHostPort(t.GossipAddr); t.GossipAdvertise != "" || !IsWildcard(bind) {
		return t.GossipAdvertise
	}
	name, _, _ := net.SplitHostPort(clusterAddr)
	addr, ok := h.OwnAddr(name)
	if !ok {
		addr, _ = h.GlobalAddr()
	}
	return net.JoinHostPort(addr, "0")
}
