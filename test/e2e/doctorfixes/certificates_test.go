package doctorfixes

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"testing"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// One broker has a separate listener for each certificate problem, so that it needs only one
// restart.
func TestCertificateFindingsAreFixedByRenewal(t *testing.T) {
	testkit.SlowParallel(t)
	years, ending := certstest.ValidDays(-700, 700), certstest.ValidDays(-700, 20)
	ca, removed, old := certstest.NewCA("ca", years), certstest.NewCA("removed"), certstest.NewCA("old", ending)
	unknownCA := certstest.NewCA("stranger")
	trust, addr := certstest.WriteTempFile(t, ca.CertPEM+removed.CertPEM+old.CertPEM), proc.FreeAddrs(t)[0]
	s := startCluster(t, 1)
	b := s.Broker(1)
	b.Listeners = "PLAINTEXT://" + b.Addr + ",A://" + addr +
		",B://127.0.0.1:0,C://127.0.0.1:0,D://127.0.0.1:0,E://127.0.0.1:0"
	store := func(listener string, p *certstest.KeyPair) string {
		path := certstest.WriteTempFile(t, p.KeyStore())
		b.AddSettings("listener.name." + listener + ".ssl.keystore.location=" + path)
		return path
	}
	store("a", old.Issue("k", years))
	expired := store("b", ca.Issue("k", certstest.ValidDays(-9, -1)))
	invalid := store("c", ca.Issue("k", certstest.WithOnlyKeyUsage(x509.ExtKeyUsageClientAuth)))
	unknown := store("d", unknownCA.Issue("k"))
	weak := store("e", ca.Issue("k", func(c *x509.Certificate) { c.KeyUsage = x509.KeyUsageKeyAgreement }))
	s.restart(1, "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,A:SSL,B:SSL,C:SSL,D:SSL,E:SSL",
		"ssl.truststore.location="+trust, "ssl.client.auth=required")
	connect := func(p *certstest.KeyPair) net.Conn {
		own := tls.Certificate{Certificate: [][]byte{p.Cert.Raw}, PrivateKey: p.Key}
		c, err := tls.Dial("tcp", addr, &tls.Config{
			RootCAs: old.Pool(), ServerName: "127.0.0.1", Certificates: []tls.Certificate{own},
		})
		s.must(err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	replacing := func(evidence, path, content string) func(proc.Finding) {
		return func(f proc.Finding) {
			s.requireText(f.Evidence, evidence)
			certstest.ReplaceViaSymlink(t, path, content)
		}
	}
	app := connect(ca.Issue("app", ending))
	connect(removed.Issue("Ann's job"))
	s.ApplyDoctorFixWith("certificate-client-expiring", func(f proc.Finding) {
		s.requireText(f.Subject, "CN=app")
		if out, _, status := s.Kctl("cluster", "health"); status != 10 {
			t.Errorf("with an expired certificate, the health check exits with %d: %s", status, out)
		}
		s.must(app.Close())
		connect(ca.Issue("app", years))
		// The finding persists for a few seconds, during which these checks run.
		s.ApplyDoctorFixWith("certificate-expired", replacing("of listener B", expired, ca.Issue("k").KeyStore()))
		s.AwaitHealth()
		s.ApplyDoctorFixWith("certificate-invalid", replacing("serverAuth", invalid, ca.Issue("k").KeyStore()))
		s.ApplyDoctorFixWith("certificate-weak", replacing("digitalSignature", weak, ca.Issue("k").KeyStore()))
		s.ApplyDoctorFixWith("certificate-issuer-unknown",
			replacing("CN=stranger", unknown, unknownCA.Issue("k").KeyStore(unknownCA)))
	})
	prolonged := (*certstest.KeyPair)(nil).IssueForKey(old.Key, "old", certstest.AsCA, years)
	s.ApplyDoctorFixWith("certificate-expiring", replacing(`its CA "CN=old"`, trust, ca.CertPEM+prolonged.CertPEM))
	s.ApplyDoctorFix("certificate-client-untrusted")
}
