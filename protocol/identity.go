package protocol

import (
	"net/netip"

	"github.com/karstlog/karst/protocol/errorstats"
)

// AnonymousPrincipal is the principal of a connection that has not authenticated.
const AnonymousPrincipal = "User:ANONYMOUS"

// HealthCheckPrincipal is the principal with which brokers run health checks on their own cluster.
const HealthCheckPrincipal = "karst-findings"

// Identity identifies the client of a connection. It is immutable: authentication replaces the
// whole value.
type Identity struct {
	Principal string     // "User:" and the name
	Host      netip.Addr // never an IPv4 address mapped to IPv6
	Listener  string
	Mechanism string // the SASL mechanism, "SSL" for a client certificate, "" if unauthenticated
	ViaToken  bool   // the client authenticated with a delegation token
	// Groups has "Group:" and the name for each group in the client's OAuth token. It is nil if the
	// credentials carry no group information, and empty if the token lists no group.
	Groups []string
}

// Identity returns who sent the call.
func (c *Call) Identity() *Identity { return c.conn.identity.Load() }

// Caller returns the client, with the given client id, in the form that errorstats.Counters uses.
func (i *Identity) Caller(clientID string) errorstats.Caller {
	if i.Principal == AnonymousPrincipal {
		return errorstats.Caller{Host: i.Host, ClientID: clientID}
	}
	return errorstats.Caller{Principal: i.Principal, Host: i.Host, ClientID: clientID}
}
