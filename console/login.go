package console

import (
	"crypto/rand"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/internal/stall"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/security/sso"
)

const maxLoginBytes = stall.SmallBodyBytes // so that a stranger reserves no memory

// ErrNoCredentials means that a request does not try to log in.
var ErrNoCredentials = errors.New("no credentials")

// errLogin means that the page is the login form.
var errLogin = errors.New("login needed")

// Logins verifies credentials and audits the result.
type Logins interface {
	// Request logs in with what a request carries: Basic, a bearer token or a client certificate.
	Request(*http.Request) (Login, error)
	// Password logs in from the form.
	Password(r *http.Request, user, password string) (Login, error)
	// TakesPasswords reports whether Basic and the form can succeed.
	TakesPasswords() bool
	// StartSignOn returns the provider's login page, and FinishSignOn takes the code that it gave out.
	StartSignOn(*http.Request, sso.Attempt) (string, error)
	FinishSignOn(r *http.Request, a sso.Attempt, code string) (Login, error)
}

// Login is a user whose credentials were accepted.
type Login struct {
	Principal string
	Groups    []string // as in protocol.Identity
	// Automatic says that the browser presents the credentials by itself, as it does a certificate.
	Automatic bool
	// Holds reports whether the login is still valid. A session calls it for each request.
	Holds func(*http.Request) bool
	// Revoked and Watch end the requests in progress. They are nil if security is off.
	Revoked protocol.Ended
	Watch   Watch
	// OnRevoked calls end when the login is revoked, until stop is called. It ends an idle session,
	// which would otherwise miss a revocation that is undone before its next request.
	OnRevoked func(end func(cause error)) (stop func())
}

// admit decides whether a request may reach its page. It checks the Host header and the login.
// It reads no form but that of the login page.
func (v *visit) admit(rt route) error {
	if v.Backend == nil {
		return refuse(http.StatusServiceUnavailable, "The broker is starting. See /readyz for details.")
	}
	if !knownHost(v.r, v.ownHostNames()) {
		return refuse(http.StatusMisdirectedRequest,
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
		// Only the login form is needed here. The browser keeps any other form during the login.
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
	return errLogin
}

func (v *visit) ownHostNames() []string {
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
func (v *visit) newCookie() {
	v.cookie = rand.Text()
	sameSite := http.SameSiteStrictMode
	if v.site.SignOn {
		sameSite = http.SameSiteLaxMode
	}
	http.SetCookie(v.w, &http.Cookie{
		Name: cookieName(v.r), Value: v.cookie, Path: "/", HttpOnly: true, SameSite: sameSite, Secure: overTLS(v.r),
	})
}

func (v *visit) authenticate() bool {
	if !v.site.secured() {
		v.principal = protocol.Anonymous
		return true
	}
	login, ok := v.site.sessions.find(v.cookie)
	if v.hasSession = ok && v.inSession(); !v.hasSession {
		var err error
		if login, err = v.site.Logins.Request(v.r); err != nil {
			return false
		}
	}
	v.login = login
	if login.Automatic {
		// This login does not depend on the cookie, so an attacker could plant a cookie whose
		// form token they know. The token therefore covers the principal too.
		v.Token = v.site.sessions.sign("form", v.cookie, login.Principal)
	}
	v.User, v.principal, v.NoLogOut = strings.TrimPrefix(login.Principal, "User:"), login.Principal, login.Automatic
	v.UserGroups = strings.Join(login.Groups, ", ")
	return true
}

// inSession reports whether the cookie belongs to a session with a valid login. It ends a
// session whose login is no longer valid.
func (v *visit) inSession() bool {
	if login, ok := v.site.sessions.find(v.cookie); ok && login.Holds(v.r) {
		return true
	}
	if v.r.Context().Err() == nil { // otherwise the check was only interrupted
		v.site.sessions.end(v.cookie)
	}
	return false
}

// startSession starts a session and redirects to next. It issues a new cookie, so that a
// cookie which an attacker has planted does not become a session (session fixation).
func (v *visit) startSession(login Login, next string) {
	v.site.sessions.end(v.cookie)
	v.newCookie()
	v.site.sessions.start(v.cookie, login)
	v.redirect = next
}

const (
	loginTitle  = "Log in"
	noPasswords = "Password authentication is disabled on this port (karst.http.passwords)."
)

// loginPage shows the login form in place of the requested page, and redirects to that page
// after the login.
func loginPage(v *visit) {
	v.Title = loginTitle
	user := ""
	if v.input("do") == loginTitle { // other forms have a user too
		user = v.input("user")
	}
	const help = "Enter the credentials of a SCRAM or PLAIN user of this cluster."
	v.Forms = []page.Form{{Title: loginTitle, Open: true, Help: help, Fields: []page.Field{
		{Name: "user", Label: "User", Value: user}, {Name: "password", Label: "Password", Type: "password"},
	}}}
	if v.site.SignOn {
		v.SignOn, v.Forms[0].Help = signOnLink(v.With()), "Or enter the credentials of a SCRAM or PLAIN user of this cluster."
	}
	passwords := v.site.Logins.TakesPasswords()
	if !passwords {
		v.Forms = nil
	}
	switch browser := strings.Contains(v.r.Header.Get("Accept"), "text/html"); {
	case v.URL.Path == "/logout":
		v.redirect = "/"
	case v.input("do") == loginTitle:
		if login, err := v.site.Logins.Password(v.r, v.input("user"), v.input("password")); err == nil {
			v.startSession(login, v.With())
		} else if passwords {
			v.fail(refuse(http.StatusUnauthorized, "Incorrect username or password."))
		} else {
			v.fail(refuse(http.StatusUnauthorized, noPasswords))
		}
	case v.posted() && browser:
		v.fail(refuse(http.StatusUnauthorized, "Nothing was changed, because your session has expired. Log in again."))
	case v.Format() != "" || !browser:
		if !browser && len(v.r.Cookies()) == 0 { // a browser would open a dialog of its own
			v.w.Header().Set("WWW-Authenticate", challenge(passwords))
		}
		v.fail(refuse(http.StatusUnauthorized, "Log in first."))
	case !passwords && !v.site.SignOn:
		v.Note(page.Info, noPasswords+" Log in with a client certificate.")
	}
}

func logOut(v *visit) error {
	if v.withheld != nil {
		return v.withheld
	}
	v.site.sessions.end(v.cookie)
	v.redirect = "/"
	return nil
}
