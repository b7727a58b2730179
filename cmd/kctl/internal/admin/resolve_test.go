package admin

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/security/clientauth"
)

func TestResolvedSettingsContainNoFileReferences(t *testing.T) {
	ca := certstest.NewCA("ca")
	me := ca.Issue("me")
	for _, tt := range []struct{ given, want clientauth.Settings }{
		{clientauth.Settings{"sasl.password": "unused", "linger.ms": "5"}, clientauth.Settings{clientauth.Protocol: "PLAINTEXT"}},
		{
			clientauth.Settings{
				clientauth.Protocol: "sasl_ssl", clientauth.Mechanism: "scram-sha-512", clientauth.HostCheck: "",
				"sasl.jaas.config":        `M required username="u" password="p";`,
				"ssl.truststore.location": certstest.File(t, ca.CertPEM),
				"ssl.keystore.location":   certstest.File(t, me.KeyPEM+me.CertPEM),
			},
			clientauth.Settings{
				clientauth.Protocol: "SASL_SSL", clientauth.Mechanism: "SCRAM-SHA-512", clientauth.Username: "u", clientauth.Password: "p",
				clientauth.TrustedCAs: ca.CertPEM, clientauth.Chain: me.CertPEM, clientauth.Key: me.KeyPEM, clientauth.HostCheck: clientauth.NoHostCheck,
			},
		},
		{
			clientauth.Settings{
				clientauth.Protocol: "SASL_PLAINTEXT", clientauth.Mechanism: "OAUTHBEARER",
				clientauth.TokenEndpoint: "file:" + certstest.File(t, "token\n"),
			},
			clientauth.Settings{clientauth.Protocol: "SASL_PLAINTEXT", clientauth.Mechanism: "OAUTHBEARER", clientauth.Token: "token"},
		},
		{
			clientauth.Settings{
				clientauth.Protocol: "SASL_PLAINTEXT", clientauth.Mechanism: "OAUTHBEARER", clientauth.TokenEndpoint: "https://127.0.0.1:1",
				clientauth.ClientSecret: "env:SECRET",
				"sasl.jaas.config": `M required clientId=c extension_pool=p ssl.truststore.location='` +
					certstest.File(t, ca.CertPEM) + `';`,
			},
			clientauth.Settings{
				clientauth.Protocol: "SASL_PLAINTEXT", clientauth.Mechanism: "OAUTHBEARER", clientauth.TokenEndpoint: "https://127.0.0.1:1",
				clientauth.ClientID: "c", clientauth.ClientSecret: "of SECRET", clientauth.ExtensionPrefix + "pool": "p",
				clientauth.OAuthPrefix + clientauth.TrustedCAs: ca.CertPEM,
			},
		},
	} {
		got, err := (&Properties{Values: tt.given, getenv: func(name string) string { return "of " + name }}).ResolveSettings()
		if diff := cmp.Diff(tt.want, got); err != nil || diff != "" {
			t.Fatal(err, diff)
		}
		got[clientauth.Bootstrap] = "127.0.0.1:1"
		if _, err := got.Options(); err != nil {
			t.Errorf("a broker would refuse them: %v", err)
		}
	}
}
