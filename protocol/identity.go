package protocol

import (
	"net/netip"

	"github.com/karstlog/karst/protocol/errorstats"
)

// Anonymous is the principal of a connection that has not logged in.
const Anonymous = "User:ANONYMOUS"

// HealthCheckPrincipal is the principal as which brokers examine their own cluster.
const HealthCheckPrincipal = "karst-findings"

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

// Caller is the client with a client id, as the errorstats.Counters knows it.
func (i *Identity) Caller(clientID string) errorstats.Caller {
	if i.Principal == Anonymous {
		return errorstats.Caller{Host: i.Host, ClientID: clientID}
	}
	return errorstats.Caller{Principal: i.Principal, Host: i.Host, ClientID: clientID}
}
