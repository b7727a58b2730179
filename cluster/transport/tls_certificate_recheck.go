package transport

import (
	"crypto/tls"
	"crypto/x509"
	"maps"
	"net"
	"sync"
	"time"
)

// TLS checks a certificate only once, and connections between brokers last for months. Somebody who
// stole a certificate would keep a broker's permissions after the certificate was revoked or its CA
// was removed. So the transport remembers each peer's certificates, and checks them again when the
// trusted CAs or revocation lists have changed.

// tlsConnSet is the set of open TLS connections. The zero value is empty.
type tlsConnSet struct {
	mu    sync.Mutex
	conns map[*trackedTLSConn]peerCertificates
}

type peerCertificates struct {
	state tls.ConnectionState
	at    time.Time
}

// trackedTLSConn is the TCP connection below TLS. Closing it removes it from the set of open TLS
// connections.
type trackedTLSConn struct {
	net.Conn
	set *tlsConnSet
}

func (c *trackedTLSConn) Close() error {
	c.set.mu.Lock()
	delete(c.set.conns, c)
	c.set.mu.Unlock()
	return c.Conn.Close()
}

// trackTLSConn remembers a connection whose handshake has succeeded, until it is closed. It checks
// the peer once more, because a RecheckCertificates call during the handshake would have missed it.
func (l *Transport) trackTLSConn(c net.Conn) error {
	secure, ok := c.(*tls.Conn)
	if !ok {
		return nil
	}
	below, h := secure.NetConn().(*trackedTLSConn), peerCertificates{secure.ConnectionState(), time.Now()}
	l.tlsConns.mu.Lock()
	if l.tlsConns.conns == nil {
		l.tlsConns.conns = map[*trackedTLSConn]peerCertificates{}
	}
	l.tlsConns.conns[below] = h
	l.tlsConns.mu.Unlock()
	if err := h.verify(l.o.TLS()); err != nil {
		_ = below.Close() // the failed certificate check is the error to report
		return err
	}
	return nil
}

// RecheckCertificates closes the connections whose peer the current TLS configuration would reject.
// Brokers with a rotated certificate reconnect immediately.
func (l *Transport) RecheckCertificates() {
	l.tlsConns.mu.Lock()
	open := maps.Clone(l.tlsConns.conns)
	l.tlsConns.mu.Unlock()
	closed := 0
	for c, h := range open {
		if h.verify(l.o.TLS()) != nil {
			_ = c.Close() // the goroutine that reads the connection gets an error
			closed++
		}
	}
	if closed > 0 {
		l.o.Logger.Info("cluster port: closed connections whose certificates are no longer trusted", "count", closed)
	}
}

// verify checks the peer's certificates against config as of the time of the handshake, so that a
// certificate's expiry alone does not end a connection.
func (h peerCertificates) verify(config *tls.Config) (err error) {
	o := x509.VerifyOptions{
		Roots: config.RootCAs, Intermediates: x509.NewCertPool(), CurrentTime: h.at,
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, c := range h.state.PeerCertificates[1:] {
		o.Intermediates.AddCert(c)
	}
	h.state.VerifiedChains, err = h.state.PeerCertificates[0].Verify(o)
	if err != nil || config.VerifyConnection == nil {
		return err
	}
	return config.VerifyConnection(h.state)
}
