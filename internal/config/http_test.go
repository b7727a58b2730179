package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestHTTPSClientCertificateModes(t *testing.T) {
	const mutual = "listeners=SSL://:1 ssl.client.auth=required ssl.truststore.location=/ca"
	for sets, want := range map[string]string{
		"":     "none",
		mutual: "requested",
		mutual + " listener.name.http.ssl.client.auth=required":           "required",
		mutual + " listener.name.http.ssl.client.auth=none":               "none",
		mutual + " listeners=SASL_SSL://:1":                               "none",
		mutual + " listener.name.ssl.ssl.truststore.location=/other":      "none",
		mutual + " listener.name.ssl.ssl.principal.mapping.rules=RULE://": "none",
		"listeners=SSL://:1 ssl.client.auth=required":                     "none",
		"listener.name.http.ssl.client.auth=requested":                    "any public CA",
		"karst.http.addr=ftp://k1:1":                                      "https://HOST:PORT",
	} {
		static := map[string]string{"karst.http.addr": "HTTPS://k1:9644/"}
		for set := range strings.FieldsSeq(sets) {
			name, value, _ := strings.Cut(set, "=")
			static[name] = value
		}
		switch b, _, err := ParseBroker(static); {
		case err != nil:
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v", sets, err)
			}
		case b.HTTPAddr != "k1:9644" || b.Security[HTTPListener].TLS.ClientAuth != want:
			t.Errorf("%s: %s with %+v, want %s", sets, b.HTTPAddr, b.Security[HTTPListener].TLS, want)
		}
	}
}

func TestOriginsAreNormalizedAsInBrowsers(t *testing.T) {
	b, _, err := ParseBroker(map[string]string{"karst.http.origins": "HTTP://App.example:80/, https://[::1]:8443"})
	if err != nil || strings.Join(b.HTTPOrigins, " ") != "http://app.example https://[::1]:8443" {
		t.Errorf("%+v, %v", b, err)
	}
	for _, bad := range []string{"*", "null", "app.example", "https://*.example", "https://a/path", "https://"} {
		if _, _, err := ParseBroker(map[string]string{"karst.http.origins": bad}); err == nil {
			t.Errorf("%s is an origin", bad)
		}
	}
}

func TestTokenSettingsOfTheHTTPPortNeedItsOwnKeySet(t *testing.T) {
	const audience = "listener.name.http.sasl.oauthbearer.expected.audience"
	static := map[string]string{audience: "web"}
	for _, wantWarning := range []bool{true, false} {
		_, warnings, err := ParseBroker(static)
		if err != nil || strings.Contains(fmt.Sprint(warnings), "["+audience+"] has no effect") != wantWarning {
			t.Errorf("%v: got the warnings %v, and %v", static, warnings, err)
		}
		static["listener.name.http.sasl.oauthbearer.jwks.endpoint.url"] = "file:///keys"
	}
}
