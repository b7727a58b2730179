package checkcmd

import (
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

func TestCheckHealthReportsBrokerReadinessReasons(t *testing.T) {
	responses := map[string]string{
		`{"ready":true}`: "",
		`{"ready":false,"reasons":["recovering partitions"]}`: "recovering partitions",
		`{"ready":false}`: "not ready",
	}
	for body, want := range responses {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(body)) }))
		reasons, err := probeReadiness(t.Context(), server.Listener.Addr().String(), false, nil)
		server.Close()
		if err != nil || strings.Join(reasons, ";") != want {
			t.Errorf("%s: %v, %v", body, reasons, err)
		}
	}
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	if _, err := probeReadiness(t.Context(), server.Listener.Addr().String(), false, nil); err == nil {
		t.Error("something that is no broker is healthy")
	}
}

func TestCheckHealthDetectsTLS(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(`{"ready":true}`))
	}))
	defer server.Close()
	addr, right := server.Listener.Addr().String(), x509.NewCertPool()
	right.AddCert(server.Certificate())
	for _, secure := range []bool{false, true} {
		if reasons, err := probeReadiness(t.Context(), addr, secure, nil); err != nil || reasons != nil {
			t.Errorf("https:// given: %v: %v, %v", secure, reasons, err)
		}
	}
	if _, err := probeReadiness(t.Context(), addr, true, right); err != nil {
		t.Error(err)
	}
	if _, err := probeReadiness(t.Context(), addr, true, x509.NewCertPool()); err == nil {
		t.Error("a certificate of another CA is accepted")
	}
}

func TestFailedCheckIsNotReportedAsUsageError(t *testing.T) {
	for _, body := range []string{`{"ready":false}`, "no JSON"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = w.Write([]byte(body))
		}))
		_, stderr, status := clitest.CommandTree(Command).Run(t, nil, "check health --http-addr "+server.URL)
		server.Close()
		if status != ExitCritical || !strings.Contains(stderr, "CRITICAL") || strings.Contains(stderr, "--help") {
			t.Errorf("%s: status %d, %s", body, status, stderr)
		}
	}
	if _, advice := exit.Classify(new(result).report(nil, ExitCritical, "it lags")); advice != "" {
		t.Errorf("the advice for a critical figure is %q", advice)
	}
}
