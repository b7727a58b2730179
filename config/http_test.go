package config

import (
	"strings"
	"testing"
)

func TestWhenHTTPSAsksForCertificates(t *testing.T) {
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
		for _, set := range strings.Fields(sets) {
			name, value, _ := strings.Cut(set, "=")
			static[name] = value
		}
		switch b, _, err := ParseBroker(static); {
		case err != nil:
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v", sets, err)
			}
		case b.HTTPAddr != "k1:9644" || b.Logins[HTTPListener].TLS.ClientAuth != want:
			t.Errorf("%s: %s with %+v, want %s", sets, b.HTTPAddr, b.Logins[HTTPListener].TLS, want)
		}
	}
}
