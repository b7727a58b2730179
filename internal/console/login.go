package console

import (
	"crypto/rand"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/security/sso"
	"github.com/karstlog/karst/internal/util/slowclient"
	"github.com/karstlog/karst/protocol"
)

const maxLoginBytes = slowclient.SmallBodyBytes // an unauthenticated client reserves no memory

// ErrNoCredentials means that a request carries no credentials.
var ErrNoCredentials = errors.New("no credentials")

// errLoginRequired means that the login form is shown instead of the requested page.
var errLoginRequired = errors.New("login needed")

// Authenticator verifies credentials and audits the result.
type Authenticator interface {
	// AuthenticateRequest verifies the credentials that a request carries: HTTP Basic, a bearer
	// token or a client certificate.
	AuthenticateRequest(*http.Request) (AuthInfo, error)
	// AuthenticatePassword verifies the credentials from the login form.
	AuthenticatePassword(r *http.Request, user, password string) (AuthInfo, error)
	// AcceptsPasswords reports whether HTTP Basic and the login form can succeed.
	AcceptsPasswords() bool
	// StartSignOn returns the URL of the identity provider's login page, and FinishSignOn redeems
	// the authorization code that the provider has issued.
	StartSignOn(*http.Request, sso.LoginAttempt) (string, error)
	FinishSignOn(r *http.Request, a sso.LoginAttempt, code string) (AuthInfo, error)
}

// AuthInfo describes an authenticated user, and provides the checks of whether the credentials are
// still valid.
type AuthInfo struct {
	Principal string
	Groups    []string // as in protocol.Identity
	// SentByBrowser indicates that the browser sends the credentials automatically, as it does a
	// client certificate.
	SentByBrowser bool
	// IsValid reports whether the credentials are still valid. A session calls it for each request.
	IsValid func(*http.Request) bool
	// Revoked and Watch are used to abort the requests in progress. They are nil if security is
	// off.
	Revoked protocol.RevocationCheck
	Watch   RevocationWatchFunc
	// OnRevoked registers end to be called when the credentials are revoked, until stop is called.
	// It is used to end an idle session, which would otherwise miss a revocation that is undone
	// before its next request.
	OnRevoked func(end func(cause error)) (stop func())
}

// admit decides whether a request may reach its page. It checks the Host header and authenticates
// the user. The only form that it reads is the login form.
func (v *request) admit(rt route) error {
	if v.Backend == nil {
		return httpErrorf(http.StatusServiceUnavailable, "The broker is starting. See /readyz for details.")
	}
	if !knownHost(v.r, v.allowedHostNames()) {
		return httpErrorf(http.StatusMisdirectedRequest,
			"The console is not served under this host name. To allow it, set karst.http.hosts=%s", hostName(v.r.Host))
	}
	if c, err := v.r.Cookie(cookieName(v.r)); err == nil {
		v.cookie = c.Value
	} else {
		v.newCookie()
	}
	v.Token = v.site.sessions.sign("form", v.cookie)
	if rt.section == loginTitle {
		return signOn(v, rt)
	}
	if v.authenticate() {
		return nil
	}
	if v.posted() {
		// Only the login form is needed here. The browser keeps the input of any other form while
		// the user logs in.
		switch err := v.readForm(maxLoginBytes); {
		case errors.Is(err, errExpired) && v.input("do") == loginTitle:
			v.r.PostForm.Del("do")
			loginPage(v)
			v.Notes = nil
			return err
		case err != nil && !errors.Is(err, errExpired) && statusOf(err) != http.StatusRequestEntityTooLarge:
			return err
		}
	}
	loginPage(v)
	return errLoginRequired
}

func (v *request) allowedHostNames() []string {
	names := slices.Clone(v.site.Hosts)
	for _, b := range v.Image().Brokers() {
		for _, e := range b.Endpoints {
			names = append(names, e.Host)
		}
	}
	return names
}

// cookieName includes the port, because brokers on one host share the browser's cookies.
func cookieName(r *http.Request) string { return "karst" + (&url.URL{Host: r.Host}).Port() }

