package certs

import (
	"bytes"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"log/slog"
	"math"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/security/certs/certstest"
)

func fixture(names string) (data []byte) {
	for name := range strings.FieldsSeq(names) {
		data = append(data, certstest.Must(os.ReadFile("testdata/"+name))...)
	}
	return data
}

func fixtureCert() *x509.Certificate {
	return certstest.Must(ReadCertificates(fixture("cert.pem"), ""))[0]
}

func TestReadsStoresFromOpenSSLAndKeytool(t *testing.T) {
	for _, c := range []struct{ files, password, keyPassword, err string }{
		{"key.pem cert.pem", "", "", ""},
		{"cert.pem key-sec1.pem", "", "unused", ""},
		{"key-aes.pem cert.pem", "", "key-secret", ""},
		{"key-3des.pem cert.pem", "key-secret", "", ""},
		{"store.p12", "secret", "", ""},
		{"legacy.p12", "secret", "", ""},
		{"empty.p12", "", "", ""},
		{"two-keys.p12", "secret", "", ""},
		{"store.jks", "secret", "key-secret", ""},
		{"store.jks", "", "key-secret", ""},
		{"key-aes.pem cert.pem", "", "", "ssl.key.password"},
		{"store.jks", "secret", "", "ssl.key.password"},
		{"store.jks", "wrong", "key-secret", "store's password"},
		{"store.p12", "wrong", "", "store's password"},
		{"trust.p12", "secret", "", "no private key"},
		{"key.pem", "", "", "no certificate"},
		{"generate.sh", "", "", "not a PEM"},
	} {
		pair, err := ReadKeyPair(fixture(c.files), c.password, c.keyPassword)
		if c.err == "" && (err != nil || !pair.Leaf.Equal(fixtureCert())) || !strings.Contains(fmt.Sprint(err), c.err) {
			t.Errorf("%+v: %v", c, err)
		}
	}
	for _, c := range [][2]string{
		{"trust.jks", "secret"},
		{"trust.jks", ""},
		{"trust.jks generate.sh", ""}, // Java ignores what follows the digest
		{"trust.p12", "secret"},
		{"trust-openssl.p12", "secret"},
		{"trust-empty.p12", ""},
		{"store.p12", "secret"},
		{"store.jks", "secret"},
		{"key-aes.pem cert.pem", ""},
	} {
		if got, err := ReadCertificates(fixture(c[0]), c[1]); err != nil || len(got) != 1 || !got[0].Equal(fixtureCert()) {
			t.Errorf("%v: %d certificates, %v", c, len(got), err)
		}
	}
}

func TestPEMParsingToleratesFormattingVariants(t *testing.T) {
	ca := certstest.NewCA("ca")
	leaf := ca.Issue("leaf")
	text := "\ufeffBag Attributes\n" + ca.CertPEM + certstest.NewCA("unrelated").CertPEM + leaf.KeyPEM + leaf.CertPEM + ca.CertPEM
	for _, lineEnd := range []string{"\n", "\r\n", " ", "", `\n`, " \\\n  "} {
		pair, err := ReadKeyPair([]byte(strings.ReplaceAll(text, "\n", lineEnd)), "", "")
		if err != nil || !bytes.Equal(bytes.Join(pair.Certificate, nil), append(leaf.Cert.Raw, ca.Cert.Raw...)) {
			t.Errorf("line end %q: %v", lineEnd, err)
		}
	}
}

