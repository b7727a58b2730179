package certs

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestPKCS12TrustStoresTrustWhatJavaTrusts(t *testing.T) {
	for line := range strings.Lines(string(fixture("java/trusted.txt"))) {
		file, want, _ := strings.Cut(strings.TrimSpace(line), " ")
		trusted, err := ReadCertificates(fixture("java/"+file), "secret")
		var got []string
		for _, cert := range trusted {
			got = append(got, cert.Subject.String())
		}
		slices.Sort(got)
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: trusts %v, want %s (%v)", file, got, want, err)
		}
	}
}

func TestKeyStoresOpenOrReportTheCause(t *testing.T) {
	const convert = ".*keytool -importkeystore"
	for _, c := range []struct{ file, password, want string }{
		{"chain.p12", "secret", "^2 certificates"},
		{"no-mac.p12", "secret", "^2 certificates"},
		{"no-mac.p12", "wrong", "store's password"},
		{"latin1.jks", "pässwört", "^1 certificates"},
		{"latin1.jks", "pässwärt", "store's password"},
		{"cyrillic.jks", "пароль", "Latin-1" + convert},
		{"ber.p12", "secret", "BER encoding" + convert},
		{"sha384.p12", "secret", "MAC digest algorithm not supported" + convert},
		{"pbes2-3des.pem", "secret", "unsupported cipher.*openssl pkcs8 -topk8"},
	} {
		pair, err := ReadKeyPair(fixture("java/"+c.file), c.password, "")
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(len(pair.Certificate), " certificates")
		}
		if !regexp.MustCompile(c.want).MatchString(got) {
			t.Errorf("%s with %s: %s, want %s", c.file, c.password, got, c.want)
		}
	}
}
