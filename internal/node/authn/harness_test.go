package authn_test

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/internal/node"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
)

const (
	patience    = 2 * time.Minute
	plainModule = "org.apache.kafka.common.security.plain.PlainLoginModule required "
	users       = "sasl.jaas.config=" + plainModule + `username="self" password="canary" user_alice="canary" user_bob="b;ob \"q\" x";`
)

var (
	ca     = certstest.NewCA("ca")
	server = ca.Issue("broker")
	alice  = password("alice", "canary")
)

func password(user, pass string) sasl.Mechanism {
	return plain.Auth{User: user, Pass: pass}.AsMechanism()
}

// broker is a node in memory with one listener of each protocol.
type broker struct {
	*node.Node
	t            *testing.T
	log, auditor string // paths
}

func load(sets ...string) (*configload.LoadedConfig, error) {
	return configload.Load(configload.Options{Sets: append([]string{
		"listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0", "karst.http.addr=",
		"ssl.keystore.key=" + server.KeyPEM, "ssl.keystore.certificate.chain=" + server.CertPEM,
		"ssl.truststore.certificates=" + ca.CertPEM,
		"connection.failed.authentication.delay.ms=0",
	}, sets...)})
}

func start(t *testing.T, sets ...string) *broker {
	t.Helper()
	t.Parallel()
	b := &broker{t: t, log: certstest.WriteTempFile(t, ""), auditor: certstest.WriteTempFile(t, "")}
	loaded, err := load(append(sets, "karst.audit.log="+b.auditor, "karst.data="+t.TempDir())...)
	if err != nil {
		t.Fatal(err)
	}
	out := certstest.Must(os.Create(b.log))
	log := slog.New(slog.NewTextHandler(out, &slog.HandlerOptions{Level: slog.LevelDebug}))
	b.Node = node.New(node.Options{Config: loaded.Broker, Static: loaded.Static, InMemory: true, Logger: log, PoisonBuffers: true})
	done := make(chan struct{})
	go func() {
		defer close(done)
		err = b.Run(t.Context())
	}()
	t.Cleanup(func() {
		<-done
		_ = out.Close()
		if text := b.output(); err != nil || t.Failed() || strings.Contains(text, "canary") {
			t.Errorf("Run returned %v; the logs, which must not show a password:\n%s", err, text)
		}
	})
	select {
	case <-b.Ready():
	case <-done:
		t.FailNow()
	}
	return b
}

func (b *broker) output() string {
	return string(certstest.Must(os.ReadFile(b.log))) + string(certstest.Must(os.ReadFile(b.auditor)))
}

func (b *broker) until(what string, holds func() bool) {
	b.t.Helper()
	testkit.Eventually(b.t, what, holds)
}

// logged waits for a line in the log or the audit log.
func (b *broker) logged(pattern string) {
	b.t.Helper()
	b.until(pattern, func() bool { return regexp.MustCompile(pattern).MatchString(b.output()) })
}

func (b *broker) client(listener string, opts ...kgo.Opt) *kgo.Client {
	cl := certstest.Must(kgo.NewClient(append(opts, kgo.SeedBrokers(b.Addr(listener).String()))...))
	b.t.Cleanup(cl.Close)
	return cl
}

// alter changes settings of a listener at run time, in one request.
func (b *broker) alter(listener string, sets ...string) {
	b.t.Helper()
	var changes []kadm.AlterConfig
	for _, s := range sets {
		name, value, _ := strings.Cut(s, "=")
		changes = append(changes, kadm.AlterConfig{Name: "listener.name." + listener + "." + name, Value: &value})
	}
	resp, err := kadm.NewClient(b.client("PLAINTEXT")).AlterBrokerConfigs(b.t.Context(), changes, b.ID())
	if err != nil || resp[0].Err != nil {
		b.t.Fatal(resp, err)
	}
}

// peer is one connection.
type peer struct {
	net.Conn
	lifetime int64 // of the last session, in milliseconds
}

func (b *broker) dialTCP(listener string) *peer {
	c := certstest.Must(net.Dial("tcp", b.Addr(listener).String()))
	b.t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(patience))
	return &peer{Conn: c}
}

// dial uses TLS if the listener's name implies it.
func (b *broker) dial(listener string, edits ...func(*tls.Config)) *peer {
	p := b.dialTCP(listener)
	if strings.HasSuffix(listener, "SSL") {
		c := &tls.Config{RootCAs: ca.Pool(), ServerName: "127.0.0.1"}
		for _, edit := range edits {
			edit(c)
		}
		p.Conn = tls.Client(p.Conn, c)
	}
	return p
}

// presenting sends the certificate even if the server does not name its CA.
func presenting(p *certstest.KeyPair) func(*tls.Config) {
	return func(c *tls.Config) {
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &tls.Certificate{Certificate: [][]byte{p.Cert.Raw}, PrivateKey: p.Key}, nil
		}
	}
}

var errClosed = errors.New("closed without a response")

func (p *peer) exchange(frame []byte) ([]byte, error) {
	var size uint32
	_, err := p.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(frame))), frame...))
	if err = cmp.Or(err, binary.Read(p, binary.BigEndian, &size)); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		return nil, errClosed
	}
	body := make([]byte, size)
	_, readErr := io.ReadFull(p, body)
	return body, cmp.Or(err, readErr)
}

// Request sends req in the version that it names, and decodes responses without a flexible header.
func (p *peer) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp := req.ResponseKind()
	body, err := p.exchange(kmsg.NewRequestFormatter(kmsg.FormatterClientID("test")).AppendRequest(nil, req, 1)[4:])
	if err != nil {
		return resp, err
	}
	return resp, resp.ReadFrom(body[4:])
}

func (p *peer) metadata() error {
	_, err := p.Request(context.Background(), &kmsg.MetadataRequest{Version: 1})
	return err
}

func (p *peer) handshake(version int16, mechanism string) error {
	resp, err := (&kmsg.SASLHandshakeRequest{Version: version, Mechanism: mechanism}).RequestWith(context.Background(), p)
	return cmp.Or(err, kerr.ErrorForCode(resp.ErrorCode))
}

func (p *peer) authenticate(message []byte) ([]byte, error) {
	resp, err := (&kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: message}).RequestWith(context.Background(), p)
	p.lifetime = resp.SessionLifetimeMillis
	return resp.SASLAuthBytes, cmp.Or(err, kerr.ErrorForCode(resp.ErrorCode))
}

func (p *peer) saslAuth(m sasl.Mechanism) error { return p.saslAuthWith(1, p.authenticate, m) }

func (p *peer) saslAuthWith(version int16, send func([]byte) ([]byte, error), m sasl.Mechanism) error {
	session, message, err := m.Authenticate(context.Background(), "")
	err = cmp.Or(err, p.handshake(version, m.Name()))
	for done := false; err == nil && !done; {
		if message, err = send(message); strings.HasPrefix(string(message), `{"status":`) {
			message = []byte{1}
		} else if err == nil {
			done, message, err = session.Challenge(message)
		}
	}
	return err
}

func (b *broker) expect(what string, got, want error) {
	b.t.Helper()
	if !errors.Is(got, want) {
		b.t.Errorf("%s: got %v, want %v", what, got, want)
	}
}
