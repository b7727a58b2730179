package protocol

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/karstlog/karst/protocol/errorstats"
)

var errAuthFailed = errors.New("login failed")

// Security holds a listener's encryption and authentication settings. It is immutable.
type Security struct {
	TLS       func() *tls.Config                      // nil: plain text
	Principal func(*x509.Certificate) (string, error) // maps a verified client certificate to a principal

	SASL            map[string]SASLMechanism // by name; nil: no SASL
	MaxPreauthBytes int                      // the largest frame that is accepted before SASL authentication
	FailureDelay    time.Duration            // before the response to a failed SASL authentication

	// Report is called for every authentication attempt. After a failure the principal is the one
	// that the client claimed, or empty.
	Report func(who Identity, clientID string, failure error)

	// These checks close connections that are already open. Each may be nil.
	WatchPrincipal   func(principal string) RevocationCheck // for authentication by client certificate
	CheckCertificate func(tls.ConnectionState) error        // the client's certificate has been revoked
	ReportRevoked    func(who Identity, cause error)
}

// SASLMechanism is a SASL mechanism as one listener configures it.
type SASLMechanism struct {
	Start       func() SASLExchange
	MaxLifetime time.Duration // of a session; 0: unlimited
}

// SASLExchange processes the messages of one authentication in order. It may block, and must not
// keep the message.
type SASLExchange func(ctx context.Context, message []byte) SASLStep

// SASLStep is the result of one SASL message.
type SASLStep struct {
	Reply     []byte
	Principal string // the name that the client gave; verified only if Done
	Done      bool
	ViaToken  bool
	Expires   time.Time // of the credential; zero: never

	TokenID      string          // with ViaToken
	Bearer       bool            // the credential is an OAuth token
	Issued       time.Time       // of that token; zero: not known
	Groups       []string        // of that token; see Identity
	CheckRevoked RevocationCheck // nil: the credentials cannot be revoked

	// Failure ends the exchange. If Reply is set too, the client receives it first and fails at its
	// next message (RFC 7628).
	Failure *AuthError
}

// AuthError reports a failed SASL authentication.
type AuthError struct {
	Message string // for the client
	Cause   string // for the logs only; may be empty
}

func (e *AuthError) Error() string { return e.Message }

// setUpTLSAndSASL runs the TLS handshake and prepares SASL authentication, if the listener uses
// them. The client has StallTimeout to complete both.
func (c *conn) setUpTLSAndSASL() error {
	if c.l.Security == nil {
		return nil
	}
	security := c.l.Security()
	c.authDeadline.Store(int64(c.srv.now() + c.srv.opts.StallTimeout))
	c.preauthSlot().MarkWaitingForPeer()
	if security.TLS != nil {
		if err := c.startTLS(security); err != nil {
			return err
		}
	}
	if security.SASL == nil {
		c.releasePreauthSlot()
		return nil
	}
	c.sasl = &saslSession{conn: c}
	c.frames.buffers, c.frames.maxBytes = c.srv.preauthBuffers, security.MaxPreauthBytes
	return nil
}

func (c *conn) markAuthenticated(who Identity, clientID string) {
	security := c.l.Security()
	if c.sasl == nil && security.WatchPrincipal != nil {
		c.checkRevoked.Store(new(security.WatchPrincipal(who.Principal)))
	}
	c.identity.Store(&who)
	security.Report(who, clientID, nil)
	c.closeIfRevoked() // CloseRevokedConns may have checked this connection during the authentication
}

var errHandshake = errors.New("TLS handshake")

// authFailed reports a failure and returns the reason to close the connection.
func (c *conn) authFailed(who Identity, clientID string, cause error) error {
	if c.l.Security != nil {
		c.l.Security().Report(who, clientID, cause)
	}
	reason := "listener " + c.l.Name + ": " + cause.Error()
	switch {
	case errors.Is(cause, errHandshake):
		c.srv.opts.ErrorStats.AddFailedHandshake(who.Caller(clientID), reason)
	case !errors.Is(cause, errNoKafkaClient):
		c.srv.opts.ErrorStats.AddRejectedConn(who.Caller(clientID), errorstats.NameAuthFailed, reason)
	}
	if c.srv.failureLines.allow(c.srv.now(), 20) {
		c.srv.log.Info("failed authentication", "listener", who.Listener, "host", who.Host, "mechanism", who.Mechanism,
			"principal", fmt.Sprintf("%.200s", who.Principal), "err", fmt.Sprintf("%.500s", cause))
	}
	return errAuthFailed
}

// logTLSOnPlainListener logs a TLS client on a plain listener, whose first bytes read as an
// impossible frame size.
func (c *conn) logTLSOnPlainListener(reason error) {
	const tlsHandshakeRecord = 0x1603
	if size, ok := errors.AsType[*FrameSizeError](reason); ok && size.Size>>16 == tlsHandshakeRecord && c.tls.Load() == nil {
		_ = c.authFailed(*c.identity.Load(), "", errTLSOnPlain)
	}
}

// logRateLimit allows a number of log lines in 10 seconds.
type logRateLimit struct {
	mu      sync.Mutex
	until   time.Duration
	left    int
	omitted int
}

func (l *logRateLimit) allow(now time.Duration, lines int) bool {
	_, allowed := l.allowAndCount(now, lines)
	return allowed
}

// allowAndCount is allow, and also returns how many lines were omitted since the last allowed one.
func (l *logRateLimit) allowAndCount(now time.Duration, lines int) (omitted int, allowed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now >= l.until {
		l.until, l.left = now+10*time.Second, lines
	}
	if l.left == 0 {
		l.omitted++
		return 0, false
	}
	l.left--
	omitted, l.omitted = l.omitted, 0
	return omitted, true
}
