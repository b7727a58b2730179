package node

import (
	"cmp"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/certs"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/preauth"
)

func TestHTTPSUsesListenerSettingsAndReloadsCertificate(t *testing.T) {
	t.Parallel()
	ca := certstest.NewCA("ca")
	general, own, renewed := ca.Issue("general"), ca.Issue("own"), ca.Issue("own")
	served := func(n *Node) *http.Response {
		transport := &http.Transport{
			TLSClientConfig: &tls.Config{RootCAs: ca.Pool()}, DisableKeepAlives: true, ForceAttemptHTTP2: true,
		}
		resp := certstest.Must((&http.Client{Transport: transport}).Get("https://" + n.HTTPAddr().String() + "/topics"))
		_, _ = io.Copy(io.Discard, resp.Body) // only the header matters
		_ = resp.Body.Close()
		return resp
	}
	sets := []string{
		"karst.http.addr=https://127.0.0.1:0", "karst.console=true", "ssl.client.auth=required",
		"ssl.keystore.location=" + certstest.WriteTempFile(t, general.KeyPEM+general.CertPEM),
	}
	resp := served(startNode(t, nil, sets...))
	if resp.StatusCode != 200 || resp.ProtoMajor != 1 || !resp.TLS.PeerCertificates[0].Equal(general.Cert) {
		t.Errorf("%s %s with %s", resp.Proto, resp.Status, resp.TLS.PeerCertificates[0].Subject)
	}
	if cookies := resp.Cookies(); len(cookies) != 1 || !cookies[0].Secure {
		t.Errorf("cookies: %v", cookies)
	}
	store := certstest.WriteTempFile(t, own.KeyPEM+own.CertPEM)
	n := startNode(t, nil, append(sets, "listener.name.http.ssl.keystore.location="+store)...)
	if got := served(n).TLS.PeerCertificates[0]; !got.Equal(own.Cert) {
		t.Errorf("the port has the certificate of %s", got.Subject)
	}
	certstest.ReplaceViaSymlink(t, store, renewed.KeyPEM+renewed.CertPEM)
	testkit.Eventually(t, "the renewal", func() bool { return served(n).TLS.PeerCertificates[0].Equal(renewed.Cert) })
}

func TestPlainHTTPPortWarnsAboutUnencryptedPasswords(t *testing.T) {
	for _, c := range []struct {
		addr, listeners string
		warns           bool
	}{
		{"k1:9644", "SASL_PLAINTEXT://:1", true},
		{"http://:9644", "SASL_PLAINTEXT://:1", true},
		{"https://k1:9644", "SASL_PLAINTEXT://:1", false},
		{"localhost:9644", "SASL_PLAINTEXT://:1", false},
		{"k1:9644", "PLAINTEXT://:1", false},
	} {
		b, _, err := config.ParseBroker(map[string]string{"karst.http.addr": c.addr, "listeners": c.listeners})
		if err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		n := New(Options{Config: b, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		_ = n.withTLS(certstest.Must(net.Listen("tcp", "127.0.0.1:0"))).Close() // nobody has connected
		if strings.Contains(log.String(), "karst.http.addr=https://") != c.warns {
			t.Errorf("%+v: log %q", c, log.String())
		}
	}
}

func TestHTTPSRespondsWhileBrokerWaitsForCluster(t *testing.T) {
	t.Parallel()
	ca := certstest.NewCA("ca")
	own := ca.Issue("broker")
	b, _, err := config.ParseBroker(map[string]string{
		"karst.http.addr": "https://127.0.0.1:0", "ssl.keystore.location": certstest.WriteTempFile(t, own.KeyPEM+own.CertPEM),
	})
	if err != nil {
		t.Fatal(err)
	}
	n, parts := New(Options{Config: b}), &components{fail: func(error) {}}
	n.preauth = preauth.New(preauth.Options{})
	n.certs = certs.NewWatcher(n.log, nil) // openMember needs no other component
	if err := cmp.Or(n.openHTTPS(), n.openConsole(t.Context(), parts)); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = parts.stop(nil) }() // only the port runs
	client := http.Client{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: ca.Pool()}, DisableKeepAlives: true},
	}
	for path, want := range map[string]int{"/healthz": 200, "/readyz": 503, "/topics": 503} {
		resp := certstest.Must(client.Get("https://" + n.HTTPAddr().String() + path))
		_ = resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("%s: %s", path, resp.Status)
		}
	}
}
