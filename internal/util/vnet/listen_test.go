package vnet

import (
	"errors"
	"net"
	"testing"
)

// loopbackNet opens every listener on a free loopback port, and records it by requested host.
type loopbackNet struct {
	Net
	opened map[string]net.Listener
	ports  []string
}

func (n *loopbackNet) Listen(network, addr string) (net.Listener, error) {
	host, port, _ := net.SplitHostPort(addr)
	if host == "busy" {
		return nil, errors.New("address in use")
	}
	l, err := net.Listen(network, "127.0.0.1:0")
	n.opened[host], n.ports = l, append(n.ports, port)
	return l, err
}

func TestListenAllAcceptsOnEveryHost(t *testing.T) {
	n := &loopbackNet{opened: map[string]net.Listener{}}
	l, err := ListenOnHosts(n, "a:0", []string{"b"})
	if err != nil {
		t.Fatal(err)
	}
	if _, port, _ := net.SplitHostPort(l.Addr().String()); len(n.ports) != 2 || n.ports[1] != port {
		t.Errorf("the requested ports are %v, and the first listener has %s", n.ports, port)
	}
	for host, inner := range n.opened {
		client, err := net.Dial("tcp", inner.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		conn, err := l.Accept()
		if _, unwrapped := conn.(*net.TCPConn); !unwrapped {
			t.Fatalf("%s: accepted %T, %v", host, conn, err)
		}
		if err := errors.Join(client.Close(), conn.Close()); err != nil {
			t.Error(err)
		}
	}
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close: %v", err)
	}
}

func TestListenAllClosesItsListenersAfterAFailure(t *testing.T) {
	n := &loopbackNet{opened: map[string]net.Listener{}}
	if _, err := ListenOnHosts(n, "a:0", []string{"busy"}); err == nil {
		t.Fatal("no error")
	}
	if err := n.opened["a"].Close(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("the first listener was still open: %v", err)
	}
}
