package console

import (
	"cmp"
	"crypto/hmac"
	"crypto/rand"
	"encoding/base64"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/security/sso"
)

// Single sign-on stores nothing for a browser that has not logged in, so unauthenticated clients
// cannot exhaust the memory or evict another attempt. The OAuth state parameter carries the
// attempt: a random value, its deadline and the page to return to. A signature binds it to the
// browser's cookie, and the nonce and the PKCE verifier are derived from both. An attempt can
// therefore be finished only in the browser that began it.
const (
	signOnPath     = "/login/sso"
	callbackPath   = "/login/callback"
	signOnLifetime = 15 * time.Minute
	maxReturnBytes = 1000 // providers limit the length of the state
)

func signOnRoutes() []route {
	return []route{{signOnPath, loginTitle, false, startSignOn}, {callbackPath, loginTitle, false, finishSignOn}}
}

func signOnLink(next string) string { return signOnPath + "?next=" + url.QueryEscape(next) }

// signOn runs one step of single sign-on. After a failure, the page shows the error and offers to
// try again.
func signOn(v *request, rt route) error {
	if err := rt.show(v); err != nil {
		v.fail(err)
		v.SignOn = signOnLink("/")
	}
	return errLoginRequired
}

func startSignOn(v *request) (err error) {
	deadline := strconv.FormatInt(time.Now().Add(signOnLifetime).Unix(), 10)
	next := base64.RawURLEncoding.EncodeToString([]byte(safeReturnURL(v.param("next"))))
	v.redirect, err = v.site.Authenticator.StartSignOn(v.r.WithContext(v.ctx), v.newSignOnAttempt(rand.Text(), deadline, next))
	if err != nil {
		return httpErrorf(http.StatusBadGateway, "Single sign-on is not available: %v", err)
	}
	return nil
}

func finishSignOn(v *request) error {
	expired := invalid("This login attempt has expired, or was started in another browser or on another broker. Make " +
		"sure that cookies are enabled.")
	parts := strings.SplitN(v.param("state"), ".", 4)
	if len(parts) != 4 {
		return expired
	}
	attempt := v.newSignOnAttempt(parts[:3]...)
	deadline, _ := strconv.ParseInt(parts[1], 10, 64) // trusted only once the signature is checked
	next, _ := base64.RawURLEncoding.DecodeString(parts[2])
	if !hmac.Equal([]byte(attempt.State), []byte(v.param("state"))) || time.Now().Unix() > deadline {
		return expired
	}
	if code := v.param("error"); code != "" {
		reason := cmp.Or(v.param("error_description"), code)
		return httpErrorf(http.StatusUnauthorized, "The identity provider rejected the login: %s", page.Truncate(reason, 300))
	}
	auth, err := v.site.Authenticator.FinishSignOn(v.r.WithContext(v.ctx), attempt, v.param("code"))
	if err != nil {
		return httpErrorf(http.StatusUnauthorized, "The login failed: %v", err)
	}
	v.startSession(auth, safeReturnURL(string(next)))
	return nil
}

func (v *request) newSignOnAttempt(parts ...string) sso.LoginAttempt {
	text, sign := strings.Join(parts, "."), v.site.sessions.sign
	back := url.URL{Scheme: "http", Host: v.r.Host, Path: callbackPath}
	if overTLS(v.r) {
		back.Scheme = "https"
	}
	return sso.LoginAttempt{
		State: text + "." + sign("state", v.cookie, text), RedirectURL: cmp.Or(v.site.RedirectURL, back.String()),
		Nonce: sign("nonce", v.cookie, text), Verifier: sign("verifier", v.cookie, text),
	}
}

// safeReturnURL returns the given URL if it is a page of the console, and "/" otherwise, so that
// logging in never redirects to another site.
func safeReturnURL(address string) string {
	path, _, _ := strings.Cut(address, "?")
	if len(address) <= maxReturnBytes && slices.ContainsFunc(routes(), func(rt route) bool { return rt.path == path }) {
		return address
	}
	return "/"
}
