package link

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
)

func TestEveryAddressOfANameIsDialled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			switch addr {
			case "silent":
				<-ctx.Done()
				return nil, ctx.Err()
			case "refuses":
				return nil, syscall.ECONNREFUSED
			}
			c, _ := net.Pipe()
			return c, nil
		}
		for addrs, want := range map[string]error{
			"silent refuses silent open": nil,
			"refuses refuses":            syscall.ECONNREFUSED,
			"refuses silent":             context.DeadlineExceeded,
		} {
			ctx, cancel := context.WithTimeout(t.Context(), helloTimeout)
			_, err := dialFirst(ctx, strings.Fields(addrs), dial)
			cancel()
			if !errors.Is(err, want) || errors.Is(err, syscall.ECONNREFUSED) != errors.Is(want, syscall.ECONNREFUSED) {
				t.Errorf("%s: %v, want %v", addrs, err, want)
			}
		}
	})
}

func TestAFailureIsLoggedOnceItLasts(t *testing.T) {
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
		{31, unknown, "the name does not resolve"},
	} {
		if got := fs.recordDial("k2:9093", step.err, time.Unix(step.second, 0)); got != step.want {
			t.Errorf("second %d: %q, want %q", step.second, got, step.want)
		}
	}
}

func TestRecheckEndsConnectionsOfADroppedAuthority(t *testing.T) {
	w, old, renewed := &world{}, newAuthority(t), newAuthority(t)
	both := func(own *authority) func() *tls.Config {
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
			dialled, err := pair[0].Dial(within(t), pair[1].hello.Broker, Console)
			if err != nil {
				t.Fatal(err)
			}
			accepted, err := pair[1].Listener(Console).Accept()
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _, _ = dialled.Close(), accepted.Close() })
			ends[name] = append(ends[name], map[bool]net.Conn{true: dialled, false: accepted}[pair[0] == a])
		}
	}
	config.Store(renewed.config(t)())
	a.Recheck()
	for name, conns := range ends {
		for i, c := range conns {
			if _, err := io.WriteString(c, "x"); (err == nil) != (name == "renewed") {
				t.Errorf("connection %d with the %s authority: %v", i, name, err)
			}
		}
	}
}
