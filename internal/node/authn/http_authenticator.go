package authn

import (
	"cmp"
	"errors"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/console"
	"github.com/karstlog/karst/internal/security/audit"
	"github.com/karstlog/karst/internal/security/sasl"
	"github.com/karstlog/karst/internal/security/sso"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/errorstats"
)

// failedAuthDelay slows down the guessing of passwords on the HTTP port.
const failedAuthDelay = 100 * time.Millisecond

var (
	errPassword    = errors.New("wrong user or password")
	errNoPasswords = errors.New("password authentication is disabled (karst.http.passwords)")
)

// HTTPAuthenticator implements console.Authenticator. It accepts the same credentials as the
// listeners. Every kind of authentication ends in finishAuth, so each attempt reaches the audit
// log.
//
// HTTP handlers are built before the listeners and the protocol server exist, so it reaches both
// through functions. It must not be asked to authenticate before the broker is ready.
type HTTPAuthenticator struct {
	Listeners func() *Listeners
	// WatchSession is protocol.Server.WatchForRevocation.
	WatchSession func(check protocol.RevocationCheck, end func(cause error)) (stop func())
	ErrorStats   *errorstats.Counters
	NoPasswords  bool // karst.http.passwords is false
	// OwnPort is false when another program mounts the handler in its own server. That server has
	// then verified the client certificates, against CAs that the broker does not know.
	OwnPort bool
}

// authAttempt is an HTTP authentication attempt whose credentials have been checked.
type authAttempt struct {
	sasl.Identity // only the principal is set, unless a token was used

	mechanism string
	session   bool                      // the attempt starts a session; otherwise every request authenticates
	recheck   func(*http.Request) error // rechecks a session's credentials; nil: they stay valid
	// inFlightCheck returns the check that ends a running request when its credentials become
	// invalid. It may be nil.
	inFlightCheck func(*http.Request) protocol.RevocationCheck
}

// AuthenticateRequest authenticates a request by its own credentials. The Authorization header takes precedence
// over a client certificate.
func (h *HTTPAuthenticator) AuthenticateRequest(r *http.Request) (console.AuthInfo, error) {
	if user, password, ok := r.BasicAuth(); ok {
		return h.authByPassword(r, user, password, false)
	}
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return h.authByToken(r, strings.TrimSpace(token))
	}
	if h.OwnPort && r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		return h.authByCertificate(r)
	}
	return console.AuthInfo{}, console.ErrNoCredentials
}

// AuthenticatePassword authenticates a user of the console's login form.
func (h *HTTPAuthenticator) AuthenticatePassword(r *http.Request, user, password string) (console.AuthInfo, error) {
	return h.authByPassword(r, strings.Clone(user), strings.Clone(password), true) // a session must not retain the form
}

// AcceptsPasswords reports whether the HTTP ports accept password authentication.
func (h *HTTPAuthenticator) AcceptsPasswords() bool { return !h.NoPasswords }

// StartSignOn begins single sign-on, and returns the URL of the identity provider's login page.
func (h *HTTPAuthenticator) StartSignOn(r *http.Request, a sso.LoginAttempt) (string, error) {
	return h.Listeners().StartSignOn(r.Context(), a)
}

// FinishSignOn completes single sign-on with the identity provider's authorization code.
func (h *HTTPAuthenticator) FinishSignOn(r *http.Request, a sso.LoginAttempt, code string) (console.AuthInfo, error) {
	who, err := h.Listeners().FinishSignOn(r.Context(), a, code)
	return h.finishAuth(r, authAttempt{Identity: who, mechanism: "OIDC", session: true}, err)
}

// authByPassword authenticates a user by password. It keeps the password and checks it at every
// request, so that changing the password or deleting the user ends the session.
func (h *HTTPAuthenticator) authByPassword(r *http.Request, user, password string, session bool) (console.AuthInfo, error) {
	a := authAttempt{Principal: "User:" + user, mechanism: "PLAIN", session: session}
	if !h.AcceptsPasswords() {
		return h.finishAuth(r, a, errNoPasswords)
	}
	a.recheck = func(r *http.Request) error {
		if !h.Listeners().CheckPassword(r.Context(), user, password) {
			return errPassword
		}
		return nil
	}
	// The watch begins before the check, because the user may be deleted while the check waits. A
	// session checks its password again for each request.
	changed := h.Listeners().PasswordRevocationCheck(user)
	a.inFlightCheck = func(*http.Request) protocol.RevocationCheck {
		if session {
			return h.Listeners().PasswordRevocationCheck(user)
		}
		return changed
	}
	return h.finishAuth(r, a, a.recheck(r))
}

