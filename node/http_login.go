package node

import (
	"cmp"
	"errors"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/console"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/node/login"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/refusal"
	"github.com/karstlog/karst/security/audit"
	"github.com/karstlog/karst/security/sasl"
	"github.com/karstlog/karst/security/sso"
)

// failedLoginDelay slows down the guessing of passwords on the HTTP port.
const failedLoginDelay = 100 * time.Millisecond

var (
	errPassword    = errors.New("wrong user or password")
	errNoPasswords = errors.New("password authentication is disabled (karst.http.passwords)")
)

// httpLogins implements console.Logins for a node. It accepts the credentials that the listeners
// accept. Every kind of login ends in finishLogin, so each one reaches the audit log.
type httpLogins struct {
	n *Node
	// ownPort is false when another program mounts the handler in its own server. That server has
	// then verified the client certificates, against authorities that the node does not know.
	ownPort bool
}

// loginAttempt is an HTTP login whose credentials have been checked.
type loginAttempt struct {
	sasl.Holder // only the principal is set, unless the login used a token

	mechanism string
	session   bool                      // the login starts a session; otherwise every request logs in again
	valid     func(*http.Request) error // checks a session's credentials again; nil: they stay valid
	// outdated returns the check of the credentials while a request is in progress; nil: none.
	outdated func(*http.Request) protocol.Ended
}

// Request is part of console.Logins. A header takes precedence over a certificate.
func (h *httpLogins) Request(r *http.Request) (console.Login, error) {
	if user, password, ok := r.BasicAuth(); ok {
		return h.loginByPassword(r, user, password, false)
	}
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return h.loginByToken(r, strings.TrimSpace(token))
	}
	if h.ownPort && r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
		return h.loginByCertificate(r)
	}
	return console.Login{}, console.ErrNoCredentials
}

// Password is part of console.Logins.
func (h *httpLogins) Password(r *http.Request, user, password string) (console.Login, error) {
	return h.loginByPassword(r, strings.Clone(user), strings.Clone(password), true) // a session must not hold the form
}

// TakesPasswords is part of console.Logins.
func (h *httpLogins) TakesPasswords() bool { return !h.n.o.Config.NoHTTPPasswords }

// StartSignOn is part of console.Logins.
func (h *httpLogins) StartSignOn(r *http.Request, a sso.Attempt) (string, error) {
	return h.n.logins.StartSignOn(r.Context(), a)
}

// FinishSignOn is part of console.Logins.
func (h *httpLogins) FinishSignOn(r *http.Request, a sso.Attempt, code string) (console.Login, error) {
	who, err := h.n.logins.FinishSignOn(r.Context(), a, code)
	return h.finishLogin(r, loginAttempt{Holder: who, mechanism: "OIDC", session: true}, err)
}

// loginByPassword logs a user in by password. It keeps the password and checks it at every request,
// so that a changed password or a deleted user ends the session.
func (h *httpLogins) loginByPassword(r *http.Request, user, password string, session bool) (console.Login, error) {
	a := loginAttempt{Principal: "User:" + user, mechanism: "PLAIN", session: session}
	if !h.TakesPasswords() {
		return h.finishLogin(r, a, errNoPasswords)
	}
	a.valid = func(r *http.Request) error {
		if !h.n.logins.CheckPassword(r.Context(), user, password) {
			return errPassword
		}
		return nil
	}
	// The watch begins before the check, which may wait while the user is deleted. A session checks
	// its password again for each request.
	changed := h.n.logins.WatchPassword(user)
	a.outdated = func(*http.Request) protocol.Ended {
		if session {
			return h.n.logins.WatchPassword(user)
		}
		return changed
	}
	return h.finishLogin(r, a, a.valid(r))
}

func (h *httpLogins) loginByToken(r *http.Request, token string) (console.Login, error) {
	who, err := h.n.logins.CheckToken(r.Context(), token)
	expired := func() error {
		if time.Now().After(who.Expires) {
			return errors.New("the token has expired")
		}
		return nil
	}
	return h.finishLogin(r, loginAttempt{
		Holder: who, mechanism: "OAUTHBEARER", outdated: func(*http.Request) protocol.Ended { return expired },
	}, err)
}

func (h *httpLogins) loginByCertificate(r *http.Request) (console.Login, error) {
	principal, err := h.n.logins.CheckCertificate(r.TLS)
	a := loginAttempt{Principal: principal, mechanism: "SSL"}
	a.outdated = func(r *http.Request) protocol.Ended { return h.n.logins.WatchCertificate(r.TLS) }
	result, err := h.finishLogin(r, a, err)
	result.Automatic = true
	return result, err
}

// finishLogin completes a login attempt: it checks for a revocation, writes the audit log, and
// delays a failure.
func (h *httpLogins) finishLogin(r *http.Request, a loginAttempt, failure error) (console.Login, error) {
	var ended func() error
	if failure == nil {
		ended, failure = h.n.logins.Admit(login.Proof{
			Principal: a.Principal, Bearer: !a.Expires.IsZero(), Issued: a.Issued, Ended: a.Ended,
		})
	}
	event := audit.Event{
		Kind: audit.Login, Allowed: failure == nil, Principal: a.Principal, Host: remoteHost(r).String(),
		Listener: config.HTTPListener, Mechanism: a.mechanism, Request: r.URL.Path, Detail: strings.Join(a.Groups, ", "),
	}
	if failure != nil {
		event.Detail = failure.Error()
		h.n.audit.Log(event)
		h.n.refusals.TurnedAway(refusal.Caller{Principal: a.Principal, Host: remoteHost(r)}, refusal.LoginFailed,
			"HTTP: "+failure.Error())
		h.n.logins.CountHTTPFailure(a.mechanism)
		tick.Sleep(r.Context().Done(), failedLoginDelay)
		return console.Login{}, failure
	}
	if a.session {
		h.n.audit.Log(event)
	} else { // a metrics scraper logs in with every request
		h.n.audit.LogRecurring(event)
	}
	return console.Login{
		Principal: a.Principal, Groups: a.Groups, Revoked: ended, Watch: h.watch(a, ended, event),
		Holds:     func(r *http.Request) bool { return ended() == nil && (a.valid == nil || a.valid(r) == nil) },
		OnRevoked: func(end func(error)) func() { return h.n.server.Watch(ended, end) },
	}, nil
}

// watch returns the Watch of a login. login is its line of the audit log.
func (h *httpLogins) watch(a loginAttempt, revoked protocol.Ended, login audit.Event) console.Watch {
	return func(r *http.Request, end func(error)) (stop func(error)) {
		outdated := func() error { return nil }
		if a.outdated != nil {
			outdated = a.outdated(r)
		}
		forget := h.n.server.Watch(func() error { return cmp.Or(revoked(), outdated()) }, end)
		return func(cause error) {
			forget()
			if cause != nil {
				e := login
				e.Allowed, e.Request, e.Detail = false, r.URL.Path, "connection ended: "+cause.Error()
				h.n.audit.Log(e)
			}
		}
	}
}

func remoteHost(r *http.Request) netip.Addr {
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // the zero value matches only ACLs for every host
	return from.Addr().Unmap()
}
