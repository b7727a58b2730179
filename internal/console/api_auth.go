package console

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/protocol"
)

// APIAuthMiddleware controls access to the APIs for programs: the HTTP API and the schema registry.
// These APIs use no cookies, but browsers still send certificates and passwords automatically, and
// a development broker requires no authentication at all. So the gate also rejects requests from
// the web pages of other sites.
type APIAuthMiddleware struct {
	// Ready reports whether the broker has started.
	Ready func() bool
	// Authenticator is nil if security is off.
	Authenticator Authenticator
	// Loopback indicates that only this machine can reach the port.
	Loopback bool
	// Forwarded indicates that other machines may nevertheless reach the port, through a port
	// forwarder that leaves no trace in requests.
	Forwarded bool
	// PortSetting names the setting that gives the API a dedicated port. It is "" if this gate
	// guards that port. Without security, only the dedicated port serves other machines.
	PortSetting string
	// Hosts lists the names that are accepted in the Host header, in addition to IP addresses and
	// localhost.
	Hosts func() []string
	// Origins are the pages that may call the API (CORS).
	Origins []string
	// WriteError writes an error response in the API's format.
	WriteError func(w http.ResponseWriter, r *http.Request, status int, message string)
	// OnReject is called for each request that AuthenticateRequest rejects. It may be nil.
	OnReject func(r *http.Request, status int, message string)
	// EndStream appends an error in the API's format to a streaming response that has already
	// begun. It reports whether it did, and does nothing for other responses. It may be nil.
	EndStream func(w http.ResponseWriter, r *http.Request, status int, message string) bool
}

// Handler serves the requests that AuthenticateRequest accepts, and aborts a request if its
// credentials expire or are revoked.
func (g APIAuthMiddleware) Handler(serve func(http.ResponseWriter, *http.Request, AuthInfo)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if auth, ok := g.AuthenticateRequest(w, r); ok {
			handle := func(w http.ResponseWriter, r *http.Request) { serve(w, r, auth) }
			auth.serve(w, r, handle, authEndResponder{g.WriteError, g.EndStream})
		}
	})
}

// AuthenticateRequest checks a request and returns its authenticated user. If ok is false,
// AuthenticateRequest has already written the response.
func (g APIAuthMiddleware) AuthenticateRequest(w http.ResponseWriter, r *http.Request) (_ AuthInfo, ok bool) {
	h, origin := w.Header(), r.Header.Get("Origin")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	listed := slices.Contains(g.Origins, origin)
	if listed {
		h.Set("Access-Control-Allow-Origin", origin)
		h.Set("Access-Control-Allow-Credentials", "true")
		h.Set("Access-Control-Expose-Headers", "Retry-After, Karst-Warning")
	}
	reject := func(status int, format string, args ...any) (AuthInfo, bool) {
		message := fmt.Sprintf(format, args...)
		if g.OnReject != nil {
			g.OnReject(r, status, message)
		}
		g.WriteError(w, r, status, message)
		return AuthInfo{}, false
	}
	switch {
	case !listed && crossOrigin(r):
		return reject(http.StatusForbidden, "cross-origin requests from this site are not allowed; see karst.http.origins")
	case listed && r.Method == http.MethodOptions:
		h.Set("Access-Control-Allow-Methods", "GET, POST, PUT, DELETE")
		h.Set("Access-Control-Allow-Headers", "Authorization, Content-Type, Last-Event-ID")
		h.Set("Access-Control-Max-Age", "600")
		w.WriteHeader(http.StatusNoContent)
		return AuthInfo{}, false
	case !g.Ready():
		return reject(http.StatusServiceUnavailable, "the broker is starting; see /readyz for details")
	case g.Authenticator == nil && g.PortSetting != "" && (!g.Loopback || g.Forwarded || !isLocalRequest(r)):
		return reject(http.StatusForbidden, "API access is restricted on this port because security is disabled. "+
			"Enable authentication, or set %s to give the API its own port. Otherwise, this port accepts only direct "+
			"requests from localhost, and only if it listens on a loopback address and the console is enabled", g.PortSetting)
	case g.checksHost(r) && !knownHost(r, nil) && !knownHost(r, g.Hosts()):
		return reject(http.StatusMisdirectedRequest,
			"the API is not served under this host name; to allow it, set karst.http.hosts=%s", hostName(r.Host))
	}
	auth := AuthInfo{Principal: protocol.AnonymousPrincipal}
	if g.Authenticator != nil {
		var err error
		if auth, err = g.Authenticator.AuthenticateRequest(r); err != nil {
			h.Set("WWW-Authenticate", challenge(g.Authenticator.AcceptsPasswords()))
			if !g.Authenticator.AcceptsPasswords() {
				return reject(http.StatusUnauthorized, "authenticate with a bearer token or a client certificate; "+
					"passwords are disabled (karst.http.passwords=false)")
			}
			return reject(http.StatusUnauthorized, "authenticate with a password (HTTP Basic), a bearer token or a "+
				"client certificate")
		}
	}
	preauth.AdmitRequest(r.Context())
	return auth, true
}

// crossOrigin reports whether a page of another site has sent the request. Unlike Go's own
// check, it counts a script's GET too: the script could not read the response, but could hold
// a stream open.
func crossOrigin(r *http.Request) bool {
	if r.Header.Get("Origin") != "" {
		r = &http.Request{Method: http.MethodPost, Header: r.Header, Host: r.Host, URL: r.URL}
	}
	return new(http.CrossOriginProtection).Check(r) != nil
}

// checksHost reports whether the Host header must be checked against DNS rebinding. That is so
// on a loopback port. Without security it is also so for browsers on any port, because a
// container's port may be published on loopback. Other programs may use any name for such a
// port.
func (g APIAuthMiddleware) checksHost(r *http.Request) bool {
	return g.Loopback || g.Authenticator == nil && isBrowser(r)
}

func isBrowser(r *http.Request) bool {
	return r.Header.Get("Origin") != "" || strings.HasPrefix(r.UserAgent(), "Mozilla/")
}
