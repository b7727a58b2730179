package clientauth

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"testing"

	"github.com/karstlog/karst/internal/security/certs/certstest"
)

func TestBrokerHostNameIsVerifiedAsInJava(t *testing.T) {
	ca := certstest.NewCA("ca")
	limited := (*certstest.KeyPair)(nil).Issue("limited", func(c *x509.Certificate) {
		c.IsCA, c.BasicConstraintsValid, c.PermittedDNSDomains = true, true, []string{"shop.test"}
	})
	names := func(names ...string) func(*x509.Certificate) {
		return func(c *x509.Certificate) { c.DNSNames, c.IPAddresses = names, nil }
	}
	for name, c := range map[string]struct {
		broker *certstest.KeyPair
		host   string
		works  bool
	}{
		"a common name":       {ca.Issue("k1.test", names()), "K1.test", true},
		"a wildcard":          {ca.Issue("*.shop.test", names()), "k1.shop.test", true},
		"beside an address":   {ca.Issue("k1.test"), "k1.test", true},
		"an address":          {ca.Issue("k1.test"), "127.0.0.1", true},
		"an alternative name": {ca.Issue("broker", names("k1.test")), "k1.test", true},
		"another name":        {ca.Issue("k2.test", names()), "k1.test", false},
		"another address":     {ca.Issue("k1.test"), "127.0.0.2", false},
		"an address as name":  {ca.Issue("127.0.0.1", names()), "127.0.0.1", false},
		"overruled":           {ca.Issue("k1.test", names("k2.test")), "k1.test", false},
		"another authority":   {certstest.NewCA("other").Issue("k1.test", names()), "k1.test", false},
		"beyond the limits":   {limited.Issue("k1.test", names()), "k1.test", false},
	} {
		settings := certstest.Must(Settings{SettingTrustedCAs: ca.CertPEM + limited.CertPEM}.TLS())
		state := tls.ConnectionState{PeerCertificates: []*x509.Certificate{c.broker.Cert}}
		if err := TLSConfigForBroker(settings, net.JoinHostPort(c.host, "9093")).VerifyConnection(state); (err == nil) != c.works {
			t.Errorf("%s: %v", name, err)
		}
	}
}
