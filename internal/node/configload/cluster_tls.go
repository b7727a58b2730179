package configload

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
)

// secureCluster decides how the cluster port is protected: how other brokers connect to it, and who
// else may connect.
func (l *loader) secureCluster(b *config.Broker) {
	l.guardClusterPort(b)
	if l.o.TargetHost == "" {
		l.chooseAddresses(b)
	}
}

// guardClusterPort decides what to do if clients must authenticate but the cluster port has no
// certificates.
func (l *loader) guardClusterPort(b *config.Broker) {
	c := &b.Cluster
	if CheckClusterPort(b) == nil {
		return
	}
	mapped := config.SplitList(strings.ToUpper(strings.ReplaceAll(l.value(protocolMapOption), " ", "")))
	switch {
	case l.given(protocolMapOption) && slices.Contains(mapped, l.controllerName()+":PLAINTEXT"):
		c.TLS = config.ClusterTLSOff
	case c.FromVoters && len(c.Join) == 0 && !l.given("karst.gossip.addr"):
		c.Enabled = false // a sole voter opens the port only as a convenience
	case c.Enabled:
		l.reject(CheckClusterPort(b), "karst.cluster.tls")
	}
}

// ClusterPortExposed reports whether clients must authenticate and other machines can reach the
// cluster port.
func ClusterPortExposed(b *config.Broker) bool {
	host, _, _ := net.SplitHostPort(b.Cluster.ClusterAddr)
	return b.AuthenticatesClients() && !IsLoopback(host)
}

// CheckClusterPort returns an error if the cluster port would bypass authentication and no setting
// explicitly allows that.
func CheckClusterPort(b *config.Broker) error {
	if b.Cluster.TLS != "" || !ClusterPortExposed(b) {
		return nil
	}
	return fmt.Errorf("client authentication is enabled, but the cluster port %s would give anyone access to all "+
		"records and metadata; run kctl cluster certs and set karst.cluster.tls.cert, .key and .ca, or set "+
		"karst.cluster.tls=off",
		b.Cluster.ClusterAddr)
}
