package kctlmsg

import (
	"strings"
	"testing"
)

func TestAuditLogShowsTokenEndpointWithoutSecrets(t *testing.T) {
	for address, want := range map[string]string{
		"https://idp.test/token":                             `"https://idp.test/token"`,
		"https://u:hunter2@idp.test/token?s=hunter2#hunter2": `"https://idp.test/token"`,
		"https://u:12/hunter2@idp.test":                      HiddenName,
		"hunter2":                                            HiddenName,
	} {
		body := `{"settings":{"sasl.oauthbearer.token.endpoint.url":"` + address + `"}}`
		got := string(RedactForAudit(CreateMirrorKey, []byte(body)))
		if strings.Contains(got, "hunter2") || !strings.Contains(got, want) {
			t.Errorf("%s: %s", address, got)
		}
	}
}
