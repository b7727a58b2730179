package protocol

import (
	"context"
	"math"
	"net"

	"github.com/karstlog/karst/internal/lobby"
	"github.com/karstlog/karst/internal/memory"
)

// A connection to a listener with TLS or SASL holds a login slot (a lobby.Seat) until it has logged
// in. That limits the number and the memory of unauthenticated connections. The slot is charged for
// every byte of the handshake and of the requests, and is never refunded. That covers whatever the
// connection keeps of those bytes: frames, client ids, names and the state of SASL. A listener
// without security has no login, so only the connection limits apply to it.

// loginResponseBytes is charged with each request, for a response that the client leaves unread.
const loginResponseBytes = 256

// newLoginBuffers returns the buffer pool for connections that have not logged in. It has no limit,
// because their login slots are charged instead.
func newLoginBuffers(poison bool) *buffers {
	unbounded := memory.NewPool("login", math.MaxInt64)
	return newBuffers(memory.Requests{Small: unbounded, Large: unbounded, Arrived: unbounded}, poison)
}

// admitWithLoginSlot admits an accepted connection. If the listener requires a login, it may first
// wait for room among the unauthenticated connections.
func (s *Server) admitWithLoginSlot(ctx context.Context, l *listener, nc net.Conn) *conn {
	s.evictUnauthenticated(ctx, l, nc)
	if l.Security == nil {
		return s.admit(ctx, l, nc)
	}
	cost := lobby.Plain
	if l.Security().TLS != nil {
		cost = lobby.TLS
	}
	loginSlot, err := s.opts.Lobby.Enter(ctx, l.Name, nc, cost)
	if err != nil {
		return nil // the server stops
	}
	c := s.admit(lobby.With(ctx, loginSlot), l, nc)
	if c == nil {
		loginSlot.Leave()
		return nil
	}
	c.frames.loginSlot = loginSlot
	loginSlot.CloseWith(func() {
		c.reset()
		c.end(lobby.ErrEvicted)
	})
	return c
}

// evictUnauthenticated closes a connection that has not logged in, if a limit would refuse the new
// one.
func (s *Server) evictUnauthenticated(ctx context.Context, l *listener, nc net.Conn) {
	s.mu.Lock()
	reached := s.reachedLimitLocked(l, addrPort(nc.RemoteAddr()).Addr())
	s.mu.Unlock()
	if reached == noLimit {
		return
	}
	var ports []string
	for _, other := range s.listeners {
		if other == l || reached == addressLimit || reached == serverLimit && !other.Unlimited {
			ports = append(ports, other.Name)
		}
	}
	if reached == addressLimit {
		s.opts.Lobby.DisplaceFrom(nc, ports)
	} else {
		s.opts.Lobby.Displace(ctx, ports)
	}
}

// loginSlot returns the connection's place among the unauthenticated ones, or nil once the client
// has logged in. Only the reading goroutine uses it.
func (c *conn) loginSlot() *lobby.Seat { return c.frames.loginSlot }

func (c *conn) releaseLoginSlot() {
	c.loginBy.Store(0)
	c.frames.loginSlot.LoggedIn()
	c.frames.loginSlot = nil
}
