package protocol

import (
	"context"
	"net"
)

// ServeRelayedConn serves a connection whose client has authenticated elsewhere, until the
// connection or ctx ends, and then closes it. The client gets the addresses of the named listener,
// whose TLS and SASL settings do not apply. The connection is closed when its credentials are
// revoked.
func (s *Server) ServeRelayedConn(ctx context.Context, nc net.Conn, listenerName string, who Identity, checkRevoked RevocationCheck) {
	defer nc.Close()
	l := &listener{Name: listenerName, metrics: s.metrics.listener(who.Listener)}
	if who.Principal == HealthCheckPrincipal { // it must be able to report that a limit is reached
		l.exempt, l.Unlimited = true, true
	}
	if c := s.admit(ctx, l, nc); c != nil {
		c.identity.Store(&who)
		c.relayed = true
		c.checkRevoked.Store(&checkRevoked)
		c.closeIfRevoked() // CloseRevokedConns may have run while the connection was being set up
		defer context.AfterFunc(ctx, func() { c.stop(stopGrace) })()
		c.run()
	}
}

// IsRelayed reports whether the call's connection is served by ServeRelayedConn.
func (c *Call) IsRelayed() bool { return c.conn.relayed }
