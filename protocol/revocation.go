package protocol

import (
	"errors"
	"maps"
	"slices"
)

// A login can be revoked while its connection is open. Requests do not check for that. Instead, the
// timer that checks for timeouts also checks each login, and CloseRevoked checks all logins at once.
// Both also check the logins of Watch, so a confirmed revocation holds on every port.

var errRevoked = errors.New("the connection's credentials were revoked")

// RevocationCheck returns the reason why a login is no longer valid, or nil while it is valid. It takes no
// lock and does not wait.
type RevocationCheck func() error

// CloseRevoked closes the connections whose login has ended, with their waiting requests.
func (s *Server) CloseRevoked() {
	for _, c := range s.connections() {
		c.closeIfRevoked()
	}
	s.checkWatchedSessions()
}

// watchedSession is a login without a connection of the server.
type watchedSession struct {
	checkRevoked RevocationCheck
	end          func(cause error)
}

// WatchSession treats a login of another protocol, such as that of an HTTP request, like those of the
// server's connections, until stop is called. Once the login has ended, each check calls end,
// which must not wait. A check that is under way may call it after stop.
func (s *Server) WatchSession(checkRevoked RevocationCheck, end func(cause error)) (stop func()) {
	w := &watchedSession{checkRevoked, end}
	s.mu.Lock()
	s.mu.watched[w] = struct{}{}
	s.mu.Unlock()
	w.check() // CloseRevoked may have run since the login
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

// CloseRevoked is Server.CloseRevoked on the server of the call.
func (c *Call) CloseRevoked() { c.conn.srv.CloseRevoked() }

// Revoked returns an error if the caller's login has ended.
func (c *Call) Revoked() error { return c.conn.revoked() }

// CloseAfterResponse keeps the connection open until API.Serve returns, and closes it once the response is
// written. It is for a request that revokes its own sender.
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
	if !c.relayed { // otherwise the broker that has the login reports its end
		if report := c.l.Security().ReportRevoked; report != nil {
			report(*c.identity.Load(), cause)
		}
	}
	c.end(errRevoked)
}
