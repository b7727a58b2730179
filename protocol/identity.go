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
	// Groups has "Group:" and the name for each group that the login's OAuth token names. It is
	// nil if the login says nothing about groups, and empty if the token names none.
	Groups []string
}

// Identity returns who sent the call.
func (c *Call) Identity() *Identity { return c.conn.identity.Load() }
