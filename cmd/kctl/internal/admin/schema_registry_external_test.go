package admin

import (
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/internal/security/certs/certstest"
)

func TestSourceRegistryCredentials(t *testing.T) {
	const address, basic, brokers = "https://r.invalid", "Basic dTpjYW5hcnk=", "bootstrap.servers=k:1\n"
	ca := certstest.WriteTempFile(t, certstest.NewCA("ca").CertPEM)
	for _, tt := range []struct{ file, pairs, address, want string }{
		{address: "https://u:canary@r.invalid", want: address + " map[Authorization:[" + basic},
		{file: "schema.registry.url=" + address + ",https://s.invalid", want: address + " map[] false"},
		{address: address + ", https://u:canary@s.invalid", want: "then https://s.invalid map[Authorization:[" + basic},
		{file: "schema.registry.basic.auth.user.info=${env:LOGIN}", address: address, want: basic},
		{file: "basic.auth.user.info=a:b", pairs: "basic.auth.user.info=env:LOGIN", address: address, want: basic},
		{pairs: "basic.auth.user.info=u:canary", address: address, want: "visible to other users"},
		{
			pairs: "bearer.auth.logical.cluster=c bearer.auth.token=@" + certstest.WriteTempFile(t, "t\n"), address: address,
			want: "[Bearer t] Target-Sr-Cluster:[c]",
		},
		{file: "ssl.ca.location=" + ca, address: address, want: "map[] true"},
		{file: brokers + "sasl.password=canary\nssl.ca.location=" + ca, address: address, want: "map[] false"},
		{file: brokers + "schema.registry.ssl.truststore.location=" + ca, address: address, want: "] true"},

		{pairs: "ssl.ca.location=", address: address, want: "is empty"},
		{pairs: "ssl.ca.location=" + ca, address: "http://r.invalid", want: "require an https://"},
		{pairs: "canary==", address: address, want: "expected KEY=VALUE"},
		{pairs: "bearer.auth.token=env:NONE", address: address, want: "NONE is empty or not set"},
		{file: "basic.auth.user.info=canary", address: address, want: "expected USER:PASSWORD"},
		{file: "bearer.auth.credentials.source=OAUTHBEARER", address: address, want: "OAUTHBEARER does not provide any credentials"},
		{file: "bearer.auth.token=canary", address: "https://u:canary@r.invalid", want: "not both"},
		{address: "https://u:1/canary@r.invalid", want: "must be a URL"},
		{address: "u:canary@r.invalid", want: "must be a URL"},
		{address: address + "/contexts/.a", want: "all contexts"},
	} {
		s, _, warnings := clitest.NewSession("", map[string]string{"LOGIN": "u:canary"})
		from, err := ExternalSchemaRegistry(s, certstest.WriteTempFile(t, tt.file), strings.Fields(tt.pairs), tt.address)
		got := fmt.Sprint(err, warnings)
		if err == nil {
			got = fmt.Sprint(from.URL, from.AuthHeader, from.TLS.RootCAs != nil, warnings)
		}
		if err == nil && from.Next != nil {
			got += fmt.Sprint(" then ", from.Next.URL, from.Next.AuthHeader)
		}
		if !strings.Contains(got, tt.want) || strings.Contains(got, "canary") {
			t.Errorf("%+v: %s", tt, got)
		}
	}
}
