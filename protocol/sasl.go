package protocol

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	keySASLHandshake    = 17
	keySASLAuthenticate = 36
)

// minReauthInterval separates two re-authentications of a connection, as in Kafka.
const minReauthInterval = time.Second

// closeLinger is how long a client has to close its connection after a failed authentication.
const closeLinger = time.Second

// The errors of SASLHandshake and SASLAuthenticate, besides *AuthError.
var (
	ErrNoSASL        = errors.New("SASL is not enabled on this listener")
	ErrSASLState     = errors.New("SASL request received after successful authentication")
	ErrSASLMechanism = errors.New("unsupported SASL mechanism")
)

var errSessionExpired = errors.New("SASL session expired")

// saslSession is the SASL authentication state of a connection (KIP-43, KIP-152, KIP-368). Only the
// reading goroutine uses it.
type saslSession struct {
	conn          *conn
	authenticated bool
	expires       time.Time // zero: never, and re-authentication is off
	lastReauth    time.Time

	// The authentication in progress.
	exchange    SASLExchange // nil: none
	mechanism   string
	maxLifetime time.Duration
	clientID    string
	headerless  bool       // handshake v0: messages come without request headers
	failure     *AuthError // already reported; returned in response to the client's next message

	closing bool // close the connection after the next response
}

// admit returns an error if the request must close the connection.
func (s *saslSession) admit(h header, now time.Time) error {
	switch key := h.api.Key; {
	case s.exchange != nil:
		if key == keySASLAuthenticate {
			return nil
		}
	case key == keySASLHandshake:
		return nil
	case s.authenticated && !s.expires.IsZero() && now.After(s.expires):
		return errSessionExpired
	case s.authenticated || key == keyAPIVersions:
		return nil
	}
	return s.conn.authFailed(s.identity(""), h.clientID,
		fmt.Errorf("unexpected %s request before SASL authentication", h.api.name))
}

// runBetweenRequests does the SASL work between two requests: it runs an exchange without request
// headers, closes the connection after a failed authentication, and switches to the shared buffers
// after a successful one.
func (s *saslSession) runBetweenRequests() error {
	if s.headerless {
		if err := s.authenticateWithoutHeaders(); err != nil {
			return err
		}
	}
	if s.closing {
		// kafka-python discards a response that arrives together with the end of the stream, so the client closes first.
		s.conn.nc.SetReadDeadline(time.Now().Add(closeLinger))
		_ = s.conn.frames.bufferAtLeast(1) // writes the response before it waits
		return errAuthFailed
	}
	if s.authenticated {
		s.conn.frames.buffers = s.conn.srv.buffers
	}
	s.conn.preauthSlot().MarkResponded()
	return nil
}

// SASLHandshake starts an authentication or a re-authentication, and returns the listener's
// mechanisms. Call it within API.Serve. After ErrSASLMechanism the connection closes once the
// response is written.
func (c *Call) SASLHandshake(mechanism string) ([]string, error) {
	s := c.conn.sasl
	if s == nil {
		return nil, ErrNoSASL
	}
	if s.authenticated {
		if s.expires.IsZero() || c.version == 0 || c.received.Sub(s.lastReauth) < minReauthInterval {
			return nil, ErrSASLState
		}
		s.lastReauth = c.received
	}
	enabled := c.conn.l.Security().SASL
	names := slices.Sorted(maps.Keys(enabled))
	m, ok := enabled[mechanism]
	if !ok {
		_ = c.conn.authFailed(s.identity(""), c.clientID, fmt.Errorf("%w %.40q", ErrSASLMechanism, mechanism))
		s.closing = true
		return names, ErrSASLMechanism
	}
	s.exchange, s.mechanism, s.maxLifetime, s.clientID, s.headerless = m.Start(), mechanism, m.MaxLifetime, c.clientID, c.version == 0
	if before := c.Identity(); s.authenticated && mechanism != before.Mechanism {
		s.fail(before.Principal, &AuthError{
			Message: fmt.Sprintf("Cannot change the SASL mechanism during re-authentication from %s to %s", before.Mechanism, mechanism),
		})
	}
	return names, nil
}

