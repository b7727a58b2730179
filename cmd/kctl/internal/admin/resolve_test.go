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
		{clientauth.Settings{"sasl.password": "unused", "linger.ms": "5"}, clientauth.Settings{clientauth.SettingSecurityProtocol: "PLAINTEXT"}},
		{
			clientauth.Settings{
				clientauth.SettingSecurityProtocol: "sasl_ssl", clientauth.SettingSASLMechanism: "scram-sha-512", clientauth.SettingHostnameCheck: "",
				"sasl.jaas.config":        `M required username="u" password="p";`,
				"ssl.truststore.location": certstest.WriteTempFile(t, ca.CertPEM),
				"ssl.keystore.location":   certstest.WriteTempFile(t, me.KeyPEM+me.CertPEM),
			},
			clientauth.Settings{
				clientauth.SettingSecurityProtocol: "SASL_SSL", clientauth.SettingSASLMechanism: "SCRAM-SHA-512",
				clientauth.SettingUsername: "u", clientauth.SettingPassword: "p",
				clientauth.SettingTrustedCAs: ca.CertPEM, clientauth.SettingCertificateChain: me.CertPEM,
				clientauth.SettingPrivateKey: me.KeyPEM, clientauth.SettingHostnameCheck: clientauth.HostnameCheckNone,
			},
		},
		{
			clientauth.Settings{
				clientauth.SettingSecurityProtocol: "SASL_PLAINTEXT", clientauth.SettingSASLMechanism: "OAUTHBEARER",
				clientauth.SettingTokenEndpoint: "file:" + certstest.WriteTempFile(t, "token\n"),
			},
			clientauth.Settings{
				clientauth.SettingSecurityProtocol: "SASL_PLAINTEXT", clientauth.SettingSASLMechanism: "OAUTHBEARER",
				clientauth.SettingOAuthToken: "token",
			},
		},
		{
			clientauth.Settings{
				clientauth.SettingSecurityProtocol: "SASL_PLAINTEXT", clientauth.SettingSASLMechanism: "OAUTHBEARER",
				clientauth.SettingTokenEndpoint:     "https://127.0.0.1:1",
				clientauth.SettingOAuthClientSecret: "env:SECRET",
				"sasl.jaas.config": `M required clientId=c extension_pool=p ssl.truststore.location='` +
					certstest.WriteTempFile(t, ca.CertPEM) + `';`,
			},
			clientauth.Settings{
				clientauth.SettingSecurityProtocol: "SASL_PLAINTEXT", clientauth.SettingSASLMechanism: "OAUTHBEARER",
				clientauth.SettingTokenEndpoint: "https://127.0.0.1:1",
				clientauth.SettingOAuthClientID: "c", clientauth.SettingOAuthClientSecret: "of SECRET", clientauth.OAuthExtensionPrefix + "pool": "p",
				clientauth.OAuthPrefix + clientauth.SettingTrustedCAs: ca.CertPEM,
			},
		},
	} {
		got, err := (&Properties{Values: tt.given, getenv: func(name string) string { return "of " + name }}).ResolveSecuritySettings()
		if diff := cmp.Diff(tt.want, got); err != nil || diff != "" {
			t.Fatal(err, diff)
		}
		got[clientauth.SettingBootstrapServers] = "127.0.0.1:1"
		if _, err := got.Options(); err != nil {
			t.Errorf("a broker would refuse them: %v", err)
		}
	}
}
