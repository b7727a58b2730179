// Package console implements a broker's HTTP port: health checks, metrics and the web console.
//
// Handler serves /healthz, /readyz, /metrics and pprof. NewPagesHandler returns the handler of the
// web console. Its routes authenticate the user, and then fill a page.Page from the cluster view
// and from Kafka requests. Those requests are sent with the user's permissions, and changes run
// through package ops, as they do in kctl.
//
// Every page works as plain HTML. A live page fetches its own URL again and patches the
// differences, so there is no build step and no second API.
//
// APIAuthMiddleware authenticates the requests to the HTTP API and the schema registry. Every
// authenticated request is watched for revocation and expiry by the same checks as Kafka
// connections. When its credentials become invalid, its body and its response are closed, so no
// handler can omit the check.
package console

import (
	"encoding/json"
	"net/http"
	"net/http/pprof"

	"github.com/karstlog/karst/internal/clusterview/exporter"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/preauth"
)

// Options configures what Handler reports, and who may read it.
type Options struct {
	// Metrics serves /metrics.
	Metrics http.Handler
	// NotReady returns the reasons why this broker should not receive clients now. It returns none
	// if the broker is ready.
	NotReady func() []string
	// Critical lists the critical problems of a broker that is nevertheless ready. They do not
	// change the status of /readyz, so that the broker stays in service. It may be nil.
	Critical func() []string
	// Loopback indicates that only this machine can reach the port. It enables /debug/pprof.
	Loopback bool
	// Authorize authenticates a request and checks the user's permission for an operation on the
	// cluster. It returns the request to serve, the authenticated user and an HTTP status. It is
	// nil if security is off.
	Authorize func(*http.Request, acl.Operation) (*http.Request, AuthInfo, int)
	// PublicMetrics serves /metrics and the reasons of /readyz without authentication.
	PublicMetrics bool
	// NoPasswords indicates that Authorize rejects every password.
	NoPasswords bool
	// Hosts are accepted in the Host header of /debug/pprof, in addition to IP addresses and
	// localhost.
	Hosts []string
	// BrokerHosts lists further names under which browsers may read /metrics and the reasons of
	// /readyz. It may be nil.
	BrokerHosts func() []string
}

// readiness is the body of /readyz.
type readiness struct {
	Ready    bool     `json:"ready"`
	Reasons  []string `json:"reasons,omitempty"`
	Critical []string `json:"critical,omitempty"` // only if it is ready
}

// endpoints maps http.ServeMux patterns to their handlers. permissions.md has a row for each.
type endpoints map[string]http.HandlerFunc

func (all endpoints) mux() *http.ServeMux {
	mux := http.NewServeMux()
	for pattern, handler := range all {
		mux.Handle(pattern, handler)
	}
	return mux
}

// Handler serves /healthz (200 as long as the process responds), /readyz (200 or 503, with the
// reasons) and /metrics (Prometheus text or OpenMetrics).
func Handler(o Options) http.Handler { return o.endpoints().mux() }

func (o Options) endpoints() endpoints {
	all := endpoints{
		"GET /healthz": func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, http.StatusOK, struct{}{}) },
		"GET /readyz":  o.serveReadiness,
		"GET /metrics": o.metrics,
	}
	if o.Loopback {
		all["/debug/pprof/"] = o.guardProfiler(pprof.Index)
		all["/debug/pprof/profile"] = o.guardProfiler(pprof.Profile)
		all["/debug/pprof/symbol"] = o.guardProfiler(pprof.Symbol)
		all["/debug/pprof/trace"] = o.guardProfiler(pprof.Trace)
	}
	return all
}

// serveReadiness serves /readyz. Everybody gets the status, but the reasons go only to clients that
// may read the metrics, and to probes on this machine.
func (o Options) serveReadiness(w http.ResponseWriter, r *http.Request) {
	shown := func(reasons []string) []string {
		switch {
		case len(reasons) == 0:
		case o.isMisdirected(r):
			return []string{"details are hidden under this host name; see karst.http.hosts"}
		case o.needsAuth(r) && (!isLocalRequest(r) || o.mayBeRebinding(r)):
			if _, _, status := o.Authorize(r, acl.Describe); status != http.StatusOK {
				return []string{"details are hidden; authenticate as a user with the Describe permission on the cluster"}
			}
		}
		return reasons
	}
	if reasons := o.NotReady(); len(reasons) > 0 {
		writeJSON(w, http.StatusServiceUnavailable, readiness{Reasons: shown(reasons)})
		return
	}
	resp := readiness{Ready: true}
	if o.Critical != nil {
		resp.Critical = shown(o.Critical())
	}
	writeJSON(w, http.StatusOK, resp)
}

