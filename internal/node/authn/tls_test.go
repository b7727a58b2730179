package authn_test

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"software.sslmate.com/src/go-pkcs12"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
)

func (p *peer) state() tls.ConnectionState { return p.Conn.(*tls.Conn).ConnectionState() }

func (b *broker) serves(listener string, want *certstest.KeyPair, edits ...func(*tls.Config)) func() bool {
	return func() bool {
		p := b.dial(listener, edits...)
		defer p.Close()
		return p.Conn.(*tls.Conn).Handshake() == nil && p.state().PeerCertificates[0].Equal(want.Cert)
	}
}

func TestRecordsOfEverySizeRoundTripOverTLS(t *testing.T) {
	b := start(t, users)
	cl := b.client("SASL_SSL", kgo.DialTLSConfig(&tls.Config{RootCAs: ca.Pool()}), kgo.SASL(alice), kgo.AllowAutoTopicCreation())
	var sent [][]byte
	for size := 1; size < 1e6; size *= 3 { // the last exceeds the frame limit before authentication
		value := make([]byte, size)
		rand.Read(value)
		sent = append(sent, value)
		b.expect("produce", cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: value}).FirstErr(), nil)
	}
	cl.AddConsumeTopics("t")
	for got := 0; got < len(sent) && !t.Failed(); {
		fetches := cl.PollFetches(t.Context())
		b.expect("fetch", fetches.Err(), nil)
		for _, r := range fetches.Records() {
			got++
			if !bytes.Equal(r.Value, sent[r.Offset]) {
				t.Errorf("record %d differs", r.Offset)
			}
		}
	}
}

func TestClientCertificates(t *testing.T) {
	b := start(t, users, "ssl.client.auth=requested", "listener.name.sasl_ssl.ssl.client.auth=required",
		"ssl.principal.mapping.rules=RULE:^CN=App-(.*)$/$1/L")
	expired := func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }
	forServers := func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }
	b.expect("requested, none", b.dial("SSL").metadata(), nil)
	b.expect("foreign CA", b.dial("SSL", presenting(certstest.NewCA("ca").Issue("App-X"))).metadata(), errClosed)
	b.expect("expired", b.dial("SSL", presenting(ca.Issue("App-X", expired))).metadata(), errClosed)
	b.expect("not for clients", b.dial("SSL", presenting(ca.Issue("App-X", forServers))).metadata(), errClosed)
	b.expect("no rule", b.dial("SSL", presenting(ca.Issue("Other"))).metadata(), errClosed)
	b.logged(`"allowed":false.*no rule.*CN=Other`)
	b.expect("good", b.dial("SSL", presenting(ca.Issue("App-Billing"))).metadata(), nil)
	b.logged(`"allowed":true,"principal":"User:billing".*"mechanism":"SSL"`)

	b.expect("required, none", b.dial("SASL_SSL").saslAuth(alice), errClosed)
	b.expect("certificate instead of SASL", b.dial("SASL_SSL", presenting(ca.Issue("App-X"))).metadata(), errClosed)
	b.expect("certificate and SASL", b.dial("SASL_SSL", presenting(ca.Issue("Other"))).saslAuth(alice), nil)
	b.logged(`"allowed":true,"principal":"User:alice"`)
}

func TestBrokerWideClientAuthDoesNotAffectSASLListeners(t *testing.T) {
	b := start(t, users, "ssl.client.auth=required")
	b.expect("SSL", b.dial("SSL").metadata(), errClosed)
	b.expect("SASL_SSL", b.dial("SASL_SSL").saslAuth(alice), nil)
}

func TestSecurityProtocolMismatchIsReported(t *testing.T) {
	b := start(t)
	b.expect("plain text", b.dialTCP("SSL").metadata(), errClosed)
	b.logged("plaintext connection to a TLS listener")
	p := &peer{Conn: tls.Client(b.dialTCP("PLAINTEXT"), &tls.Config{ServerName: "x"})}
	b.expect("TLS", p.metadata(), errClosed)
	b.logged("TLS connection to a plaintext listener")
}

// trickle writes one byte at a time, so that the server reads partial TLS records.
type trickle struct{ net.Conn }

func (c trickle) Write(b []byte) (int, error) {
	for i := range b {
		if _, err := c.Conn.Write(b[i : i+1]); err != nil {
			return i, err
		}
	}
	return len(b), nil
}

