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
		SettingBootstrapServers: "127.0.0.1:1", SettingSecurityProtocol: "SASL_SSL", SettingSASLMechanism: "PLAIN",
		SettingUsername: "u", SettingPassword: "hunter2",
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
	given := with(with(testSettings(), SettingPrivateKey, pair.KeyPEM), SettingCertificateChain, pair.CertPEM)
	stored := certstest.Must(EncryptSecrets(testKey, nil, given))
	for _, text := range []string{fmt.Sprint(stored), fmt.Sprint(given.Redacted())} {
		if strings.Contains(text, "hunter2") || strings.Contains(text, "PRIVATE KEY") {
			t.Errorf("a secret is readable in %s", text)
		}
	}
	if diff := cmp.Diff(given, certstest.Must(DecryptSecrets(testKey, stored))); diff != "" {
		t.Error(diff)
	}
	_, err := DecryptSecrets(strings.ToUpper(testKey), stored)
	wantError(t, err, "set the same key on all brokers")
	_, err = DecryptSecrets("", stored)
	wantError(t, err, "this broker has no karst.mirror.key")
	_, err = DecryptSecrets(testKey, with(stored, SettingPassword, stored[SettingPrivateKey]))
	wantError(t, err, "cannot be decrypted")
	_, err = DecryptSecrets(testKey, with(stored, SettingPassword, "hunter2"))
	wantError(t, err, "is not a valid encrypted secret")

	renewed := certstest.Must(EncryptSecrets(testKey, stored, Settings{SettingPassword: "new"}))
	if diff := cmp.Diff(with(given, SettingPassword, "new"), certstest.Must(DecryptSecrets(testKey, renewed))); diff != "" {
		t.Error(diff)
	}
}

func TestStoredSecretFormatStillDecrypts(t *testing.T) {
	got, err := DecryptSecrets(testKey, with(testSettings(), SettingPassword, "sealed:1:S2xqUB/gy5fuzuWEJiWCGu1Qk1eQ8l9hBt2ZNSVYWPhyRqw"))
	if err != nil || got[SettingPassword] != "hunter2" {
		t.Errorf("%v, %v", got, err)
	}
}

func TestEncryptingASecretRequiresAKey(t *testing.T) {
	for _, key := range []string{"", "short"} {
		_, err := EncryptSecrets(key, nil, testSettings())
		wantError(t, err, "openssl rand -base64 32")
	}
	if _, err := EncryptSecrets("", nil, Settings{SettingBootstrapServers: "127.0.0.1:1"}); err != nil {
		t.Errorf("without a secret: %v", err)
	}
}

// A secret is never stored or displayed unencrypted, and decrypts only with its own connection
// settings.
func TestSecretIsBoundToItsConnectionSettings(t *testing.T) {
	stored := certstest.Must(EncryptSecrets(testKey, nil, testSettings()))
	for name, value := range map[string]string{
		SettingBootstrapServers: "127.0.0.1:2", SettingSecurityProtocol: "SASL_PLAINTEXT",
		SettingCertVerification: "false", SettingSASLMechanism: "SCRAM-SHA-256",
		SettingTrustedCAs: certstest.NewCA("other").CertPEM,
	} {
		_, err := DecryptSecrets(testKey, with(stored, name, value))
		wantError(t, err, "cannot be decrypted")
		_, err = EncryptSecrets(testKey, stored, Settings{name: value})
		wantError(t, err, "specify sasl.password again")
		moved := certstest.Must(EncryptSecrets(testKey, stored, Settings{name: value, SettingPassword: "new"}))
		if got := certstest.Must(DecryptSecrets(testKey, moved)); got[SettingPassword] != "new" || got[name] != value {
			t.Errorf("%s: %v", name, got)
		}
	}
	filtered := certstest.Must(EncryptSecrets("", stored, Settings{"topics.include": "b"}))
	if diff := cmp.Diff(with(testSettings(), "topics.include", "b"), certstest.Must(DecryptSecrets(testKey, filtered))); diff != "" {
		t.Error(diff)
	}
}

func TestSettingsThatReferToFilesAreRejected(t *testing.T) {
	for _, tt := range []struct{ name, value, want string }{
		{"ssl.truststore.location", "ca.jks", "do not read files"},
		{"sasl.jaas.config", "M required password=hunter2;", "do not read files"},
		{SettingTokenEndpoint, "file:token", "http or https"},
		{SettingTokenEndpoint, "https://u:hunter2@127.0.0.1:1", "without a user"},
		{SettingTrustedCAs, "ca.pem", "no PEM certificate"},
		{SettingPrivateKey, "hunter2", SettingPrivateKey},
		{SettingBootstrapServers, " , ", "lists no brokers"},
		{SettingSecurityProtocol, "TLS", "expected PLAINTEXT"},
		{SettingSASLMechanism, "GSSAPI", "Kerberos"},
		{SettingUsername, "", "needs sasl.username"},
	} {
		_, err := EncryptSecrets(testKey, nil, with(testSettings(), tt.name, tt.value))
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
		{Settings{SettingTrustedCAs: ca.CertPEM, SettingTLSServerName: "127.0.0.1"}, true},
		{Settings{SettingTrustedCAs: ca.CertPEM, SettingTLSServerName: "wrong"}, false},
		{Settings{SettingTrustedCAs: ca.CertPEM, SettingTLSServerName: "wrong", SettingHostnameCheck: HostnameCheckNone}, true},
		{Settings{SettingTrustedCAs: other.CertPEM, SettingHostnameCheck: HostnameCheckNone}, false},
		{Settings{SettingTrustedCAs: other.CertPEM, SettingCertVerification: "false"}, true},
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
			t.Errorf("%v: %v", with(tt.settings, SettingTrustedCAs, "..."), err)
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
	s := Settings{SettingTokenEndpoint: issuer.URL, SettingOAuthClientID: "c", SettingOAuthClientSecret: "right"}
	tokens := certstest.Must(s.TokenSource())
	for range 2 {
		if got, err := tokens(t.Context()); got != "t1" {
			t.Errorf("%q, %v", got, err)
		}
	}
	_, err := certstest.Must(with(s, SettingOAuthClientSecret, "hunter2").TokenSource())(t.Context())
	wantError(t, err, "401 Unauthorized invalid_client")
}
