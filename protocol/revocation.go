package protocol

import "errors"

// A login can be revoked while its connection is open. Requests do not check for that. Instead, the
// timer that checks for timeouts also checks each login, and EndRevoked checks all logins at once.

var errRevoked = errors.New("the login was revoked")

// Ended returns the reason why a login is no longer valid, or nil while it is valid. It takes no
// lock and does not wait.
type Ended func() error

// EndRevoked closes the connections whose login has ended, with their waiting requests.
func (s *Server) EndRevoked() {
	for _, c := range s.connections() {
		c.endIfRevoked()
	}
}

// EndRevoked is Server.EndRevoked on the server of the call.
func (c *Call) EndRevoked() { c.conn.srv.EndRevoked() }

// Revoked returns an error if the caller's login has ended.
func (c *Call) Revoked() error { return c.conn.revoked() }

// Last keeps the connection open until API.Serve returns, and closes it once the response is
// written. It is for a request that revokes its own sender.
func (c *Call) Last() { c.conn.lastCall.Store(true) }

func (c *conn) revoked() error {
	if ended := c.ended.Load(); ended != nil && *ended != nil {
		if err := (*ended)(); err != nil {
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

func (c *conn) endIfRevoked() {
	cause := c.revoked()
	if cause == nil || c.lastCall.Load() || c.ctx.Err() != nil {
		return
	}
	if report := c.l.Security().ReportEnd; report != nil {
		report(*c.identity.Load(), cause)
	}
	c.end(errRevoked)
}
