package clientauth

import (
	"crypto/tls"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/internal/security/certs/certstest"
)

const testKey = "0123456789abcdef0123456789abcdef"

func testSettings() Settings {
	return Settings{
		Bootstrap: "127.0.0.1:1", Protocol: "SASL_SSL", Mechanism: "PLAIN", Username: "u", Password: "hunter2",
		"topics.include": "a",
	}
}

func with(s Settings, name, value string) Settings {
	s = maps.Clone(s)
	s[name] = value
	return s
}

func wantError(t *testing.T, err error, want string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("got %v, want an error with %q and no secret", err, want)
	}
}

func TestSecretsAreEncryptedAndDecryptWithTheKey(t *testing.T) {
	pair := certstest.NewCA("ca")
	given := with(with(testSettings(), Key, pair.KeyPEM), Chain, pair.CertPEM)
	stored := certstest.Must(Seal(testKey, nil, given))
	for _, text := range []string{fmt.Sprint(stored), fmt.Sprint(given.Redacted())} {
		if strings.Contains(text, "hunter2") || strings.Contains(text, "PRIVATE KEY") {
			t.Errorf("a secret is readable in %s", text)
		}
	}
	if diff := cmp.Diff(given, certstest.Must(Open(testKey, stored))); diff != "" {
		t.Error(diff)
	}
	_, err := Open(strings.ToUpper(testKey), stored)
	wantError(t, err, "set the same key on all brokers")
	_, err = Open("", stored)
	wantError(t, err, "this broker has no karst.mirror.key")
	_, err = Open(testKey, with(stored, Password, stored[Key]))
	wantError(t, err, "cannot be decrypted")
	_, err = Open(testKey, with(stored, Password, "hunter2"))
	wantError(t, err, "is not a valid encrypted secret")

	renewed := certstest.Must(Seal(testKey, stored, Settings{Password: "new"}))
	if diff := cmp.Diff(with(given, Password, "new"), certstest.Must(Open(testKey, renewed))); diff != "" {
		t.Error(diff)
	}
}

func TestStoredSecretFormatStillDecrypts(t *testing.T) {
	got, err := Open(testKey, with(testSettings(), Password, "sealed:1:S2xqUB/gy5fuzuWEJiWCGu1Qk1eQ8l9hBt2ZNSVYWPhyRqw"))
	if err != nil || got[Password] != "hunter2" {
		t.Errorf("%v, %v", got, err)
	}
}

func TestEncryptingASecretRequiresAKey(t *testing.T) {
	for _, key := range []string{"", "short"} {
		_, err := Seal(key, nil, testSettings())
		wantError(t, err, "openssl rand -base64 32")
	}
	if _, err := Seal("", nil, Settings{Bootstrap: "127.0.0.1:1"}); err != nil {
		t.Errorf("without a secret: %v", err)
	}
}

// A secret is never stored or displayed unencrypted, and decrypts only with its own connection
// settings.
func TestSecretIsBoundToItsConnectionSettings(t *testing.T) {
	stored := certstest.Must(Seal(testKey, nil, testSettings()))
	for name, value := range map[string]string{
		Bootstrap: "127.0.0.1:2", Protocol: "SASL_PLAINTEXT", Verification: "false", Mechanism: "SCRAM-SHA-256",
		TrustedCAs: certstest.NewCA("other").CertPEM,
	} {
		_, err := Open(testKey, with(stored, name, value))
		wantError(t, err, "cannot be decrypted")
		_, err = Seal(testKey, stored, Settings{name: value})
		wantError(t, err, "specify sasl.password again")
		moved := certstest.Must(Seal(testKey, stored, Settings{name: value, Password: "new"}))
		if got := certstest.Must(Open(testKey, moved)); got[Password] != "new" || got[name] != value {
			t.Errorf("%s: %v", name, got)
		}
	}
	filtered := certstest.Must(Seal("", stored, Settings{"topics.include": "b"}))
	if diff := cmp.Diff(with(testSettings(), "topics.include", "b"), certstest.Must(Open(testKey, filtered))); diff != "" {
		t.Error(diff)
	}
}

func TestSettingsThatReferToFilesAreRejected(t *testing.T) {
	for _, tt := range []struct{ name, value, want string }{
		{"ssl.truststore.location", "ca.jks", "do not read files"},
		{"sasl.jaas.config", "M required password=hunter2;", "do not read files"},
		{TokenEndpoint, "file:token", "http or https"},
		{TokenEndpoint, "https://u:hunter2@127.0.0.1:1", "without a user"},
		{TrustedCAs, "ca.pem", "no PEM certificate"},
		{Key, "hunter2", Key},
		{Bootstrap, " , ", "lists no brokers"},
		{Protocol, "TLS", "expected PLAINTEXT"},
		{Mechanism, "GSSAPI", "Kerberos"},
		{Username, "", "needs sasl.username"},
	} {
		_, err := Seal(testKey, nil, with(testSettings(), tt.name, tt.value))
		wantError(t, err, tt.want)
	}
}

func TestTLSVerificationFollowsTheSettings(t *testing.T) {
	ca, other := certstest.NewCA("ca"), certstest.NewCA("other")
	leaf := ca.Issue("broker")
	pair := certstest.Must(tls.X509KeyPair([]byte(leaf.CertPEM), []byte(leaf.KeyPEM)))
	for _, tt := range []struct {
		settings Settings
		works    bool
	}{
		{Settings{TrustedCAs: ca.CertPEM, ServerName: "127.0.0.1"}, true},
		{Settings{TrustedCAs: ca.CertPEM, ServerName: "wrong"}, false},
		{Settings{TrustedCAs: ca.CertPEM, ServerName: "wrong", HostCheck: NoHostCheck}, true},
		{Settings{TrustedCAs: other.CertPEM, HostCheck: NoHostCheck}, false},
		{Settings{TrustedCAs: other.CertPEM, Verification: "false"}, true},
	} {
		l := certstest.Must(tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: []tls.Certificate{pair}}))
		done := make(chan struct{})
		go func() {
			defer close(done)
			if c, err := l.Accept(); err == nil {
				_ = c.(*tls.Conn).Handshake() // the client's result counts
				_ = c.Close()
			}
		}()
		c := certstest.Must(net.Dial("tcp", l.Addr().String()))
		if err := tls.Client(c, certstest.Must(tt.settings.TLS())).Handshake(); (err == nil) != tt.works {
			t.Errorf("%v: %v", with(tt.settings, TrustedCAs, "..."), err)
		}
		_, _ = c.Close(), l.Close()
		<-done
	}
}

func TestOAuthTokensAreCachedAndErrorsOmitTheBody(t *testing.T) {
	var issued atomic.Int32
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if _, secret, _ := r.BasicAuth(); secret != "right" {
			w.WriteHeader(http.StatusUnauthorized)
			fmt.Fprint(w, `{"error":"invalid_client","error_description":"hunter2"}`)
			return
		}
		fmt.Fprintf(w, `{"access_token":"t%d","expires_in":3600}`, issued.Add(1))
	}))
	defer issuer.Close()
	s := Settings{TokenEndpoint: issuer.URL, ClientID: "c", ClientSecret: "right"}
	tokens := certstest.Must(s.TokenSource())
	for range 2 {
		if got, err := tokens(t.Context()); got != "t1" {
			t.Errorf("%q, %v", got, err)
		}
	}
	_, err := certstest.Must(with(s, ClientSecret, "hunter2").TokenSource())(t.Context())
	wantError(t, err, "401 Unauthorized invalid_client")
}
