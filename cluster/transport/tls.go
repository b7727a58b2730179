package transport

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"syscall"
)

// tlsHandshake is the first byte of a TLS connection. No kind of stream has this value.
const tlsHandshake = 0x16

var (
	errNoTLS = errors.New("the peer closed the connection during the TLS handshake; check that " +
		"karst.cluster.tls.cert is set on the peer")
	errPlain = errors.New("the peer does not use TLS, but this broker requires it (karst.cluster.tls=require)")
)

// dialTLS is the dialer's handshake. A broker without TLS closes the connection after the first byte.
func (l *Transport) dialTLS(nc net.Conn, addr string) (net.Conn, error) {
	config := l.o.TLS().Clone()
	config.ServerName, _, _ = net.SplitHostPort(addr)
	if verify := config.VerifyConnection; verify != nil {
		config.VerifyConnection = func(s tls.ConnectionState) error {
			if err := verify(s); err != nil {
				return &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
			}
			return nil
		}
	}
	c := tls.Client(&trackedTLSConn{nc, &l.tlsConns}, config)
	err := c.Handshake()
	switch {
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET):
		return nil, errNoTLS
	case errors.As(err, new(*tls.CertificateVerificationError)):
		l.warnOnce("cluster port: rejected the certificate of "+addr, err)
	}
	return c, err
}

// isTLSRejection reports whether the dialer has rejected the peer's certificate, or has received a
// TLS alert. In TLS 1.3, the alert about the dialer's own certificate arrives only with the first
// read.
func isTLSRejection(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error" || errors.As(err, new(*tls.CertificateVerificationError))
}

// readStreamKind reads the kind of an accepted stream, after the TLS handshake if the peer begins
// one.
func (l *Transport) readStreamKind(c net.Conn) (net.Conn, byte, error) {
	first, err := readByte(c)
	switch {
	case err != nil, l.o.TLS == nil:
	case first == tlsHandshake:
		c = tls.Server(&trackedTLSConn{&prefixedConn{Conn: c, pending: []byte{first}}, &l.tlsConns}, l.o.TLS())
		first, err = readByte(c)
	case !l.o.AllowPlain:
		err = errPlain
		if l.kinds[first] != nil {
			host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
			l.warnOnce("cluster port: rejected a broker at "+host, err)
		}
	}
	return c, first, err
}

func readByte(r io.Reader) (byte, error) {
	var b [1]byte
	_, err := io.ReadFull(r, b[:])
	return b[0], err
}

// prefixedConn is a connection that first returns the bytes which were already read from it.
type prefixedConn struct {
	net.Conn
	pending []byte
}

func (u *prefixedConn) Read(b []byte) (int, error) {
	if len(u.pending) == 0 {
		return u.Conn.Read(b)
	}
	n := copy(b, u.pending)
	u.pending = u.pending[n:]
	return n, nil
}
