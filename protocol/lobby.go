package protocol

import (
	"context"
	"math"
	"net"

	"github.com/karstlog/karst/internal/lobby"
	"github.com/karstlog/karst/internal/memory"
)

// A connection to a listener with TLS or SASL has a seat in the lobby until it has logged in. The
// seat is charged with every byte of the handshake and of the requests, and is never refunded. That
// covers whatever the connection keeps of them: frames, client ids, names and the state of SASL.
// A listener without security has no login, and only the limits of connections apply to it.

// loginResponseBytes is charged with each request, for a response that the client leaves unread.
const loginResponseBytes = 256

// newLoginBuffers returns buffers that nobody waits for.
func newLoginBuffers(poison bool) *buffers {
	unbounded := memory.NewPool("login", math.MaxInt64)
	return newBuffers(memory.Requests{Small: unbounded, Large: unbounded, Arrived: unbounded}, poison)
}

// enter is admit for a connection that was accepted. It may wait for the lobby.
func (s *Server) enter(ctx context.Context, l *listener, nc net.Conn) *conn {
	s.displace(ctx, l, nc)
	if l.Security == nil {
		return s.admit(ctx, l, nc)
	}
	cost := lobby.Plain
	if l.Security().TLS != nil {
		cost = lobby.TLS
	}
	seat, err := s.opts.Lobby.Enter(ctx, l.Name, nc, cost)
	if err != nil {
		return nil // the server stops
	}
	c := s.admit(lobby.With(ctx, seat), l, nc)
	if c == nil {
		seat.Leave()
		return nil
	}
	c.frames.seat = seat
	seat.CloseWith(func() {
		c.reset()
		c.end(lobby.ErrEvicted)
	})
	return c
}

// displace closes a connection that has not logged in, if a limit would refuse the new one.
func (s *Server) displace(ctx context.Context, l *listener, nc net.Conn) {
	s.mu.Lock()
	reached := s.limitLocked(l, addrPort(nc.RemoteAddr()).Addr())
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

// seat is nil once the client has logged in. Only the reading goroutine uses it.
func (c *conn) seat() *lobby.Seat { return c.frames.seat }

func (c *conn) leaveLobby() {
	c.loginBy.Store(0)
	c.frames.seat.LoggedIn()
	c.frames.seat = nil
}