func (h *HTTPAuthenticator) authByToken(r *http.Request, token string) (console.AuthInfo, error) {
	who, err := h.Listeners().CheckToken(r.Context(), token)
	expired := func() error {
		if time.Now().After(who.Expires) {
			return errors.New("the token has expired")
		}
		return nil
	}
	return h.finishAuth(r, authAttempt{
		Identity: who, mechanism: "OAUTHBEARER", inFlightCheck: func(*http.Request) protocol.RevocationCheck { return expired },
	}, err)
}

func (h *HTTPAuthenticator) authByCertificate(r *http.Request) (console.AuthInfo, error) {
	principal, err := h.Listeners().CheckCertificate(r.TLS)
	a := authAttempt{Principal: principal, mechanism: "SSL"}
	a.inFlightCheck = func(r *http.Request) protocol.RevocationCheck { return h.Listeners().CertificateRevocationCheck(r.TLS) }
	result, err := h.finishAuth(r, a, err)
	result.SentByBrowser = true
	return result, err
}

// finishAuth completes an authentication attempt: it checks for a revocation, writes the audit log,
// and delays a failure.
func (h *HTTPAuthenticator) finishAuth(r *http.Request, a authAttempt, failure error) (console.AuthInfo, error) {
	var ended func() error
	if failure == nil {
		ended, failure = h.Listeners().CheckRevocation(Credential{
			Principal: a.Principal, Bearer: !a.Expires.IsZero(), Issued: a.Issued, Ended: a.Ended,
		})
	}
	event := audit.Event{
		Kind: audit.KindAuthentication, Allowed: failure == nil, Principal: a.Principal, Host: RemoteHost(r).String(),
		Listener: config.HTTPListener, Mechanism: a.mechanism, Request: r.URL.Path, Detail: strings.Join(a.Groups, ", "),
	}
	if failure != nil {
		event.Detail = failure.Error()
		h.Listeners().o.Audit.Log(event)
		h.ErrorStats.AddRejectedConn(errorstats.Caller{Principal: a.Principal, Host: RemoteHost(r)}, errorstats.NameAuthFailed,
			"HTTP: "+failure.Error())
		h.Listeners().CountHTTPFailure(a.mechanism)
		timeutil.Sleep(r.Context().Done(), failedAuthDelay)
		return console.AuthInfo{}, failure
	}
	if a.session {
		h.Listeners().o.Audit.Log(event)
	} else { // a metrics scraper authenticates with every request
		h.Listeners().o.Audit.LogUnlessRecent(event)
	}
	return console.AuthInfo{
		Principal: a.Principal, Groups: a.Groups, Revoked: ended, Watch: h.watch(a, ended, event),
		IsValid:   func(r *http.Request) bool { return ended() == nil && (a.recheck == nil || a.recheck(r) == nil) },
		OnRevoked: func(end func(error)) func() { return h.WatchSession(ended, end) },
	}, nil
}

// watch returns the function that ends a running request when its credentials become invalid.
// authEvent is the audit event of the authentication.
func (h *HTTPAuthenticator) watch(a authAttempt, revoked protocol.RevocationCheck, authEvent audit.Event) console.RevocationWatchFunc {
	return func(r *http.Request, end func(error)) (stop func(error)) {
		outdated := func() error { return nil }
		if a.inFlightCheck != nil {
			outdated = a.inFlightCheck(r)
		}
		unwatch := h.WatchSession(func() error { return cmp.Or(revoked(), outdated()) }, end)
		return func(cause error) {
			unwatch()
			if cause != nil {
				e := authEvent
				e.Allowed, e.Request, e.Detail = false, r.URL.Path, "connection ended: "+cause.Error()
				h.Listeners().o.Audit.Log(e)
			}
		}
	}
}

// RemoteHost returns the address of the client that sent a request.
func RemoteHost(r *http.Request) netip.Addr {
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // the zero value matches only ACLs for every host
	return from.Addr().Unmap()
}
