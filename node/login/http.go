package login

import (
	"crypto/tls"
	"net"

	"github.com/karstlog/karst/config"
)

// HTTPS adds TLS to the HTTP port if its address asks for it. Each handshake takes the newest
// certificates and settings. HTTP/2 is not offered: the port's limits count connections, and one
// connection could carry hundreds of requests.
func (ls *Listeners) HTTPS(plain net.Listener) net.Listener {
	l := ls.byName[config.HTTPListener]
	if l == nil || l.current.Load().TLS == nil {
		return plain
	}
	return tls.NewListener(plain, &tls.Config{
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return l.current.Load().TLS(), nil },
	})
}
