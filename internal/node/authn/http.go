package authn

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/sasl"
)

// HTTPSPort holds the TLS settings of the HTTP ports. It exists before the other listeners, because
// health checks must be served while the broker waits for its cluster. Until Open takes it over, it
// has only the static settings.
type HTTPSPort struct{ l *listener }

// OpenHTTPSPort loads the TLS settings of the HTTP ports. It returns nil if no HTTP port has TLS.
// Of the options, it uses only Certs and Logger.
func OpenHTTPSPort(static *config.Broker, o Options) (*HTTPSPort, error) {
	if static.Security[config.HTTPListener].TLS == nil {
		return nil, nil
	}
	l := &listener{name: config.HTTPListener}
	s := &listenerSecurity{settings: config.ListenerSecurity{TLS: static.Security[config.HTTPListener].TLS}}
	if err := errors.Join(check(l.name, s.settings)...); err != nil {
		return nil, err
	}
	if err := (&Listeners{o: o}).configureTLS(l, s); err != nil {
		return nil, fmt.Errorf("listener %s: %w", l.name, err)
	}
	l.current.Store(s)
	return &HTTPSPort{l}, nil
}

// Listen adds TLS to a listener, unless p is nil. Each handshake takes the newest certificates and
// settings. HTTP/2 is not offered: the port's limits count connections, and one connection could
// carry hundreds of requests.
func (p *HTTPSPort) Listen(plain net.Listener) net.Listener {
	if p == nil {
		return plain
	}
	return tls.NewListener(plain, &tls.Config{
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return p.l.current.Load().TLS(), nil },
	})
}

// CheckToken verifies a bearer token as any listener with signed OAUTHBEARER tokens would. It tries
// all those listeners before it waits for a signing key, so that one issuer's tokens never wait for
// another issuer.
func (ls *Listeners) CheckToken(ctx context.Context, token string) (who sasl.Identity, err error) {
	noWait, cancel := context.WithCancel(ctx)
	cancel()
	var bearers []*sasl.BearerValidator
	for _, name := range slices.Sorted(maps.Keys(ls.byName)) {
		if bearer := ls.byName[name].current.Load().bearer; bearer != nil {
			bearers = append(bearers, bearer)
		}
	}
	for _, ctx := range []context.Context{noWait, ctx} {
		for _, bearer := range bearers {
			claimed, rejection := bearer.ValidateAccessToken(ctx, token)
			if rejection == nil {
				return claimed, nil
			}
			if err == nil || errors.Is(err, sasl.ErrUnknownKey) || claimed.Principal != "" { // prefer the more specific error
				who, err = claimed, rejection
			}
		}
	}
	return who, cmp.Or(err, errors.New("no listener accepts signed OAUTHBEARER tokens"))
}

// CheckCertificate returns the principal of a connection that the HTTPSPort accepted with a client
// certificate. It verifies the certificate again for every request, because a connection can stay
// open after the certificate has expired, and can be older than the trust store and the revocation
// lists.
func (ls *Listeners) CheckCertificate(state *tls.ConnectionState) (string, error) {
	l, leaf := ls.byName[config.HTTPListener], state.PeerCertificates[0]
	s, o := l.current.Load(), x509.VerifyOptions{
		Roots: l.source.Current().Pool, Intermediates: x509.NewCertPool(),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	if s.settings.TLS.ClientAuth == "none" {
		return "", errors.New("client certificate authentication is no longer enabled")
	}
	for _, issuer := range state.PeerCertificates[1:] {
		o.Intermediates.AddCert(issuer)
	}
	if _, err := leaf.Verify(o); err != nil {
		return "", err
	}
	if err := l.source.CheckRevocation(*state); err != nil {
		return "", err
	}
	return s.Principal(leaf)
}
