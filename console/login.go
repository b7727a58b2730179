package console

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/protocol"
)

const (
	sessionLifetime = 12 * time.Hour
	sessionsPerUser = 64
	maxLoginBytes   = 16 << 10
)

// errLogin means that the page is the login form.
var errLogin = errors.New("login needed")

// session keeps the password and checks it at every request, so that a changed password or a deleted user ends it.
type session struct {
	user, password string
	expires        time.Time
}

type sessions struct {
	key      []byte
	mu       sync.Mutex
	byCookie map[string]session
}

func newSessions() *sessions {
	return &sessions{key: []byte(rand.Text()), byCookie: map[string]session{}}
}

// token is what forms must send along with a cookie.
func (s *sessions) token(cookie string) string {
	mac := hmac.New(sha256.New, s.key)
	mac.Write([]byte(cookie))
	return hex.EncodeToString(mac.Sum(nil))
}

func (s *sessions) start(cookie, user, password string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, own := time.Now(), 0
	maps.DeleteFunc(s.byCookie, func(_ string, old session) bool {
		if old.user == user {
			own++
		}
		return now.After(old.expires) || old.user == user && own >= sessionsPerUser
	})
	s.byCookie[cookie] = session{strings.Clone(user), strings.Clone(password), now.Add(sessionLifetime)}
}

func (s *sessions) find(cookie string) (user, password string, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.byCookie[cookie]
	return found.user, found.password, time.Now().Before(found.expires)
}

func (s *sessions) end(cookie string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byCookie, cookie)
}

// admit checks the host, the form's origin and token, and the login.
func admit(v *visit) error {
	if v.Backend == nil {
		return refuse(http.StatusServiceUnavailable, "The broker is starting. /readyz says what it is waiting for.")
	}
	if host := (&url.URL{Host: v.r.Host}).Hostname(); !knownHost(v, host) {
		return refuse(http.StatusMisdirectedRequest, "The console is not served under this name. To allow it, set karst.http.hosts=%s", host)
	}
	if c, err := v.r.Cookie(cookieName(v.r)); err == nil {
		v.cookie = c.Value
	} else {
		newCookie(v)
	}
	v.Token = v.site.sessions.token(v.cookie)
	known, limit := authenticate(v), int64(maxLoginBytes)
	if known && v.open(v.site.Write) {
		limit = maxFormBytes
	}
	if v.posted() {
		if err := checkForm(v, limit); err != nil {
			return err
		}
	}
	if !known {
		loginPage(v)
		return errLogin
	}
	return nil
}

// knownHost keeps out web pages that point a name of their own at this broker (DNS rebinding).
func knownHost(v *visit, host string) bool {
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	if _, err := netip.ParseAddr(host); err == nil || strings.HasSuffix("."+host, ".localhost") {
		return true
	}
	known := slices.Clone(v.site.Hosts)
	for _, b := range v.Image().Brokers() {
		for _, e := range b.Endpoints {
			known = append(known, e.Host)
		}
	}
	return slices.ContainsFunc(known, func(name string) bool {
		return strings.EqualFold(strings.TrimSuffix((&url.URL{Host: name}).Hostname(), "."), host)
	})
}

func checkForm(v *visit, limit int64) error {
	if err := new(http.CrossOriginProtection).Check(v.r); err != nil {
		return refuse(http.StatusForbidden, "The form was sent from another site.")
	}
	control := http.NewResponseController(v.w)
	_ = control.SetReadDeadline(time.Now().Add(pageTimeout))
	v.r.Body = http.MaxBytesReader(v.w, v.r.Body, limit)
	if err := v.r.ParseForm(); err != nil {
		return invalid("The form cannot be read: %v", err)
	}
	if !hmac.Equal([]byte(v.input("token")), []byte(v.Token)) {
		return refuse(http.StatusForbidden, "The form has expired. Load the page again; cookies must be allowed.")
	}
	return nil
}

// cookieName includes the port, because brokers on one host share the browser's cookies.
func cookieName(r *http.Request) string { return "karst" + (&url.URL{Host: r.Host}).Port() }

// overTLS reports whether the browser uses HTTPS, to this broker or to a proxy.
func overTLS(r *http.Request) bool {
	return r.TLS != nil || r.Header.Get("X-Forwarded-Proto") == "https"
}

func newCookie(v *visit) {
	v.cookie = rand.Text()
	http.SetCookie(v.w, &http.Cookie{
		Name: cookieName(v.r), Value: v.cookie, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode,
		Secure: overTLS(v.r),
	})
}

func authenticate(v *visit) bool {
	if !v.site.secured() {
		v.principal = protocol.Anonymous
		return true
	}
	user, password, ok := v.site.sessions.find(v.cookie)
	if !ok {
		user, password, ok = v.r.BasicAuth()
	}
	if !ok || !v.site.CheckPassword(v.r, user, password) {
		if v.r.Context().Err() == nil {
			v.site.sessions.end(v.cookie)
		}
		return false
	}
	v.User, v.principal = user, "User:"+user
	return true
}

// loginPage takes the place of any page, and returns to it.
func loginPage(v *visit) {
	const title = "Log in"
	user, password := v.input("user"), v.input("password")
	v.Title = title
	v.Forms = []page.Form{{Title: title, Open: true, Help: "Use a SCRAM or PLAIN user of this cluster.", Fields: []page.Field{
		{Name: "user", Label: "User", Value: user}, {Name: "password", Label: "Password", Type: "password"},
	}}}
	switch {
	case v.URL.Path == "/logout":
		v.redirect = "/"
	case v.input("do") != title:
		if v.posted() || v.Format() != "" || !strings.Contains(v.r.Header.Get("Accept"), "text/html") {
			v.fail(refuse(http.StatusUnauthorized, "Log in first."))
		}
	case v.site.CheckPassword(v.r, user, password):
		newCookie(v)
		v.site.sessions.start(v.cookie, user, password)
		v.site.LoggedIn(v.r, user)
		v.redirect = v.With()
	default:
		v.fail(refuse(http.StatusUnauthorized, "The user or the password is wrong."))
	}
}

func logOut(v *visit) error {
	v.site.sessions.end(v.cookie)
	v.redirect = "/"
	return nil
}
