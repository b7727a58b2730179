package console

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/karstlog/karst/internal/security/acl"
)

func get(t *testing.T, h http.Handler, path string) (int, string) {
	t.Helper()
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w.Code, w.Body.String()
}

func TestReadyzFailsWithReasonsWhileNotReady(t *testing.T) {
	var reasons []string
	h := Handler(Options{Metrics: promhttp.HandlerFor(prometheus.NewRegistry(), promhttp.HandlerOpts{}), NotReady: func() []string { return reasons }})
	if code, body := get(t, h, "/readyz"); code != 200 || !strings.Contains(body, `"ready":true`) {
		t.Errorf("ready broker: %d %s", code, body)
	}
	reasons = []string{"recovering 3 partitions"}
	if code, body := get(t, h, "/readyz"); code != 503 || !strings.Contains(body, "recovering 3 partitions") {
		t.Errorf("broker in recovery: %d %s", code, body)
	}
	if code, _ := get(t, h, "/healthz"); code != 200 {
		t.Errorf("healthz = %d although the process lives", code)
	}
}

func TestMetricsComeFromTheGivenRegistry(t *testing.T) {
	r := prometheus.NewRegistry()
	c := prometheus.NewCounter(prometheus.CounterOpts{Name: "karst_test_total"})
	r.MustRegister(c)
	c.Add(7)
	h := Handler(Options{Metrics: promhttp.HandlerFor(r, promhttp.HandlerOpts{}), NotReady: func() []string { return nil }})
	if code, body := get(t, h, "/metrics"); code != 200 || !strings.Contains(body, "karst_test_total 7") {
		t.Errorf("metrics: %d %s", code, body)
	}
}

func denyAll(r *http.Request, _ acl.Operation) (*http.Request, AuthInfo, int) {
	return r, AuthInfo{}, http.StatusUnauthorized
}

func TestBrowsersGetMetricsAndReasonsOnlyUnderAKnownHost(t *testing.T) {
	const browser, scraper = "Mozilla/5.0", "Prometheus/3.0"
	public := Options{Loopback: true, Authorize: denyAll, PublicMetrics: true}
	brokers := func() []string { return []string{"k1"} }
	for _, c := range []struct {
		name        string
		o           Options
		host, agent string
		metrics     int
		reasons     bool
	}{
		{"unknown host", Options{Loopback: true}, "other.example", browser, 421, false},
		{"container", Options{}, "other.example", browser, 421, false},
		{"public", public, "other.example", browser, 421, false},
		{"secured", Options{Authorize: denyAll}, "other.example", browser, 401, false},
		{"scraper", Options{Loopback: true}, "other.example", scraper, 200, true},
		{"localhost", Options{Loopback: true}, "localhost:9644", browser, 200, true},
		{"listed host", Options{Hosts: []string{"ours.example"}}, "ours.example", browser, 200, true},
		{"broker's host", Options{BrokerHosts: brokers}, "k1:9644", browser, 200, true},
	} {
		c.o.Metrics = promhttp.HandlerFor(prometheus.NewRegistry(), promhttp.HandlerOpts{})
		c.o.NotReady = func() []string { return []string{"salaries-0 is offline"} }
		for path, want := range map[string]int{"/metrics": c.metrics, "/readyz": 503, "/healthz": 200} {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "http://"+c.host+path, nil)
			r.RemoteAddr = "127.0.0.1:1"
			r.Header.Set("User-Agent", c.agent)
			Handler(c.o).ServeHTTP(w, r)
			if w.Code != want || want == 503 && strings.Contains(w.Body.String(), "salaries") != c.reasons {
				t.Errorf("%s: %s: %d %.100s", c.name, path, w.Code, w.Body)
			}
		}
	}
}

// A request through a proxy does not count as local for metrics or profiles. A Deny ACL hides a
// name both in metrics and in the responses to kctl's requests.
func TestAccessToMetricsPprofAndReadinessReasons(t *testing.T) {
	for _, c := range []struct {
		name              string
		o                 Options
		host, header      string
		metrics, profiles int
		reasons           bool
	}{
		{"open", Options{Loopback: true}, "localhost", "", 200, 200, true},
		{"open, beyond loopback", Options{}, "localhost", "", 200, 404, true},
		{"open, proxy", Options{Loopback: true}, "localhost", "Via", 200, 403, true},
		{"open, foreign name", Options{Loopback: true}, "other.example", "", 200, 421, true},
		{"open, listed name", Options{Loopback: true, Hosts: []string{"Ours.example"}}, "ours.example", "", 200, 200, true},
		{"secured", Options{Loopback: true, Authorize: denyAll}, "127.0.0.1:9644", "", 200, 401, true},
		{"secured, beyond loopback", Options{Authorize: denyAll}, "localhost", "", 401, 404, true},
		{"secured, proxy", Options{Loopback: true, Authorize: denyAll}, "localhost", "X-Forwarded-For", 401, 401, false},
		{"secured, foreign name", Options{Loopback: true, Authorize: denyAll}, "other.example", "", 401, 421, true},
		{"public", Options{Loopback: true, Authorize: denyAll, PublicMetrics: true}, "localhost", "Via", 200, 401, true},
	} {
		c.o.Metrics = promhttp.HandlerFor(prometheus.NewRegistry(), promhttp.HandlerOpts{})
		c.o.NotReady = func() []string { return []string{"salaries-0 is offline"} }
		for path, want := range map[string]int{"/metrics": c.metrics, "/debug/pprof/": c.profiles, "/readyz": 503} {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "http://"+c.host+path, nil)
			r.RemoteAddr = "127.0.0.1:1"
			r.Header.Set(c.header, "192.0.2.9")
			Handler(c.o).ServeHTTP(w, r)
			if w.Code != want || want == 503 && strings.Contains(w.Body.String(), "salaries") != c.reasons {
				t.Errorf("%s: %s: %d %.100s", c.name, path, w.Code, w.Body)
			}
		}
	}
}

func TestReadinessReasonsRequireAuthentication(t *testing.T) {
	h := Handler(Options{
		NotReady:  func() []string { return []string{"salaries-0 is offline"} },
		Authorize: denyAll,
	})
	if code, body := get(t, h, "/readyz"); code != 503 || strings.Contains(body, "salaries") {
		t.Errorf("%d %s", code, body)
	}
}

// Patterns lists the routes of a port with everything switched on.
func Patterns() []string {
	all := (&site{Authenticator: struct{ Authenticator }{}, SignOn: true}).endpoints()
	maps.Copy(all, Options{Loopback: true}.endpoints())
	return slices.Sorted(maps.Keys(all))
}
