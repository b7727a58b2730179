package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

// dialByName is a fake dial function whose behaviour depends on the address.
func dialByName(ctx context.Context, addr string) (net.Conn, error) {
	switch addr {
	case "silent":
		<-ctx.Done()
		return nil, ctx.Err()
	case "refuses":
		return nil, syscall.ECONNREFUSED
	case "unreachable":
		return nil, syscall.EHOSTUNREACH
	}
	c, _ := net.Pipe()
	return c, nil
}

func TestEveryAddressOfANameIsDialled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for addrs, want := range map[string]error{
			"silent refuses silent open": nil,
			"refuses refuses":            syscall.ECONNREFUSED,
			"refuses silent":             context.DeadlineExceeded,
		} {
			ctx, cancel := context.WithTimeout(t.Context(), handshakeTimeout)
			_, err := dialFirst(ctx, strings.Fields(addrs), dialByName)
			cancel()
			if !errors.Is(err, want) || errors.Is(err, syscall.ECONNREFUSED) != errors.Is(want, syscall.ECONNREFUSED) {
				t.Errorf("%s: %v, want %v", addrs, err, want)
			}
		}
	})
}

func TestOnlyPersistentDialFailureIsLogged(t *testing.T) {
	var fs dialFailures
	unknown := &net.DNSError{Name: "k2", IsNotFound: true}
	for _, step := range []struct {
		second int64
		err    error
		want   string
	}{
		{0, syscall.ECONNREFUSED, ""},
		{4, nil, ""},
		{6, syscall.ECONNREFUSED, ""},
		{11, syscall.ECONNREFUSED, "connection refused"},
		{12, os.ErrDeadlineExceeded, ""},
		{30, syscall.ECONNREFUSED, ""},
		{31, unknown, "the host name cannot be resolved"},
	} {
		if got := fs.recordDial("k2:9093", step.err, time.Unix(step.second, 0)); got != step.want {
			t.Errorf("second %d: %q, want %q", step.second, got, step.want)
		}
	}
}

func TestRecheckClosesConnectionsOfRemovedCA(t *testing.T) {
	w, old, renewed := &testNetwork{}, newTestCA(t), newTestCA(t)
	both := func(own *testCA) func() *tls.Config {
		c := own.config(t)()
		c.RootCAs.AddCert(old.cert)
		c.RootCAs.AddCert(renewed.cert)
		return func() *tls.Config { return c }
	}
	var config atomic.Pointer[tls.Config]
	config.Store(both(renewed)())
	a := w.start(t, setup{id: 1, options: Options{TLS: config.Load}})
	peers := map[string]*node{
		"old":     w.start(t, setup{id: 2, options: Options{TLS: both(old)}}),
		"renewed": w.start(t, setup{id: 3, options: Options{TLS: both(renewed)}}),
	}
	ends := map[string][]net.Conn{} // a's ends of a connection in each direction
	for name, peer := range peers {
		for _, pair := range [][2]*node{{a, peer}, {peer, a}} {
			dialled, err := pair[0].Dial(within(t), pair[1].hello.Broker, ConsoleStream)
			if err != nil {
				t.Fatal(err)
			}
			accepted, err := pair[1].Listener(ConsoleStream).Accept()
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _, _ = dialled.Close(), accepted.Close() })
			ends[name] = append(ends[name], map[bool]net.Conn{true: dialled, false: accepted}[pair[0] == a])
		}
	}
	config.Store(renewed.config(t)())
	a.RecheckCertificates()
	for name, conns := range ends {
		for i, c := range conns {
			if _, err := io.WriteString(c, "x"); (err == nil) != (name == "renewed") {
				t.Errorf("connection %d with the %s authority: %v", i, name, err)
			}
		}
	}
}

// A pod that restarts keeps its name and gets a new address, while name servers cache the old one.
func TestTheAddressFromGossipIsDialledWhenANameIsStale(t *testing.T) {
	testkit.NeedsLoopbackHosts(t)
	old, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(old.Addr().String())
	moved, err := net.Listen("tcp", "127.0.0.2:"+port)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = moved.Close() }()
	l := &Transport{o: Options{Locate: func(string) string { return "127.0.0.2" }}}
	for _, want := range []net.Listener{old, moved} { // the name comes first, as long as it works
		c, err := l.dialTCP(within(t), "localhost:"+port)
		if err != nil {
			t.Fatal(err)
		}
		if got := c.RemoteAddr().String(); got != want.Addr().String() {
			t.Errorf("reached %s, want %s", got, want.Addr())
		}
		_, _ = c.Close(), want.Close()
	}
}

// A refused connection is evidence that a process has exited, but gossip may run on a network
// without the cluster port. So the fallback address must neither produce nor hide that error.
func TestFallbackAddressDoesNotAffectExitDetection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, gossip := range map[string]string{"unreachable": "refuses", "refuses": "silent"} {
			ctx, cancel := context.WithTimeout(t.Context(), handshakeTimeout)
			_, err := dialFirst(ctx, []string{name, gossip}, asFallback(gossip, dialByName))
			if errors.Is(err, syscall.ECONNREFUSED) != (name == "refuses") || ctx.Err() != nil {
				t.Errorf("the name %s and gossip's address %s: %v, %v", name, gossip, err, ctx.Err())
			}
			cancel()
		}
	})
}

// Two brokers have swapped their addresses, and the one that responds is still starting.
func TestProcessWithoutIDIsNotMistakenForBroker(t *testing.T) {
	var w testNetwork
	a := w.start(t, setup{id: 1})
	w.start(t, setup{id: 2, options: Options{Identity: func() BrokerIdentity { return BrokerIdentity{Broker: -1} }}})
	if _, err := a.Dial(t.Context(), 2, KafkaStream); !IsNotSent(err) {
		t.Errorf("got %v, want an error after which callers dial again", err)
	}
}
