package authn_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/security/certs/certstest"
)

// set changes one setting of the broker at run time.
func (b *broker) set(name, value string) error {
	change := []kadm.AlterConfig{{Name: name, Value: &value}}
	r := certstest.Must(kadm.NewClient(b.client("PLAINTEXT")).AlterBrokerConfigs(b.t.Context(), change, b.ID()))[0]
	if r.Err != nil {
		return fmt.Errorf("%w: %s", r.Err, r.ErrMessage)
	}
	return nil
}

func TestInvalidDynamicChangesAreRejected(t *testing.T) {
	b, other := start(t, users), ca.Issue("other")
	for _, c := range []struct{ name, value, cause string }{
		{"plain.sasl.jaas.config", plainModule + `user_carol="canary"`, "semicolon"},
		{"plain.sasl.jaas.config", plainModule + `user_carol="${file:/secrets:canary}";`, "config providers"},
		{"sasl.enabled.mechanisms", "GSSAPI", "Kerberos"},
		{"ssl.truststore.location", t.TempDir() + "/missing", "no such file"},
		{"ssl.keystore.location", "../../security/certs/testdata/store.p12", "password"},
		{"ssl.keystore.location", certstest.WriteTempFile(t, other.KeyPEM+other.CertPEM), "the subject would change"},
	} {
		err := b.set("listener.name.sasl_ssl."+c.name, c.value)
		b.expect(c.name, err, kerr.InvalidConfig)
		if text := fmt.Sprint(err); !strings.Contains(text, c.cause) || strings.Contains(text, "canary") {
			t.Errorf("%s: %v", c.name, err)
		}
	}
	b.expect("afterwards", b.dial("SASL_SSL").saslAuth(alice), nil)
}

func TestClientCertificatesCannotBeEnabledWithoutATrustStore(t *testing.T) {
	b := start(t, users, "ssl.truststore.certificates=")
	for _, mode := range []string{"required", "requested"} {
		err := b.set("listener.name.ssl.ssl.client.auth", mode)
		b.expect(mode, err, kerr.InvalidConfig)
		if !strings.Contains(fmt.Sprint(err), "ca-certificates.crt") {
			t.Errorf("%s: %v", mode, err)
		}
	}
	b.alter("ssl", "ssl.truststore.certificates="+ca.CertPEM, "ssl.client.auth=required")

	removal := []kadm.AlterConfig{{Op: kadm.DeleteConfig, Name: "listener.name.ssl.ssl.truststore.certificates"}}
	r := certstest.Must(kadm.NewClient(b.client("PLAINTEXT")).AlterBrokerConfigs(t.Context(), removal, b.ID()))[0]
	b.expect("removal of the trust store", r.Err, kerr.InvalidConfig)
}

func TestUserIsRemovedDespiteConflictInOtherSettings(t *testing.T) {
	b := start(t, users, "log.cleaner.max.compaction.lag.ms=10")
	b.expect("conflict", b.set("log.cleaner.min.compaction.lag.ms", "20"), nil)
	b.logged("a dynamic setting conflicts")
	b.alter("sasl_ssl", "plain.sasl.jaas.config="+plainModule+`user_carol="canary";`)
	b.until("the removal", func() bool { return b.dial("SASL_SSL").saslAuth(alice) == errAuthFailed })
}
