package certs

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/util/vfs"
)

func chainOf(pairs ...*certstest.KeyPair) tls.ConnectionState {
	var chain []*x509.Certificate
	for _, p := range pairs {
		chain = append(chain, p.Cert)
	}
	return tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{chain}}
}

func derOf(text string) string {
	block, _ := pem.Decode([]byte(text))
	return string(block.Bytes)
}

func TestCRLReloadNeverDropsARevocation(t *testing.T) {
	ca, other, now := certstest.NewCA("ca"), certstest.NewCA("other"), time.Now().Truncate(time.Second)
	server, ann, bob := ca.Issue("server"), ca.Issue("ann"), ca.Issue("bob")
	middle := ca.Issue("middle", func(c *x509.Certificate) { c.IsCA, c.BasicConstraintsValid = true, true })
	cy, di := middle.Issue("cy"), middle.Issue("di")
	key, file := certstest.WriteTempFile(t, server.KeyPEM+server.CertPEM), certstest.WriteTempFile(t, ca.CRL(now))
	config := Config{KeyStore: key, TrustPEM: ca.CertPEM + other.CertPEM, CRL: file}
	var w *Watcher
	var source *Source
	dir := t.TempDir()
	start := func() {
		w = NewWatcher(slog.New(slog.DiscardHandler), nil)
		w.FS, w.Dir = vfs.OS(), dir
		source = certstest.Must(w.Open("L", config))
	}
	start()
	renew := func(name, text, problem, revoked string) {
		t.Helper()
		certstest.ReplaceViaSymlink(t, file, text)
		w.reload(now)
		if got := w.Status()[0].CRLProblem; (got == "") != (problem == "") || !strings.Contains(got, problem) {
			t.Errorf("%s: the problem is %q, want %q", name, got, problem)
		}
		for user, chain := range map[string]tls.ConnectionState{
			"ann": chainOf(ann, ca), "bob": chainOf(bob, ca), "cy": chainOf(cy, middle, ca), "di": chainOf(di, middle, ca),
		} {
			if err := source.CheckRevocation(chain); errors.Is(err, ErrRevoked) != strings.Contains(revoked, user) {
				t.Errorf("%s: %s: %v", name, user, err)
			}
		}
	}
	before := source.Current()
	renew("unchanged", certstest.Must(readFile(file)), "", "")
	if source.Current() != before {
		t.Error("an unchanged file gives new material")
	}
	now = now.Add(2 * time.Millisecond)
	good := ca.CRL(now, ann) + "\ufeff" + middle.CRL(now, cy)
	renew("renewed", good, "", "ann cy")
	forger := *ca
	forger.Key = other.Key
	for name, c := range map[string][2]string{
		"empty":     {"", "not a version 2 CRL"},
		"truncated": {good[:len(good)-40], "complete PEM blocks"},
		"no list":   {ca.CertPEM, "X509 CRL"},
		"forged":    {forger.CRL(now), "not signed by"},
		"mixed":     {good + derOf(ca.CRL(now, bob)), "only complete PEM"},
		"cut DER":   {derOf(good) + derOf(good)[:40], "not a version 2 CRL"},
	} {
		renew(name, c[0], c[1], "ann cy")
	}
	for _, c := range [][3]string{
		{"older", ca.CRL(now.Add(-time.Minute)), "older than"},
		{"a lower number in the same second", ca.CRL(now.Add(-time.Millisecond)), "older than"},
		{"without the intermediate's", ca.CRL(now, ann), ""},
		{"foreign", other.CRL(now), "CN=ca is missing"},
	} {
		renew(c[0], c[1], c[2], "ann cy")
		start()
		renew(c[0]+", after a restart", c[1], c[2], "ann cy")
	}
	certstest.ReplaceViaSymlink(t, key, "a broken key does not hold the lists back")
	der := derOf(other.CRL(now)) + derOf(ca.CRL(now, bob, middle))
	renew("DER", der, "", "bob cy di")
	now = now.Add(48 * time.Hour)
	renew("outdated", der, "was due for an update", "bob cy di")

	config.KeyStore, config.CRL = certstest.WriteTempFile(t, server.KeyPEM+server.CertPEM), certstest.WriteTempFile(t, "")
	if _, err := w.Open("M", config); err == nil || !strings.Contains(err.Error(), config.CRL) {
		t.Errorf("a start with a broken list: %v", err)
	}
}