// SASLAuthenticate processes the client's next message. Call it within API.Serve. The lifetime is 0
// unless a session that expires has begun. After an *AuthError the connection closes once the
// response is written.
func (c *Call) SASLAuthenticate(message []byte) (reply []byte, lifetime time.Duration, err error) {
	switch s := c.conn.sasl; {
	case s == nil:
		return nil, 0, ErrNoSASL
	case s.exchange == nil:
		return nil, 0, ErrSASLState
	default:
		c.conn.releaseBigBodySlot(c) // authentication may wait
		reply, lifetime, err = s.step(message)
		if s.closing {
			c.MayWaitUntil(c.received.Add(c.conn.l.Security().FailureDelay))
		}
		return reply, lifetime, err
	}
}

func (s *saslSession) step(message []byte) (reply []byte, lifetime time.Duration, err error) {
	c := s.conn
	if s.failure == nil {
		// A client that hangs up leaves the queue of password checks.
		c.activity.recordWait(c.srv.now(), waitingOffSocket, 0)
		c.preauthSlot().MarkProcessing()
		step := s.exchange(c.ctx, message)
		c.preauthSlot().MarkWaitingForPeer()
		c.activity.recordReaderResumed()
		switch before := c.identity.Load().Principal; {
		case c.ctx.Err() != nil:
			if !c.stopped() { // otherwise password guesses that hang up early would leave no trace
				s.fail(step.Principal, &AuthError{Message: "the connection was closed during authentication"})
			}
			return nil, 0, c.ctx.Err()
		case step.Failure != nil:
			s.fail(step.Principal, step.Failure)
			if step.Reply != nil {
				return step.Reply, 0, nil
			}
		case !step.Done:
			return step.Reply, 0, nil
		case s.authenticated && step.Principal != before:
			s.fail(step.Principal, &AuthError{
				Message: fmt.Sprintf("Cannot change principals during re-authentication from %s: %s", before, step.Principal),
			})
		default:
			return step.Reply, s.succeed(step), nil
		}
	}
	s.closing = true
	c.frames.releaseBuffer()
	timeutil.Sleep(c.ctx.Done(), c.l.Security().FailureDelay)
	return nil, 0, s.failure
}

func (s *saslSession) identity(principal string) Identity {
	return Identity{Principal: principal, Host: s.conn.identity.Load().Host, Listener: s.conn.l.Name, Mechanism: s.mechanism}
}

func (s *saslSession) fail(principal string, failure *AuthError) {
	s.failure = failure
	_ = s.conn.authFailed(s.identity(principal), s.clientID, errors.New(cmp.Or(failure.Cause, failure.Message)))
}

func (s *saslSession) succeed(step SASLStep) (lifetime time.Duration) {
	c, now := s.conn, time.Now()
	lifetime = s.maxLifetime
	if left := step.Expires.Sub(now); !step.Expires.IsZero() && (lifetime == 0 || left < lifetime) {
		lifetime = max(left, time.Millisecond)
	}
	s.authenticated, s.exchange, s.headerless, s.expires = true, nil, false, time.Time{}
	if lifetime > 0 {
		s.expires = now.Add(lifetime)
	}
	c.releasePreauthSlot()
	c.frames.minBytes, c.frames.maxBytes = minFrameBytes, c.srv.opts.MaxFrameBytes
	who := s.identity(step.Principal)
	who.ViaToken, who.Groups = step.ViaToken, step.Groups
	c.checkRevoked.Store(new(step.CheckRevoked))
	c.markAuthenticated(who, s.clientID)
	return lifetime
}

// authenticateWithoutHeaders runs the SASL exchange after a handshake v0. A failure closes the
// connection without a response.
func (s *saslSession) authenticateWithoutHeaders() error {
	c := s.conn
	if err := c.replies.flush(); err != nil {
		return err
	}
	for c.frames.minBytes = 0; s.headerless; {
		f, err := c.frames.next()
		if err != nil {
			return err
		}
		c.activity.recordFrameComplete(c.srv.now())
		reply, _, err := s.step(f.bytes)
		f.buf.release()
		if err != nil {
			return errAuthFailed
		}
		c.preauthSlot().MarkResponded()
		if _, err := c.replies.writer.nc.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(reply))), reply...)); err != nil {
			return err
		}
	}
	return nil
}
