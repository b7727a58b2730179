package login

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/karstlog/karst/config"
)

// Port is the TLS of the HTTP port. It exists before the other listeners, because the health checks
// must answer while the broker waits for its cluster. Until Open takes it over, it has only the
// static settings.
type Port struct{ l *listener }

// OpenPort returns nil if the HTTP port has no TLS. It uses only the Certs and the Logger of o.
func OpenPort(static *config.Broker, o Options) (*Port, error) {
	if !static.HTTPS() {
		return nil, nil
	}
	l, s := &listener{name: config.HTTPListener}, &state{settings: config.Login{TLS: static.Logins[config.HTTPListener].TLS}}
	if err := errors.Join(check(l.name, s.settings)...); err != nil {
		return nil, err
	}
	if err := (&Listeners{o: o}).configureTLS(l, s); err != nil {
		return nil, fmt.Errorf("listener %s: %w", l.name, err)
	}
	l.current.Store(s)
	return &Port{l}, nil
}

// Listen adds TLS to a listener, unless p is nil. Each handshake takes the newest certificates and
// settings. HTTP/2 is not offered: the port's limits count connections, and one connection could
// carry hundreds of requests.
func (p *Port) Listen(plain net.Listener) net.Listener {
	if p == nil {
		return plain
	}
	return tls.NewListener(plain, &tls.Config{
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return p.l.current.Load().TLS(), nil },
	})
}