func (o Options) metrics(w http.ResponseWriter, r *http.Request) {
	if o.isMisdirected(r) {
		http.Error(w, "metrics are not served to browsers under this host name; to allow it, set karst.http.hosts="+
			hostName(r.Host), http.StatusMisdirectedRequest)
		return
	}
	var auth AuthInfo
	if o.needsAuth(r) {
		var status int
		if r, auth, status = o.Authorize(r, acl.Describe); status != http.StatusOK {
			o.deny(w, status, "authenticate as a user with the Describe permission on the cluster, or set "+
				"karst.metrics.public=true")
			return
		}
		preauth.AdmitRequest(r.Context())
	} else if o.Authorize != nil && hasCredentials(r) { // credentials add security findings and user metrics
		if as, its, status := o.Authorize(r, acl.Describe); status == http.StatusOK {
			r, auth = exporter.WithoutHiddenResources(as), its
		}
	}
	auth.serve(w, r, o.Metrics.ServeHTTP, authEndResponder{writeError: o.writeTextError})
}

// isMisdirected applies the rule of APIAuthMiddleware.checksHost to browsers that need not
// authenticate. Scrapers and probes may use any host name.
func (o Options) isMisdirected(r *http.Request) bool {
	return (o.Loopback || o.Authorize == nil) && !o.needsAuth(r) && o.mayBeRebinding(r)
}

// mayBeRebinding reports whether a browser has sent a request under an unknown host name, as a web
// page does in DNS rebinding.
func (o Options) mayBeRebinding(r *http.Request) bool {
	return isBrowser(r) && !knownHost(r, o.Hosts) && (o.BrokerHosts == nil || !knownHost(r, o.BrokerHosts()))
}

func hasCredentials(r *http.Request) bool {
	return r.Header.Get("Authorization") != "" || r.TLS != nil && len(r.TLS.VerifiedChains) > 0
}

// needsAuth reports whether a request for the metrics must be authenticated. A local scraper on a
// loopback port is exempt. A request through a proxy is not, and neither is one with an unknown
// Host header, which a web page may have sent through DNS rebinding.
func (o Options) needsAuth(r *http.Request) bool {
	return o.Authorize != nil && !o.PublicMetrics && (!o.Loopback || !isLocalRequest(r) || !knownHost(r, nil))
}

// guardProfiler wraps a pprof handler in stricter access checks than the metrics have, because a
// profile shows the inside of the process and slows it.
func (o Options) guardProfiler(serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		auth, status := AuthInfo{}, http.StatusOK
		switch {
		case !knownHost(r, o.Hosts):
			http.Error(w, "pprof profiles are not served under this host name; see karst.http.hosts",
				http.StatusMisdirectedRequest)
			return
		case o.Authorize != nil:
			r, auth, status = o.Authorize(r, acl.Alter)
		case !isLocalRequest(r):
			http.Error(w, "pprof profiles are not served through a proxy while security is disabled", http.StatusForbidden)
			return
		}
		if status != http.StatusOK {
			o.deny(w, status, "authenticate as a user with the Alter permission on the cluster")
			return
		}
		preauth.AdmitRequest(r.Context())
		if r.ContentLength < 0 || r.ContentLength > maxSymbolBytes {
			http.Error(w, "the request must have a Content-Length of at most 256 KiB", http.StatusRequestEntityTooLarge)
			return
		}
		auth.serve(w, r, serve, authEndResponder{writeError: o.writeTextError})
	}
}

// challenge returns the WWW-Authenticate header for a request that was denied.
func challenge(passwords bool) string {
	if passwords {
		return `Basic realm="Karst", charset="UTF-8"`
	}
	return `Bearer realm="Karst"`
}

// maxSymbolBytes limits the body of a pprof request, and thus the number of addresses that one
// symbol lookup resolves. All their names are held in memory.
const maxSymbolBytes = 256 << 10

func (o Options) writeTextError(w http.ResponseWriter, _ *http.Request, status int, message string) {
	o.deny(w, status, message)
}

func (o Options) deny(w http.ResponseWriter, status int, advice string) {
	if status == http.StatusServiceUnavailable {
		advice = "the broker is starting and cannot authenticate requests yet"
	} else {
		w.Header().Set("WWW-Authenticate", challenge(!o.NoPasswords))
	}
	http.Error(w, advice, status)
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // the client is gone if this fails
}
