package admin

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/security/clientauth"
)

func TestSecurityPropertiesBecomeOptions(t *testing.T) {
	dir := t.TempDir()
	secret := filepath.Join(dir, "pw")
	if err := os.WriteFile(secret, []byte("geheim\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name   string
		values map[string]string
		fails  bool
	}{
		{name: "none", values: nil},
		{
			name: "plain",
			values: map[string]string{
				"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "u", "sasl.password": "@" + secret,
			},
		},
		{
			name: "scram over tls",
			values: map[string]string{
				"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "u", "sasl.password": "env:PW",
			},
		},
		{name: "jaas", values: map[string]string{"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.jaas.config": `x required username="a" password="b\"c";`}},
		{
			name:   "token",
			values: map[string]string{"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token": "t"},
		},
		{name: "no user", values: map[string]string{"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}, fails: true},
		{name: "no mechanism", values: map[string]string{"security.protocol": "SASL_PLAINTEXT", "sasl.username": "u"}, fails: true},
		{
			name: "kerberos", values: map[string]string{"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "GSSAPI", "sasl.username": "u"},
			fails: true,
		},
		{name: "unknown protocol", values: map[string]string{"security.protocol": "TLS"}, fails: true},
		{
			name: "missing file",
			values: map[string]string{
				"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "u", "sasl.password": "@" + secret + "x",
			}, fails: true,
		},
		{name: "hardware key store", values: map[string]string{"security.protocol": "SSL", "ssl.truststore.type": "PKCS11"}, fails: true},
		{name: "not pem", values: map[string]string{"security.protocol": "SSL", "ssl.ca.location": secret}, fails: true},
		{name: "bad size", values: map[string]string{"fetch.max.bytes": "many"}, fails: true},
	} {
		p := &Properties{Values: tt.values, getenv: func(string) string { return "secret" }}
		if _, _, err := p.options(time.Second); (err != nil) != tt.fails {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
	p := &Properties{Values: map[string]string{"sasl.password": "@" + secret}, getenv: os.Getenv}
	if got, err := p.secret("sasl.password"); err != nil || got != "geheim" {
		t.Errorf("%q, %v", got, err)
	}
}

// An empty ssl.endpoint.identification.algorithm disables hostname verification, but the
// certificate chain is still verified.
func TestHostnameVerificationCanBeDisabled(t *testing.T) {
	for _, tt := range []struct {
		values       map[string]string
		skip, custom bool
	}{
		{map[string]string{}, false, false},
		{map[string]string{"ssl.endpoint.identification.algorithm": "https"}, false, false},
		{map[string]string{"ssl.endpoint.identification.algorithm": ""}, true, true},
		{map[string]string{"enable.ssl.certificate.verification": "false"}, true, false},
	} {
		p := &Properties{Values: tt.values, getenv: os.Getenv}
		c, err := p.TLSConfig()
		if err != nil {
			t.Fatal(err)
		}
		if c.InsecureSkipVerify != tt.skip || (c.VerifyConnection != nil) != tt.custom {
			t.Errorf("%v: skip %v, own check %v", tt.values, c.InsecureSkipVerify, c.VerifyConnection != nil)
		}
	}
}

// The values are the ends of the ranges in Kafka 4.4's Java clients and in librdkafka 2.17.
func TestEveryValidPropertyMakesAClient(t *testing.T) {
	for name, f := range ClientProperties {
		values := []string{"0", "1", "5000", "0x1000", "2147483647"}
		switch name {
		case "client.id", "client.rack":
			values = append(values, strings.Repeat("é", 1000))
		case "connections.max.idle.ms", setupTimeout:
			values = append(values, "-1", "9223372036854775807")
		case "linger.ms", "metadata.max.age.ms":
			values = append(values, "0.5", "9223372036854775807")
		default:
			if f == nil {
				continue
			}
		}
		for _, v := range values {
			opts, d, err := (&Properties{Values: map[string]string{name: v}}).options(time.Second)
			if err == nil {
				err = kgo.ValidateOpts(append(opts, kgo.MetadataMinAge(100*time.Millisecond))...)
			}
			if err != nil || d.timeout <= 0 {
				t.Errorf("%s=%.20s: %v", name, v, err)
			}
		}
	}
}

func TestCAPropertiesBehaveAsInJavaAndLibrdkafka(t *testing.T) {
	dir, ca := t.TempDir(), certstest.NewCA("ca")
	for name, text := range map[string]string{"5ed36f99.0": ca.CertPEM, "unhashed.pem": ca.CertPEM} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name, value  string
		certificates int
	}{
		{"ssl.ca.location", "probe", 0},
		{"ssl.ca.location", dir, 1},
		{"ssl.truststore.location", "../../../../internal/security/certs/testdata/java/chain.p12", 1},
	} {
		s, err := (&Properties{Values: map[string]string{c.name: c.value, "ssl.truststore.password": "secret"}}).resolveTLS()
		if n := strings.Count(s[clientauth.SettingTrustedCAs], "BEGIN"); err != nil || n != c.certificates {
			t.Errorf("%s=%s: %d certificates, %v", c.name, c.value, n, err)
		}
	}
}

func TestLibrdkafkasSpellingsAreUnderstood(t *testing.T) {
	values := map[string]string{"acks": "ALL", "compression.type": "GZIP", "enable.idempotence": "1", "client.id": "A"}
	want := map[string]string{"acks": "all", "compression.type": "gzip", "enable.idempotence": "true", "client.id": "A"}
	if got := NewProperties(&ui.Session{}, values, nil, "").Values; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