func TestBadRenewalKeepsTheOldCertificate(t *testing.T) {
	var log strings.Builder
	registry, ca := prometheus.NewRegistry(), certstest.NewCA("ca")
	gauges := func() (days, failed float64) {
		families := certstest.Must(registry.Gather())
		return math.Round(families[0].Metric[0].Gauge.GetValue()), families[2].Metric[0].Gauge.GetValue()
	}
	issue := func(edit func(*x509.Certificate)) string {
		p := ca.Issue("broker", edit)
		return p.KeyPEM + p.CertPEM
	}
	first := ca.Issue("broker")
	path := certstest.WriteTempFile(t, first.KeyPEM+first.CertPEM)
	w := NewWatcher(slog.New(slog.NewTextHandler(&log, nil)), registry)
	source, now := certstest.Must(w.Open("SSL", Config{KeyStore: path})), time.Now()
	for _, c := range [][2]string{
		{"", "not a PEM"},
		{first.KeyPEM + first.CertPEM + ca.CertPEM[:100], "no END line"},
		{ca.KeyPEM + first.CertPEM, "does not match"},
		{issue(func(c *x509.Certificate) { c.Subject.CommonName = "other" }), "ssl.allow.dn.changes"},
		{issue(func(c *x509.Certificate) { c.IPAddresses = nil }), "does not cover 127.0.0.1"},
		{issue(func(c *x509.Certificate) { c.NotAfter = now.Add(-time.Minute) }), "expired"},
		{issue(func(c *x509.Certificate) { c.NotBefore, c.DNSNames = now.Add(day), []string{"more"} }), "not valid before"},
	} {
		log.Reset()
		certstest.ReplaceViaSymlink(t, path, c[0])
		w.reload(now)
		w.reload(now)
		days, failed := gauges()
		if days != 30 || failed != 1 || !source.Current().Certificate.Leaf.Equal(first.Cert) || strings.Count(log.String(), c[1]) != 1 {
			t.Errorf("%s: %v days, failed %v, log: %s", c[1], days, failed, &log)
		}
	}
	w.reload(now.Add(29 * day)) // the last one has become valid
	days, failed := gauges()
	if days != 1 || failed != 0 || source.Current().Certificate.Leaf.Equal(first.Cert) || !strings.Contains(log.String(), "expires soon") {
		t.Errorf("%v days, failed %v, log: %s", days, failed, &log)
	}
}

// The expected values are those of Java 17 and Apache Kafka 4.4.
func TestPrincipalMappingMatchesKafka(t *testing.T) {
	const want = `CN=a\=b,1.2.840.113549.1.9.1=#160b6140622e6578616d706c65,2.5.4.5=#13023432,` +
		`OU=\ x\ +UID=u7,O=Müller\, \"A\" \<\#1\>\;,C=DE,DC=shop`
	if got, err := subjectText(fixtureCert().RawSubject); got != want {
		t.Errorf("%s, %v", got, err)
	}
	subject := certstest.NewCA("ca").Issue("Ann.Lee", func(c *x509.Certificate) {
		c.Subject.OrganizationalUnit, c.Subject.Country = []string{"Dev"}, []string{"DE"}
	}).Cert.RawSubject
	for text, want := range map[string]string{
		`RULE:^CN=(.*?),OU=Dev.*$/$1/`:             "Ann.Lee",
		`RULE:^CN=(.*?),OU=Dev.*$/$1/U`:            "ANN.LEE",
		`RULE:^CN=(.*?),OU=(.*?),.*$/$2-$1-$3/`:    "Dev-Ann.Lee-$3",
		`RULE:^CN=(.*?),.*$/$12/`:                  "Ann.Lee2",
		`RULE:^CN=(.*?),\/?.*$/a\/$1x/L`:           "a/ann.leex",
		`RULE:^CN=(.*?),OU=Ops.*$/$1/ ,  DEFAULT `: "CN=Ann.Lee,OU=Dev,C=DE",
		`RULE:CN=(.*?),/$1/`:                       "",
		`RULE:.*/fixed/`:                           "fixedfixed",
		`RULE:^.*$/fixed/`:                         "fixed",
	} {
		if got, err := certstest.Must(ParsePrincipalMappingRules(text)).MapToUser(subject); got != want || (err != nil) != (want == "") {
			t.Errorf("%s: %q, %v", text, got, err)
		}
	}
	for _, text := range []string{"RULE:a/b/LU", "RULE:a/b/X", "RULE:a/b", "default", "RULE:(/b/"} {
		if _, err := ParsePrincipalMappingRules(text); err == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}

func FuzzStoresSubjectsAndRules(f *testing.F) {
	for _, names := range []string{"key.pem cert.pem", "key-aes.pem cert.pem", "store.jks", "trust-openssl.p12", "java/no-mac+other.p12"} {
		f.Add(fixture(names), "")
	}
	f.Add(fixtureCert().RawSubject, `RULE:^CN=(?<n>.*?),.*$/${n}$1/L,DEFAULT`)
	f.Add(certstest.Must(asn1.Marshal([]int{})), `RULE:.*/x/`)
	f.Fuzz(func(t *testing.T, data []byte, text string) {
		if pair, err := ReadKeyPair(data, "secret", "key-secret"); err == nil && !bytes.Equal(pair.Certificate[0], pair.Leaf.Raw) {
			t.Error("the chain does not start with the key's certificate")
		}
		_, _ = ReadCertificates(data, "secret")
		if rules, err := ParsePrincipalMappingRules(text); err == nil {
			if user, err := rules.MapToUser(data); err != nil && user != "" {
				t.Errorf("user %q with %v", user, err)
			}
		}
	})
}
