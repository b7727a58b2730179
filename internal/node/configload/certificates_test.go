package configload

import (
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/security/certs/certstest"
)

func TestKeyStoreErrorNamesItsSetting(t *testing.T) {
	pair := certstest.NewCA("ca").Issue("broker")
	good, bad := certstest.WriteTempFile(t, pair.KeyPEM+pair.CertPEM), certstest.WriteTempFile(t, "text")
	const withKey = "../../security/certs/testdata/java/chain.p12"
	for _, c := range [][3]string{ // a setting, its value, and the problem
		{"ssl.keystore.location", bad, "not a PEM"},
		{"ssl.truststore.location", bad, "not a PEM"},
		{"listener.name.ssl.ssl.truststore.location", bad, "not a PEM"},
		{"ssl.truststore.certificates", "text", "not a PEM"},
		{"karst.ssl.crl.location", bad, "revocation list"},
		{"ssl.truststore.location", withKey, "CN=ca"},
	} {
		l, err := Load(Options{host: testHost(), Sets: []string{
			"listeners=SSL://127.0.0.1:9092", "ssl.keystore.location=" + good, "ssl.truststore.password=secret",
			c[0] + "=" + c[1],
		}})
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(l.Warnings)
		}
		if _, rest, _ := strings.Cut(got, c[0]); !strings.Contains(rest, c[2]) {
			t.Errorf("%v: %s", c, got)
		}
	}
}
