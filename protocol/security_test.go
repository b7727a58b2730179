package protocol

import (
	"context"
	"crypto/tls"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
)

func secured(s Security) []ListenerOptions {
	s.Report, s.MaxPreauthBytes = func(Identity, string, error) {}, 512<<10
	return []ListenerOptions{{Name: "SECURE", Addr: "127.0.0.1:0", Security: func() *Security { return &s }}}
}

func testTLS() (Security, *tls.Config) {
	p := certstest.NewCA("broker")
	server := &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{p.Cert.Raw}, PrivateKey: p.Key}}}
	return Security{TLS: func() *tls.Config { return server }}, &tls.Config{RootCAs: p.Pool(), ServerName: "127.0.0.1"}
}

func TestAuthenticationHasADeadline(t *testing.T) {
	withTLS, _ := testTLS()
	for _, security := range []Security{withTLS, {SASL: map[string]SASLMechanism{}}} {
		_, addr := serve(t, ServerOptions{Listeners: secured(security), StallTimeout: 20 * time.Millisecond})
		dial(t, addr).closed()
	}
}

func TestFramesBeforeAuthenticationUseASeparateBudget(t *testing.T) {
	accept := func(context.Context, []byte) SASLStep { return SASLStep{Principal: "User:a", Done: true} }
	s, addr := serve(t, ServerOptions{
		Listeners: secured(Security{SASL: map[string]SASLMechanism{"": {Start: func() SASLExchange { return accept }}}}),
		APIs: []API{metadataRoute(), NewAPI(0, 1, func(c *Call, req *kmsg.SASLHandshakeRequest) {
			_, _ = c.SASLHandshake("")
			c.Reply(req.ResponseKind())
		})},
	})
	dial(t, addr).send(be32(500<<10), make([]byte, chunkBytes))
	testkit.Eventually(t, "the lobby is charged", func() bool {
		_, bytes := s.opts.Preauth.Used()
		return bytes > 500<<10 && s.preauthBuffers.Large.Used() > 0
	})
	if used := s.buffers.Used(); used != 0 {
		t.Errorf("%d bytes of the main budget are in use", used)
	}
	p := dial(t, addr)
	p.send(request(1, &kmsg.SASLHandshakeRequest{}), be32(0), be32(600<<10), make([]byte, 2*firstBytes))
	testkit.Eventually(t, "a client that has logged in uses the main budget", func() bool { return s.buffers.Used() > 0 })
}

func TestTLSConnectionIdlesWithoutABufferAndEndsWhileBlocked(t *testing.T) {
	security, client := testTLS()
	calls := newParked()
	s, addr := serve(t, ServerOptions{Listeners: secured(security), APIs: []API{
		NewAPI(0, 13, func(c *Call, _ *kmsg.MetadataRequest) { calls.park(c) }),
	}})
	p := &peer{t, tls.Client(dial(t, addr), client)}
	p.send(request(1, metadata()))
	call := calls.wait(t, 1)[0]
	testkit.Eventually(t, "the buffer is returned", func() bool { return s.buffers.Used() == 0 })

	large := NewResponseBody()
	large.AppendBytes(make([]byte, 32<<20))
	call.respond(nil, large)
	certstest.Must(p.Read(make([]byte, 1)))
	call.conn.end(ErrPeerStalled) // must not wait for the peer to read
	if n := len(s.connections()); n != 0 {
		t.Errorf("%d connections", n)
	}
}
