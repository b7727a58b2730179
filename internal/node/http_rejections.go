package node

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"

	"github.com/karstlog/karst/internal/node/authn"
	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/protocol/errorstats"
)

// These functions count the connections and requests that the HTTP ports reject before
// authentication.

// countEviction counts an unauthenticated connection that was closed to make room for newer ones.
func (n *Node) countEviction(port string, host netip.Addr) {
	n.errorStats.AddRejectedConn(errorstats.Caller{Host: host}, errorstats.NamePreauthEvicted,
		"listener "+port+": too many unauthenticated connections")
}

// countGateRejection counts a request that console.APIAuthMiddleware rejects.
func (n *Node) countGateRejection(r *http.Request, status int, reason string) {
	switch {
	case r.URL.Path == "/" || r.URL.Path == "": // a port probe
	case status == http.StatusServiceUnavailable: // the broker is starting, which it reports elsewhere
	case status == http.StatusUnauthorized && r.Header.Get("Authorization") != "": // the authenticator counts it, with the cause
	default:
		n.errorStats.AddRejectedConn(errorstats.Caller{Host: authn.RemoteHost(r)}, errorstats.HTTPErrorName(status), reason)
	}
}

// limitUnauthenticated applies the limit on unauthenticated connections to an HTTP server, and
// counts rejected TLS handshakes. It does not count peers that do not speak TLS or that disconnect,
// as port probes do, and browsers that do not trust the certificate.
func (n *Node) limitUnauthenticated(server *http.Server, tcp net.Listener, hasTLS bool) net.Listener {
	guarded := n.preauth.ConfigureHTTP(server, tcp, hasTLS)
	if !hasTLS {
		return plainListener{guarded, n.countTLSOnPlain}
	}
	next := server.ConnState
	server.ConnState = func(nc net.Conn, state http.ConnState) {
		next(nc, state)
		secure, ok := nc.(*tls.Conn)
		if !ok || state != http.StateClosed {
			return
		}
		err := secure.Handshake() // returns the earlier result
		if err == nil || errors.Is(err, io.EOF) || errors.As(err, new(*net.OpError)) ||
			errors.As(err, new(tls.RecordHeaderError)) {
			return
		}
		n.errorStats.AddFailedHandshake(callerAt(nc), "HTTPS: "+err.Error())
	}
	return guarded
}

func callerAt(nc net.Conn) errorstats.Caller {
	from, _ := netip.ParseAddrPort(nc.RemoteAddr().String()) // the zero value names no host
	return errorstats.Caller{Host: from.Addr().Unmap()}
}

func (n *Node) countTLSOnPlain(nc net.Conn) {
	n.errorStats.AddRejectedConn(callerAt(nc), errorstats.NameAuthFailed, "HTTPS: TLS is not enabled on this port")
}

// plainListener reports the peers that begin a TLS handshake on a port without TLS. net/http
// rejects them without calling any hook.
type plainListener struct {
	net.Listener
	onHandshake func(net.Conn)
}

func (l plainListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if c, ok := nc.(*preauth.Conn); ok {
		return &plainConn{Conn: c, onHandshake: l.onHandshake}, nil
	}
	return nc, err
}

type plainConn struct {
	*preauth.Conn
	onHandshake func(net.Conn) // nil after the first bytes
}

// NetConn returns the wrapped connection, so that the pre-authentication limiter can find it.
func (c *plainConn) NetConn() net.Conn { return c.Conn }

func (c *plainConn) Read(b []byte) (int, error) {
	const handshakeRecord = 22
	n, err := c.Conn.Read(b)
	if n > 0 && c.onHandshake != nil {
		if b[0] == handshakeRecord {
			c.onHandshake(c)
		}
		c.onHandshake = nil
	}
	return n, err
}
