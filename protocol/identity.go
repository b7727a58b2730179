package protocol

import "net/netip"

// Anonymous is the principal of a connection that has not logged in.
const Anonymous = "User:ANONYMOUS"

// Identity is the client of a connection. It is immutable: a login replaces the whole value.
type Identity struct {
	Principal string     // "User:" and the name
	Host      netip.Addr // never an IPv4 address mapped to IPv6
	Listener  string
	Mechanism string // the SASL mechanism, "SSL" for a client certificate, "" without a login
	ViaToken  bool   // the login used a delegation token
}

// Identity returns who sent the call.
func (c *Call) Identity() *Identity { return c.conn.identity.Load() }