func TestSlowHandshakesDoNotDelayOtherClients(t *testing.T) {
	b := start(t)
	for range 20 * runtime.GOMAXPROCS(0) { // if each held a slot until its timeout, the test would time out
		certstest.Must(b.dialTCP("SSL").Write([]byte{0x16, 3, 1}))
	}
	p := &peer{Conn: tls.Client(trickle{b.dialTCP("SSL")}, &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1"})}
	for range 20 {
		b.expect("request", p.metadata(), nil)
	}
	if strings.Contains(b.output(), "peer stalled") {
		t.Error("served only after the slow handshakes had timed out")
	}
}

func TestCertificateRotationKeepsConnections(t *testing.T) {
	testkit.Slow(t)
	store, trust := certstest.WriteTempFile(t, server.KeyPEM+server.CertPEM), certstest.WriteTempFile(t, ca.CertPEM)
	b := start(t, "listener.name.ssl.ssl.keystore.location="+store, "listener.name.ssl.ssl.truststore.location="+trust,
		"ssl.client.auth=required", "ssl.allow.dn.changes=true", "ssl.allow.san.changes=true")
	sessions, app := tls.NewLRUClientSessionCache(1), presenting(ca.Issue("app"))
	resuming := func(c *tls.Config) { c.ClientSessionCache = sessions }
	b.expect("first", b.dial("SSL", app, resuming).metadata(), nil)
	old := b.dial("SSL", app, resuming)
	if err := old.metadata(); err != nil || !old.state().DidResume {
		t.Fatalf("the session was not resumed: %v", err)
	}

	renewed := ca.Issue("other", func(c *x509.Certificate) { c.IPAddresses, c.DNSNames = nil, []string{"other"} })
	certstest.ReplaceViaSymlink(t, trust, certstest.NewCA("next").CertPEM)
	certstest.ReplaceViaSymlink(t, store, renewed.CertPEM+renewed.KeyPEM)
	b.until("the renewed certificate", b.serves("SSL", renewed, func(c *tls.Config) { c.ServerName = "other" }))
	b.expect("open connection", old.metadata(), nil)
	b.expect("session of a removed CA", b.dial("SSL", app, resuming).metadata(), errClosed)
}

func TestListenerSecurityChangesAtRunTime(t *testing.T) {
	b := start(t, users)
	next, clients := ca.Issue("broker"), certstest.NewCA("clients")
	b.alter("ssl", "ssl.keystore.key="+next.KeyPEM, "ssl.keystore.certificate.chain="+next.CertPEM,
		"ssl.truststore.certificates="+clients.CertPEM, "ssl.client.auth=required", "ssl.enabled.protocols=TLSv1.1,TLSv1.2",
		"ssl.cipher.suites=TLS_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384")
	b.until("a certificate is required", func() bool { return b.dial("SSL").metadata() == errClosed })
	p := b.dial("SSL", presenting(clients.Issue("app")))
	if err := p.metadata(); err != nil || p.state().CipherSuite != tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 ||
		!p.state().PeerCertificates[0].Equal(next.Cert) {
		t.Errorf("%v, %+v", err, p.state())
	}

	store := certstest.Must(pkcs12.Modern.Encode(next.Key, next.Cert, nil, "canary1"))
	trust := certstest.Must(pkcs12.Modern.EncodeTrustStore([]*x509.Certificate{clients.Cert}, "canary2"))
	b.alter("sasl_ssl", "ssl.keystore.location="+certstest.WriteTempFile(t, string(store)), "ssl.keystore.type=PKCS12",
		"ssl.truststore.location="+certstest.WriteTempFile(t, string(trust)), "ssl.truststore.type=PKCS12",
		"ssl.keystore.password=canary1", "ssl.key.password=canary1", "ssl.truststore.password=canary2")
	b.until("the PKCS12 store", b.serves("SASL_SSL", next))
	b.alter("sasl_ssl", "ssl.keystore.location="+certstest.WriteTempFile(t, server.CertPEM),
		"karst.ssl.key.location="+certstest.WriteTempFile(t, server.KeyPEM))
	b.until("the separate key", b.serves("SASL_SSL", server))

	b.alter("sasl_ssl", "sasl.enabled.mechanisms=PLAIN", "plain.sasl.jaas.config="+plainModule+`user_carol="canary";`)
	b.until("the new user", func() bool { return b.dial("SASL_SSL").saslAuth(password("carol", "canary")) == nil })
	b.expect("removed user", b.dial("SASL_SSL").saslAuth(alice), kerr.SaslAuthenticationFailed)
	b.expect("removed mechanism", b.dial("SASL_SSL").handshake(1, "SCRAM-SHA-256"), kerr.UnsupportedSaslMechanism)
	b.expect("other listener", b.dial("SASL_PLAINTEXT").saslAuth(alice), nil)
}

func TestConnectionLimitOfOneListener(t *testing.T) {
	b := start(t, "listener.name.ssl.max.connections=1")
	b.expect("first", b.dial("SSL").metadata(), nil)
	if c, err := tls.Dial("tcp", b.Addr("SSL").String(), &tls.Config{RootCAs: ca.Pool()}); err == nil {
		c.Close()
		t.Error("a second connection was accepted")
	}
	b.expect("other listener", b.dial("PLAINTEXT").metadata(), nil)
}

func TestUnauthenticatedPublicListenerLogsWarning(t *testing.T) {
	b := start(t, "listeners=PLAINTEXT://127.0.0.1:0,SSL://0.0.0.0:0,SASL_SSL://0.0.0.0:0", "ssl.client.auth=requested")
	b.logged("without authentication.*listener=SSL ")
	if n := strings.Count(b.output(), "without authentication"); n != 1 {
		t.Errorf("%d warnings", n)
	}
}

func TestPKCS12TrustStoreDoesNotTrustIssuerOfItsKey(t *testing.T) {
	own, other := ca.Issue("own"), ca.Issue("other")
	store := certstest.Must(pkcs12.Modern.Encode(own.Key, own.Cert, []*x509.Certificate{ca.Cert}, "canary"))
	b := start(t, "ssl.truststore.certificates=", "ssl.truststore.location="+certstest.WriteTempFile(t, string(store)),
		"ssl.truststore.password=canary", "ssl.client.auth=required")
	b.expect("the key's certificate", b.dial("SSL", presenting(own)).metadata(), nil)
	if b.dial("SSL", presenting(other)).metadata() == nil {
		t.Fatal("another certificate of the CA is accepted")
	}
	b.logged(`level=WARN.*CN=ca.*keytool -importcert`)
}
