package protocol

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/errorstats"
)

// The backoff of the accept loop while the process is out of file descriptors, or the system is out
// of memory.
const (
	minAcceptBackoff = 5 * time.Millisecond
	maxAcceptBackoff = time.Second
)

// stopGrace is how long a stopping server keeps sending completed responses.
const stopGrace = 250 * time.Millisecond

// accept takes connections until ctx ends.
func (s *Server) accept(ctx context.Context, l *listener, g *sync.WaitGroup) error {
	backoff, failures := timeutil.Backoff{First: minAcceptBackoff, Max: maxAcceptBackoff}, 0
	for {
		nc, err := l.Listener.Accept()
		switch {
		case err == nil:
			failures = 0
			if c := s.admitWithPreauthSlot(ctx, l, nc); c != nil {
				g.Go(c.run)
			}
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return err
		default:
			if failures == 0 {
				s.log.Warn("cannot accept connections", "listener", l.Name, "err", err)
			}
			l.metrics.failed.Inc()
			s.opts.ErrorStats.AddRejectedConn(errorstats.Caller{}, errorstats.NameNoFileDescriptors, err.Error())
			timeutil.Sleep(ctx.Done(), backoff.Delay(failures))
			failures++
		}
	}
}

// admit registers a connection, or resets it immediately if a connection limit has been reached.
func (s *Server) admit(ctx context.Context, l *listener, nc net.Conn) *conn {
	ip := addrPort(nc.RemoteAddr()).Addr()
	s.mu.Lock()
	reached := s.reachedLimitLocked(l, ip)
	if reached == noLimit && ctx.Err() == nil {
		c := newConn(ctx, s, l, nc)
		s.mu.conns[c] = struct{}{}
		s.mu.perIP[ip]++
		l.open++
		if !l.Unlimited {
			s.mu.limited++
		}
		s.mu.Unlock()
		s.setSocketOptions(nc)
		l.metrics.accepted.Inc()
		l.metrics.open.Inc()
		s.reportConnections()
		return c
	}
	name, why := s.describeLimitLocked(reached, l, ip)
	s.mu.Unlock()
	if reached != noLimit {
		s.opts.ErrorStats.AddRejectedConn(errorstats.Caller{Host: ip}, name, why)
		if s.limitLines.allow(s.now(), 1) { // logged immediately, since kctl cannot connect to ask
			s.log.Warn("rejecting connections because a connection limit was reached", "listener", l.Name, "reason", why)
		}
		reason := "max_connections"
		if reached == addressLimit {
			reason = "max_connections_per_ip"
		}
		s.metrics.rejected.WithLabelValues(reason).Inc()
		l.metrics.rejected.Inc()
	}
	preauth.ResetConn(nc)
	return nil
}

// connectionLimit identifies one of the connection limits.
type connectionLimit int8

const (
	noLimit connectionLimit = iota
	serverLimit
	listenerLimit
	addressLimit
)

// reachedLimitLocked returns the connection limit, if any, that a new connection from ip on l would
// exceed.
func (s *Server) reachedLimitLocked(l *listener, ip netip.Addr) connectionLimit {
	if l.exempt {
		return noLimit
	}
	limit, ok := s.opts.ConnectionsPerIP[ip]
	if !ok {
		limit = s.opts.MaxConnectionsPerIP
		ok = limit != 0
	}
	if ok && s.mu.perIP[ip] >= limit {
		return addressLimit
	}
	if limit, ok := s.mu.perListener[l.Name]; ok && l.open >= limit {
		return listenerLimit
	}
	if limit := s.opts.MaxConnections; limit > 0 && !l.Unlimited && s.mu.limited >= limit {
		return serverLimit
	}
	return noLimit
}

// setSocketOptions sets the socket's options. TCP_NODELAY is Go's default.
func (s *Server) setSocketOptions(nc net.Conn) {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return
	}
	if n := s.opts.SendBufferBytes; n > 0 {
		_ = tcp.SetWriteBuffer(n)
	}
	if n := s.opts.ReceiveBufferBytes; n > 0 {
		_ = tcp.SetReadBuffer(n)
	}
}

// unregisterConn unregisters a closed connection.
func (s *Server) unregisterConn(c *conn, reason error) {
	ip := c.info.Load().Remote.Addr()
	s.mu.Lock()
	delete(s.mu.conns, c)
	c.l.open--
	if s.mu.perIP[ip]--; s.mu.perIP[ip] <= 0 {
		delete(s.mu.perIP, ip)
	}
	if !c.l.Unlimited {
		s.mu.limited--
	}
	s.mu.Unlock()
	c.l.metrics.open.Dec()
	s.reportConnections()
	c.countClose(reason)
	s.metrics.ended.WithLabelValues(closeReasonLabel(reason)).Inc()
	info := c.info.Load()
	s.log.Debug("connection ended", "listener", c.l.Name, "remote", info.Remote, "client", info.ClientName, "err", reason)
}

func (s *Server) reportConnections() {
	if s.opts.OnConnections == nil {
		return
	}
	s.mu.Lock()
	open := len(s.mu.conns)
	s.mu.Unlock()
	s.opts.OnConnections(open)
}

// connections returns a snapshot of the open connections.
func (s *Server) connections() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.mu.conns))
}

// now returns the time since the server was created. It is never zero.
func (s *Server) now() time.Duration { return max(1, time.Since(s.started)) }

// enforceTimeouts ends connections whose peer has stalled or is gone. It enforces the timeouts of
// all connections.
func (s *Server) enforceTimeouts(ctx context.Context) {
	interval := min(max(min(s.opts.IdleTimeout, s.opts.StallTimeout)/8, 5*time.Millisecond), time.Second)
	t := time.NewTicker(interval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		allow := s.opts.timeouts(s.buffers.Waiting() > 0)
		s.closeSlowReaders()
		now := s.now()
		for _, c := range s.connections() {
			c.closeIfTimedOutOrGone(now, allow)
		}
		s.checkWatchedSessions()
	}
}