// newCookie gives the browser a new session cookie. The cookie is SameSite=Strict, or Lax with
// single sign-on, where the browser must send it on its return from the identity provider. Lax
// is safe: no GET changes anything, and a form of another site is posted without the cookie.
func (v *request) newCookie() {
	v.cookie = rand.Text()
	sameSite := http.SameSiteStrictMode
	if v.site.SignOn {
		sameSite = http.SameSiteLaxMode
	}
	http.SetCookie(v.w, &http.Cookie{
		Name: cookieName(v.r), Value: v.cookie, Path: "/", HttpOnly: true, SameSite: sameSite, Secure: overTLS(v.r),
	})
}

func (v *request) authenticate() bool {
	if !v.site.secured() {
		v.principal = protocol.AnonymousPrincipal
		return true
	}
	auth, ok := v.site.sessions.find(v.cookie)
	if v.hasSession = ok && v.inSession(); !v.hasSession {
		var err error
		if auth, err = v.site.Authenticator.AuthenticateRequest(v.r); err != nil {
			return false
		}
	}
	v.auth = auth
	if auth.SentByBrowser {
		// These credentials do not depend on the cookie, so an attacker could plant a cookie whose
		// form token they know. The token therefore covers the principal too.
		v.Token = v.site.sessions.sign("form", v.cookie, auth.Principal)
	}
	v.User, v.principal, v.NoLogOut = strings.TrimPrefix(auth.Principal, "User:"), auth.Principal, auth.SentByBrowser
	v.UserGroups = strings.Join(auth.Groups, ", ")
	return true
}

// inSession reports whether the cookie belongs to a session with valid credentials. It ends a
// session whose credentials are no longer valid.
func (v *request) inSession() bool {
	if auth, ok := v.site.sessions.find(v.cookie); ok && auth.IsValid(v.r) {
		return true
	}
	if v.r.Context().Err() == nil { // otherwise the check was only interrupted
		v.site.sessions.end(v.cookie)
	}
	return false
}

// startSession starts a session and redirects to next. It issues a new cookie, so that a
// cookie which an attacker has planted does not become a session (session fixation).
func (v *request) startSession(auth AuthInfo, next string) {
	v.site.sessions.end(v.cookie)
	v.newCookie()
	v.site.sessions.start(v.cookie, auth)
	v.redirect = next
}

const (
	loginTitle  = "Log in"
	noPasswords = "Password authentication is disabled on this port (karst.http.passwords)."
)

// loginPage shows the login form in place of the requested page, and redirects to that page
// after the login.
func loginPage(v *request) {
	v.Title = loginTitle
	user := ""
	if v.input("do") == loginTitle { // other forms have a user too
		user = v.input("user")
	}
	const help = "Enter the credentials of a SCRAM or PLAIN user of this cluster."
	v.Forms = []page.Form{{Title: loginTitle, Expanded: true, Help: help, Fields: []page.Field{
		{Name: "user", Label: "User", Value: user}, {Name: "password", Label: "Password", Type: "password"},
	}}}
	if v.site.SignOn {
		v.SignOn, v.Forms[0].Help = signOnLink(v.With()), "Or enter the credentials of a SCRAM or PLAIN user of this cluster."
	}
	passwords := v.site.Authenticator.AcceptsPasswords()
	if !passwords {
		v.Forms = nil
	}
	switch browser := strings.Contains(v.r.Header.Get("Accept"), "text/html"); {
	case v.URL.Path == "/logout":
		v.redirect = "/"
	case v.input("do") == loginTitle:
		if auth, err := v.site.Authenticator.AuthenticatePassword(v.r, v.input("user"), v.input("password")); err == nil {
			v.startSession(auth, v.With())
		} else if passwords {
			v.fail(httpErrorf(http.StatusUnauthorized, "Incorrect username or password."))
		} else {
			v.fail(httpErrorf(http.StatusUnauthorized, noPasswords))
		}
	case v.posted() && browser:
		v.fail(httpErrorf(http.StatusUnauthorized, "Nothing was changed, because your session has expired. Log in again."))
	case v.ExportFormat() != "" || !browser:
		if !browser && len(v.r.Cookies()) == 0 { // a browser would open a dialog of its own
			v.w.Header().Set("WWW-Authenticate", challenge(passwords))
		}
		v.fail(httpErrorf(http.StatusUnauthorized, "Log in first."))
	case !passwords && !v.site.SignOn:
		v.AddNote(page.ToneInfo, noPasswords+" Log in with a client certificate.")
	}
}

func logOut(v *request) error {
	if v.cannotApply != nil {
		return v.cannotApply
	}
	v.site.sessions.end(v.cookie)
	v.redirect = "/"
	return nil
}
