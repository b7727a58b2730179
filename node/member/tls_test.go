package member

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"sync"
	"testing"

	"github.com/karstlog/karst/security/certs"
	"github.com/karstlog/karst/security/certs/certstest"
)

func TestClientCertificateDoesNotOpenTheClusterPort(t *testing.T) {
	ca := certstest.NewCA("company")
	config := func(p *certstest.Pair) *tls.Config {
		c := mutualTLS(certstest.Must(certs.Config{KeyPEM: p.KeyPEM + p.CertPEM, TrustPEM: ca.CertPEM}.Load()))
		c.ServerName = "127.0.0.1"
		return c
	}
	for name, edit := range map[string]func(*x509.Certificate){
		"broker":      func(*x509.Certificate) {},
		"client only": func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} },
		"no host":     func(c *x509.Certificate) { c.IPAddresses = nil },
	} {
		l := certstest.Must(tls.Listen("tcp", "127.0.0.1:0", config(ca.Issue("first"))))
		client := tls.Client(certstest.Must(net.Dial("tcp", l.Addr().String())), config(ca.Issue(name, edit)))
		server := certstest.Must(l.Accept()).(*tls.Conn)
		var dialing sync.WaitGroup
		dialing.Go(func() { _ = client.Handshake() })
		if err := server.Handshake(); (err == nil) != (name == "broker") {
			t.Errorf("%s: %v", name, err)
		}
		dialing.Wait()
		_, _, _ = client.Close(), server.Close(), l.Close()
	}
}
