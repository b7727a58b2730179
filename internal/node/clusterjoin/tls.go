package clusterjoin

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"net"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// openTLS returns a function that gives the cluster port's current TLS configuration, or nil if the
// port has no TLS.
func (m *Member) openTLS() (func() *tls.Config, error) {
	if err := configload.CheckClusterPort(m.o.Config); err != nil {
		return nil, err
	}
	c := m.o.Config.Cluster
	switch {
	case !configload.ClusterPortExposed(m.o.Config):
	case c.TLS != config.ClusterTLSRequire:
		m.o.Logger.Error("client authentication is enabled, but the cluster port gives anyone access to all records "+
			"and metadata; run kctl cluster certs and set karst.cluster.tls=require", "addr", c.ClusterAddr)
	case c.GossipKeyFile == "":
		m.o.Logger.Warn("gossip is not authenticated, so anyone who can reach its port can disrupt the cluster; set "+
			"karst.gossip.key.file", "addr", c.GossipAddr)
	}
	if c.TLSCert == "" || c.TLS == config.ClusterTLSOff {
		return nil, nil
	}
	source, err := m.o.Certs.Open(kctlmsg.ClusterListener, configload.ClusterCertConfig(m.o.Config))
	if err != nil {
		return nil, fmt.Errorf("karst.cluster.tls.cert, .key and .ca: %w", err)
	}
	// Brokers that have TLS never fall back to plain text with a peer that offers TLS. So a
	// certificate that peers reject would disconnect all brokers in the first step of securing a
	// running cluster.
	host, _, _ := net.SplitHostPort(m.addr)
	if leaf := source.Current().Certificate.Leaf; c.TLS == config.ClusterTLSAllow && leaf.VerifyHostname(host) != nil {
		m.o.Logger.Error("the cluster port remains unencrypted until the broker is restarted: " +
			configload.DescribeHostMismatch(leaf, host))
		return nil, nil
	}
	m.keys.source, m.keys.mu.material = source, source.Current()
	return func() *tls.Config { return mutualTLS(source.Current()) }, nil
}

func mutualTLS(m *certs.Material) *tls.Config {
	return &tls.Config{
		Certificates: []tls.Certificate{*m.Certificate}, RootCAs: m.Pool, ClientCAs: m.Pool, ClientAuth: tls.RequireAndVerifyClientCert,
		MinVersion: tls.VersionTLS13, SessionTicketsDisabled: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			return cmp.Or(certs.CheckKeyUsage(s.PeerCertificates[0], certs.RoleClusterPort), m.CheckRevocation(s))
		},
	}
}
