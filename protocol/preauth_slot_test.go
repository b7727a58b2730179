package protocol

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/testkit/longstring"
	"github.com/karstlog/karst/internal/util/preauth"
)

// serveWithOpenSASL serves a listener that authenticates any client after a handshake v0 and one
// message.
func serveWithOpenSASL(t *testing.T, o ServerOptions) (*Server, string) {
	accept := func(context.Context, []byte) SASLStep { return SASLStep{Principal: "User:a", Done: true} }
	o.Listeners = secured(Security{SASL: map[string]SASLMechanism{"": {Start: func() SASLExchange { return accept }}}})
	o.StallTimeout = time.Hour
	o.APIs = []API{NewAPI(0, 1, func(c *Call, req *kmsg.SASLHandshakeRequest) {
		_, _ = c.SASLHandshake("") // the mechanism exists
		c.Reply(req.ResponseKind())
	})}
	return serve(t, o)
}

func usedPreauthSlots(s *Server) int { n, _ := s.opts.Preauth.Used(); return n }

func TestIdleUnauthenticatedConnectionIsEvictedAtEveryLimit(t *testing.T) {
	t.Parallel()
	const limit = 8
	for name, o := range map[string]ServerOptions{
		"lobby":           {Preauth: preauth.New(preauth.Options{Slots: limit})},
		"max.connections": {MaxConnections: limit},
		"per address":     {MaxConnectionsPerIP: limit},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, addr := serveWithOpenSASL(t, o)
			for range limit {
				dial(t, addr)
			}
			testkit.Eventually(t, "all have a seat", func() bool { return usedPreauthSlots(s) == limit })
			testkit.Eventually(t, "a newcomer logs in", func() bool { // at the per-address limit it must retry
				nc, err := net.Dial("tcp", addr)
				if err != nil {
					return false
				}
				defer func() { _ = nc.Close() }()
				_, _ = nc.Write(append(request(1, &kmsg.SASLHandshakeRequest{}), be32(0)...)) // the read reports a failure
				_, err = nc.Read(make([]byte, 1))
				return err == nil
			})
			testkit.Eventually(t, "one has gone", func() bool { return usedPreauthSlots(s) < limit })
		})
	}
}

func TestConnectionMemoryIsChargedUntilAuthentication(t *testing.T) {
	t.Parallel()
	s, addr := serveWithOpenSASL(t, ServerOptions{})
	p, name := dial(t, addr), strings.Repeat("x", 100<<10)
	hello := &kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: longstring.Placeholder, ClientSoftwareVersion: "1"}
	p.send(longstring.ReplacePlaceholder(request(1, hello), name))
	if _, err := p.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	if _, bytes := s.opts.Preauth.Used(); bytes < len(name) {
		t.Fatalf("%d bytes are charged after a request of %d", bytes, len(name))
	}
	if kept := s.connections()[0].info.Load().ClientName; kept != name[:maxInternedBytes] {
		t.Errorf("the connection keeps a name of %d bytes", len(kept))
	}
	p.send(request(2, &kmsg.SASLHandshakeRequest{}), be32(0))
	testkit.Eventually(t, "the login ends the charge", func() bool { return usedPreauthSlots(s) == 0 })
}
