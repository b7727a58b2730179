package node

import (
	"net"

	"github.com/karstlog/karst/internal/node/authn"
)

// openHTTPS reads the certificate of the HTTP port. A member of a cluster opens that port before
// all others.
func (n *Node) openHTTPS() (err error) {
	n.https, err = authn.OpenHTTPSPort(n.o.Config, authn.Options{Certs: n.certs, Logger: n.log})
	return err
}

// withTLS adds TLS to the HTTP port, or warns if passwords would cross the network unencrypted.
func (n *Node) withTLS(l net.Listener) net.Listener {
	if c := n.o.Config; n.httpRequiresAuth() && !c.UsesHTTPS() && !n.loopbackHTTP() && (c.Console || !c.PublicMetrics) {
		n.log.Warn("passwords are sent unencrypted to the HTTP port; set karst.http.addr=https://"+c.HTTPAddr,
			"addr", l.Addr().String())
	}
	if n.o.Config.HTTPPlain {
		return l
	}
	return n.https.Listen(l)
}

// httpRequiresAuth reports whether authentication or authorization is enabled.
func (n *Node) httpRequiresAuth() bool {
	return n.o.Config.AuthenticatesClients() || n.o.Config.Authorization.Enabled
}
