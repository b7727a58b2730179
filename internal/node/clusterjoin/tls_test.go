package clusterjoin

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/transport"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/security/certs/certstest"
)

func TestClusterPortRejectsClientCertificate(t *testing.T) {
	ca := certstest.NewCA("company")
	secure := func(p *certstest.KeyPair) *tls.Config {
		c := mutualTLS(certstest.Must(certs.Config{KeyPEM: p.KeyPEM + p.CertPEM, TrustPEM: ca.CertPEM}.Load()))
		c.ServerName = "127.0.0.1"
		return c
	}
	for name, edit := range map[string]func(*x509.Certificate){
		"broker":      func(*x509.Certificate) {},
		"client only": func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth} },
		"server only": certstest.WithOnlyKeyUsage(x509.ExtKeyUsageServerAuth),
		"no host":     func(c *x509.Certificate) { c.IPAddresses = nil },
	} {
		l := certstest.Must(tls.Listen("tcp", "127.0.0.1:0", secure(ca.Issue("first"))))
		client := tls.Client(certstest.Must(net.Dial("tcp", l.Addr().String())), secure(ca.Issue(name, edit)))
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

// securedMember runs only a cluster port. Its stores are those that its settings name.
func securedMember(t *testing.T, ca, own *certstest.KeyPair, lists string) (*Member, certs.Config) {
	files := certs.Config{
		KeyStore: certstest.WriteTempFile(t, own.CertPEM), KeyFile: certstest.WriteTempFile(t, own.KeyPEM),
		TrustStore: certstest.WriteTempFile(t, ca.CertPEM), CRL: certstest.WriteTempFile(t, lists), AllowDNChanges: true,
		Role: certs.RoleClusterPort,
	}
	b, _, err := config.ParseBroker(map[string]string{
		"karst.cluster.tls.cert": files.KeyStore, "karst.cluster.tls.key": files.KeyFile,
		"karst.cluster.tls.ca": files.TrustStore, "karst.cluster.tls.crl": files.CRL, "karst.cluster.tls": "require",
	})
	if err != nil {
		t.Fatal(err)
	}
	log, l := slog.New(slog.DiscardHandler), certstest.Must(net.Listen("tcp", "127.0.0.1:0"))
	m := &Member{o: Options{Config: b, Logger: log, Certs: certs.NewWatcher(log, nil)}, addr: l.Addr().String()}
	m.transport = transport.New(transport.Options{
		Listener: l, TLS: certstest.Must(m.openTLS()),
		Identity: func() transport.BrokerIdentity { return transport.BrokerIdentity{Broker: metadata.NoBroker} },
	})
	var running sync.WaitGroup
	running.Go(func() { _ = m.transport.Run(t.Context()) }) // it ends with the test
	t.Cleanup(running.Wait)
	return m, files
}

// connect returns the dialer's and the acceptor's end of a stream.
func connect(t *testing.T, from, to *Member) (dialled, accepted net.Conn, err error) {
	if dialled, _, err = from.transport.DialAddr(t.Context(), to.addr, transport.JoinStream); err != nil {
		return nil, nil, err
	}
	accepted = certstest.Must(to.transport.Listener(transport.JoinStream).Accept())
	t.Cleanup(func() { _, _ = dialled.Close(), accepted.Close() })
	return dialled, accepted, nil
}

func TestRevokedBrokerIsRejectedAndDisconnected(t *testing.T) {
	ca, now := certstest.NewCA("cluster"), time.Now()
	early, late := ca.Issue("early"), ca.Issue("late")
	m, files := securedMember(t, ca, ca.Issue("own"), ca.CRL(now, early))
	peers := map[string]*Member{}
	for name, pair := range map[string]*certstest.KeyPair{"early": early, "late": late, "good": ca.Issue("good")} {
		peers[name], _ = securedMember(t, ca, pair, ca.CRL(now))
	}
	open := map[string][]net.Conn{} // m's ends, in each direction
	try := func(name string, admitted bool) {
		t.Helper()
		out, _, outErr := connect(t, m, peers[name])
		_, in, inErr := connect(t, peers[name], m)
		if (outErr == nil) != admitted || (inErr == nil) != admitted {
			t.Fatalf("%s: dialling it: %v; being dialled: %v", name, outErr, inErr)
		}
		named := m.transport.TLSDialFailures()[peers[name].addr]
		if strings.Contains(named, "revoked") == admitted {
			t.Errorf("%s: the refusal is %q", name, named)
		}
		if admitted {
			open[name] = append(open[name], out, in)
		}
	}
	try("early", false)
	try("late", true)
	try("good", true)

	files.CRL = certstest.WriteTempFile(t, ca.CRL(now, early, late))
	if err := m.o.Certs.Reconfigure(m.keys.source, files); err != nil { // as a reload, without its timer
		t.Fatal(err)
	}
	m.recheckPeers()
	try("late", false)
	try("good", true)
	for name, conns := range open {
		for i, c := range conns {
			if _, err := io.WriteString(c, "x"); (err == nil) != (name == "good") {
				t.Errorf("connection %d with %s: %v", i, name, err)
			}
		}
	}
}
