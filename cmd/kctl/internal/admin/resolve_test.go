package admin

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/security/certs/certstest"
	"github.com/karstlog/karst/security/dial"
)

func TestResolvedSettingsContainNoFileReferences(t *testing.T) {
	ca := certstest.NewCA("ca")
	me := ca.Issue("me")
	for _, tt := range []struct{ given, want dial.Settings }{
		{dial.Settings{"sasl.password": "unused", "linger.ms": "5"}, dial.Settings{dial.Protocol: "PLAINTEXT"}},
		{
			dial.Settings{
				dial.Protocol: "sasl_ssl", dial.Mechanism: "scram-sha-512", dial.HostCheck: "",
				"sasl.jaas.config":        `M required username="u" password="p";`,
				"ssl.truststore.location": certstest.File(t, ca.CertPEM),
				"ssl.keystore.location":   certstest.File(t, me.KeyPEM+me.CertPEM),
			},
			dial.Settings{
				dial.Protocol: "SASL_SSL", dial.Mechanism: "SCRAM-SHA-512", dial.Username: "u", dial.Password: "p",
				dial.TrustedCAs: ca.CertPEM, dial.Chain: me.CertPEM, dial.Key: me.KeyPEM, dial.HostCheck: dial.NoHostCheck,
			},
		},
		{
			dial.Settings{
				dial.Protocol: "SASL_PLAINTEXT", dial.Mechanism: "OAUTHBEARER",
				dial.TokenEndpoint: "file:" + certstest.File(t, "token\n"),
			},
			dial.Settings{dial.Protocol: "SASL_PLAINTEXT", dial.Mechanism: "OAUTHBEARER", dial.Token: "token"},
		},
		{
			dial.Settings{
				dial.Protocol: "SASL_PLAINTEXT", dial.Mechanism: "OAUTHBEARER", dial.TokenEndpoint: "https://127.0.0.1:1",
				dial.ClientSecret: "env:SECRET",
				"sasl.jaas.config": `M required clientId=c extension_pool=p ssl.truststore.location='` +
					certstest.File(t, ca.CertPEM) + `';`,
			},
			dial.Settings{
				dial.Protocol: "SASL_PLAINTEXT", dial.Mechanism: "OAUTHBEARER", dial.TokenEndpoint: "https://127.0.0.1:1",
				dial.ClientID: "c", dial.ClientSecret: "of SECRET", dial.ExtensionPrefix + "pool": "p",
				dial.OAuthPrefix + dial.TrustedCAs: ca.CertPEM,
			},
		},
	} {
		got, err := (&Properties{Values: tt.given, getenv: func(name string) string { return "of " + name }}).ResolveSettings()
		if diff := cmp.Diff(tt.want, got); err != nil || diff != "" {
			t.Fatal(err, diff)
		}
		got[dial.Bootstrap] = "127.0.0.1:1"
		if _, err := got.Options(); err != nil {
			t.Errorf("a broker would refuse them: %v", err)
		}
	}
}
