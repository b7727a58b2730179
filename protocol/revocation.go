package protocol

import (
	"errors"
	"maps"
	"slices"
)

// Credentials can be revoked while their connection is open. Requests do not check for that.
// Instead, the timer that enforces timeouts also checks each connection's credentials, and
// CloseRevokedConns checks all of them immediately. Both also check the sessions passed to
// WatchForRevocation, so a confirmed revocation applies on every port.

var errRevoked = errors.New("the connection's credentials were revoked")

// RevocationCheck returns the reason why a session's credentials are no longer valid, or nil while
// they are valid. It takes no lock and does not block.
type RevocationCheck func() error

// CloseRevokedConns closes the connections whose credentials have been revoked, and abandons their
// waiting requests.
func (s *Server) CloseRevokedConns() {
	for _, c := range s.connections() {
		c.closeIfRevoked()
	}
	s.checkWatchedSessions()
}

// watchedSession is an authenticated session that has no connection to the server.
type watchedSession struct {
	checkRevoked RevocationCheck
	end          func(cause error)
}

// WatchForRevocation checks a session of another protocol, such as that of an HTTP request, for
// revocation along with the server's connections, until stop is called. Once the session is
// revoked, each check calls end, which must not block. A check that is in progress may call end
// after stop.
func (s *Server) WatchForRevocation(checkRevoked RevocationCheck, end func(cause error)) (stop func()) {
	w := &watchedSession{checkRevoked, end}
	s.mu.Lock()
	s.mu.watched[w] = struct{}{}
	s.mu.Unlock()
	w.check() // CloseRevokedConns may have run since the authentication
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.mu.watched, w)
	}
}

func (s *Server) checkWatchedSessions() {
	s.mu.Lock()
	all := slices.Collect(maps.Keys(s.mu.watched))
	s.mu.Unlock()
	for _, w := range all {
		w.check()
	}
}

func (w *watchedSession) check() {
	if cause := w.checkRevoked(); cause != nil {
		w.end(cause)
	}
}

// CloseRevokedConns calls Server.CloseRevokedConns on the call's server.
func (c *Call) CloseRevokedConns() { c.conn.srv.CloseRevokedConns() }

// RevocationError returns an error if the caller's credentials have been revoked.
func (c *Call) RevocationError() error { return c.conn.revoked() }

// CloseAfterResponse keeps the connection open until API.Serve returns, and closes it once the
// response is written. It is for a request that revokes its own sender.
func (c *Call) CloseAfterResponse() { c.conn.closeAfterResponse.Store(true) }

func (c *conn) revoked() error {
	if checkRevoked := c.checkRevoked.Load(); checkRevoked != nil && *checkRevoked != nil {
		if err := (*checkRevoked)(); err != nil {
			return err
		}
	}
	if s := c.tls.Load(); s != nil {
		if check := c.l.Security().CheckCertificate; check != nil {
			return check(s.tls.ConnectionState())
		}
	}
	return nil
}

func (c *conn) closeIfRevoked() {
	cause := c.revoked()
	if cause == nil || c.closeAfterResponse.Load() || c.ctx.Err() != nil {
		return
	}
	if !c.relayed { // otherwise the broker that authenticated the client reports it
		if report := c.l.Security().ReportRevoked; report != nil {
			report(*c.identity.Load(), cause)
		}
	}
	c.end(errRevoked)
}
