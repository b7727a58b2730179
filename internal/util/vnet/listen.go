package vnet

import (
	"errors"
	"net"
	"sync"
)

// ListenOnHosts listens for TCP connections on addr, and on the same port of each of the extra
// hosts. The listener's Addr is that of addr. If n is nil, it uses the real network.
func ListenOnHosts(n Net, addr string, extraHosts []string) (net.Listener, error) {
	first, err := OrRealNetwork(n).Listen("tcp", addr)
	if err != nil || len(extraHosts) == 0 {
		return first, err
	}
	m := &mergedListener{all: []net.Listener{first}, accepted: make(chan accepted), closed: make(chan struct{})}
	_, port, _ := net.SplitHostPort(first.Addr().String()) // a listener's address has a port
	for _, host := range extraHosts {
		l, err := OrRealNetwork(n).Listen("tcp", net.JoinHostPort(host, port))
		if err != nil {
			return nil, errors.Join(err, m.Close())
		}
		m.all = append(m.all, l)
	}
	for _, l := range m.all {
		m.acceptors.Go(func() { m.acceptFrom(l) })
	}
	return m, nil
}

// mergedListener accepts the connections of several listeners, and does not wrap them.
type mergedListener struct {
	all       []net.Listener
	accepted  chan accepted
	closed    chan struct{}
	closeOnce sync.Once
	acceptors sync.WaitGroup
}

type accepted struct {
	conn net.Conn
	err  error
}

// acceptFrom also forwards errors, so that the caller of Accept decides whether to back off or to
// stop.
func (m *mergedListener) acceptFrom(l net.Listener) {
	for {
		conn, err := l.Accept()
		select {
		case m.accepted <- accepted{conn, err}:
		case <-m.closed:
			if err == nil {
				_ = conn.Close() // nothing was written
			}
			return
		}
	}
}

// Accept implements net.Listener.
func (m *mergedListener) Accept() (net.Conn, error) {
	select {
	case a := <-m.accepted:
		return a.conn, a.err
	case <-m.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (m *mergedListener) Close() (err error) {
	m.closeOnce.Do(func() {
		close(m.closed)
		for _, l := range m.all {
			err = errors.Join(err, l.Close())
		}
		m.acceptors.Wait()
	})
	return err
}

// Addr implements net.Listener.
func (m *mergedListener) Addr() net.Addr { return m.all[0].Addr() }
