package transport

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"math/big"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// testCA issues certificates.
type testCA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newTestCA(t testing.TB) *testCA {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	a := &testCA{key: key}
	a.cert = &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "brokers"}, NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, a.cert, a.cert, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	if a.cert, err = x509.ParseCertificate(der); err != nil {
		t.Fatal(err)
	}
	return a
}

// config returns a mutual TLS configuration with a certificate from this CA.
func (a *testCA) config(t testing.TB) func() *tls.Config {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(2), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, &key.PublicKey, a.key)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AddCert(a.cert)
	config := &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		RootCAs:      pool, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert,
	}
	return func() *tls.Config { return config }
}

// Brokers with certificates from the same CA can connect. Brokers with another certificate or none
// fail before the cluster handshake.
func TestMutualTLS(t *testing.T) {
	w := &testNetwork{}
	ours, theirs := newTestCA(t), newTestCA(t)
	a := w.start(t, setup{id: 1, options: Options{TLS: ours.config(t)}})
	b := w.start(t, setup{id: 2, options: Options{TLS: ours.config(t)}})
	notified := processExits(a)
	for i, from := range []*node{a, b} {
		resp, err := from.Call(within(t), b.hello.Broker-from.hello.Broker+1, beat(int32(i)))
		if err != nil || resp.(*kmsg.HeartbeatResponse).ErrorCode != int16(i) {
			t.Errorf("from %d: %v, %v", from.hello.Broker, resp, err)
		}
	}
	stream, err := a.Dial(within(t), 2, RaftStream)
	if err != nil {
		t.Fatal(err)
	}
	_ = stream.Close()
	for name, config := range map[string]func() *tls.Config{"another authority": theirs.config(t), "none": nil} {
		c := w.start(t, setup{id: 3, options: Options{TLS: config}})
		if _, err := c.Call(within(t), 1, beat(1)); !errors.As(err, new(*UnreachableError)) {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := a.Call(within(t), 3, beat(1)); !errors.As(err, new(*UnreachableError)) {
			t.Errorf("to %s: %v", name, err)
		}
		c.end()
	}
	b.end()
	if got := <-notified; got.Broker != 2 {
		t.Errorf("told of %+v", got)
	}
}

// Brokers in adjacent stages of a rolling TLS change can connect. A bad certificate must not cause
// a fallback to plain text.
func TestAllowPlainPermitsRollingTLSChange(t *testing.T) {
	w, ours := &testNetwork{}, newTestCA(t)
	off := w.start(t, setup{id: 1})
	allow := w.start(t, setup{id: 2, options: Options{TLS: ours.config(t), AllowPlain: true}})
	other := w.start(t, setup{id: 3, options: Options{TLS: ours.config(t), AllowPlain: true}})
	require := w.start(t, setup{id: 4, options: Options{TLS: ours.config(t)}})
	foreign := w.start(t, setup{id: 5, options: Options{TLS: newTestCA(t).config(t), AllowPlain: true}})
	for _, c := range []struct {
		a, b *node
		want string
	}{{off, allow, "plain"}, {allow, other, "TLS"}, {allow, require, "TLS"}, {off, require, "refused"}, {allow, foreign, "refused"}} {
		for from, to := range map[*node]*node{c.a: c.b, c.b: c.a} {
			got := "refused"
			if stream, err := from.Dial(within(t), to.hello.Broker, KafkaStream); err == nil {
				got = "plain"
				if _, secure := stream.(*monitoredConn).Conn.(*tls.Conn); secure {
					got = "TLS"
				}
				_ = stream.Close()
			}
			if got != c.want {
				t.Errorf("%d to %d: %s, want %s", from.hello.Broker, to.hello.Broker, got, c.want)
			}
		}
	}
}
