// Package console is the HTTP side of a broker: health checks, metrics and the pages of the web console.
package console

import (
	"encoding/json"
	"net/http"
	"net/http/pprof"
	"net/netip"
)

// Options say what the handler reports.
type Options struct {
	// Metrics serves /metrics.
	Metrics http.Handler
	// NotReady returns the reasons why this broker should get no clients now; none means ready.
	NotReady func() []string
	// Profiles adds /debug/pprof. It shows memory contents, so it belongs on loopback only.
	Profiles bool
	// Authorize returns the HTTP status for a request that needs a login; nil: none does. Without a login, /readyz gives its
	// reasons only to this machine.
	Authorize func(*http.Request) int
}

// readiness is the body of /readyz.
type readiness struct {
	Ready   bool     `json:"ready"`
	Reasons []string `json:"reasons,omitempty"`
}

// Handler serves /healthz (200 while the process answers), /readyz (200 or 503, with the reasons) and /metrics
// (Prometheus text or OpenMetrics).
func Handler(o Options) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, http.StatusOK, struct{}{}) })
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		reasons := o.NotReady()
		status := http.StatusOK
		if len(reasons) > 0 {
			status = http.StatusServiceUnavailable
			if from, _ := netip.ParseAddrPort(r.RemoteAddr); !from.Addr().IsLoopback() && o.authorize(r) != http.StatusOK {
				reasons = []string{"log in to see the reasons"}
			}
		}
		writeJSON(w, status, readiness{len(reasons) == 0, reasons})
	})
	mux.Handle("GET /metrics", o.protect(o.Metrics))
	if o.Profiles {
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	return mux
}

func (o Options) authorize(r *http.Request) int {
	if o.Authorize == nil {
		return http.StatusOK
	}
	return o.Authorize(r)
}

func (o Options) protect(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch status := o.authorize(r); status {
		case http.StatusOK:
			next.ServeHTTP(w, r)
		case http.StatusServiceUnavailable:
			http.Error(w, "the broker is starting and cannot check a login yet", status)
		default:
			w.Header().Set("WWW-Authenticate", `Basic realm="Karst", charset="UTF-8"`)
			http.Error(w, "log in as a user who may describe the cluster, or set karst.metrics.public=true", status)
		}
	})
}

func writeJSON(w http.ResponseWriter, status int, v interface{}) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // the client is gone if this fails
}
