package protocol

import (
	"context"
	"math"
	"net"

	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/preauth"
)

// A connection to a listener with TLS or SASL holds a pre-authentication slot (a preauth.Slot) until
// it has authenticated. That limits the number and the memory of unauthenticated connections. The
// slot is charged for every byte of the handshake and of the requests, and is never refunded. That
// covers whatever the connection keeps of those bytes: frames, client ids, names and the SASL
// state. A listener without security has no authentication, so only the connection limits apply to
// it.

// preauthResponseBytes is charged with each request, for a response that the client leaves unread.
const preauthResponseBytes = 256

// newPreauthBuffers returns the buffer pool for unauthenticated connections. It has no limit,
// because their pre-authentication slots are charged instead.
func newPreauthBuffers(poison bool) *buffers {
	unbounded := memory.NewPool("login", math.MaxInt64)
	return newBuffers(memory.Requests{Small: unbounded, Large: unbounded, Arrived: unbounded}, poison)
}

// admitWithPreauthSlot admits an accepted connection. If the listener uses TLS or SASL, it may
// first wait for a pre-authentication slot.
func (s *Server) admitWithPreauthSlot(ctx context.Context, l *listener, nc net.Conn) *conn {
	s.evictUnauthenticated(ctx, l, nc)
	if l.Security == nil {
		return s.admit(ctx, l, nc)
	}
	cost := preauth.PlaintextCost
	if l.Security().TLS != nil {
		cost = preauth.TLSCost
	}
	preauthSlot, err := s.opts.Preauth.Acquire(ctx, l.Name, nc, cost)
	if err != nil {
		return nil // the server stops
	}
	c := s.admit(preauth.NewContext(ctx, preauthSlot), l, nc)
	if c == nil {
		preauthSlot.Release()
		return nil
	}
	c.frames.preauthSlot = preauthSlot
	preauthSlot.SetCloseFunc(func() {
		c.reset()
		c.end(preauth.ErrEvicted)
	})
	return c
}

// evictUnauthenticated closes an unauthenticated connection if the new connection would otherwise
// exceed a limit.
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
		s.opts.Preauth.EvictFromAddr(nc, ports)
	} else {
		s.opts.Preauth.EvictFromPorts(ctx, ports)
	}
}

// preauthSlot returns the connection's pre-authentication slot, or nil once the client has
// authenticated. Only the reading goroutine uses it.
func (c *conn) preauthSlot() *preauth.Slot { return c.frames.preauthSlot }

func (c *conn) releasePreauthSlot() {
	c.authDeadline.Store(0)
	c.frames.preauthSlot.MarkAuthenticated()
	c.frames.preauthSlot = nil
}
