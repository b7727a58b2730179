package certs

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/x509"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/security/certs/certstest"
)

var (
	days    = certstest.ValidDays
	root    = certstest.NewCA("root", days(-900, 900))
	issuing = root.Issue("issuing", certstest.AsCA, days(-800, 800))
)

// watched opens a Source on new files, and returns a function that replaces them.
func watched(t *testing.T, role Role, store, trust string) (*Watcher, func(store, trust string) Status) {
	c := Config{KeyStore: certstest.WriteTempFile(t, store), Role: role}
	if trust != "" {
		c.TrustStore = certstest.WriteTempFile(t, trust)
	}
	w := NewWatcher(slog.New(slog.DiscardHandler), nil)
	certstest.Must(w.Open("port", c))
	return w, func(store, trust string) Status {
		certstest.ReplaceViaSymlink(t, c.KeyStore, store)
		if trust != "" {
			certstest.ReplaceViaSymlink(t, c.TrustStore, trust)
		}
		w.reload(time.Now())
		return w.Status()[0]
	}
}

func outcome(s Status) string {
	switch {
	case s.Rejected:
		return "rejected: " + s.Rejection
	case s.Fault != "":
		return "faulty: " + s.Fault
	case s.NewIssuer || s.Weak:
		return "warned: " + s.Doubt
	case s.Expiring:
		return "due: " + s.DueCA
	case s.Doubt != "":
		return "noted: " + s.Doubt
	}
	return "good: "
}

func requireOutcome(t *testing.T, name string, s Status, want string) {
	t.Helper()
	kind, cause, _ := strings.Cut(want, " ")
	if got := outcome(s); !strings.HasPrefix(got, kind+":") || !strings.Contains(got, cause) {
		t.Errorf("%s: %s; want %s", name, got, want)
	}
}

func TestRenewedCertificatesAreVerifiedBeforeUse(t *testing.T) {
	old, leaf := issuing.Issue("k").KeyStore(issuing), issuing.Issue("k")
	other, retired := certstest.NewCA("root"), certstest.NewCA("retired", days(-900, -1))
	ended := root.IssueForKey(issuing.Key, "issuing", certstest.AsCA, days(-900, -1))
	crossed := retired.IssueForKey(root.Key, "root", certstest.AsCA, days(-900, -1))
	next := root.Issue("next", certstest.AsCA)
	server, client := certstest.WithOnlyKeyUsage(x509.ExtKeyUsageServerAuth), certstest.WithOnlyKeyUsage(x509.ExtKeyUsageClientAuth)
	limited := root.Issue("servers", certstest.AsCA, server)
	flat := root.Issue("flat", certstest.AsCA, func(c *x509.Certificate) { c.MaxPathLenZero = true })
	below := flat.Issue("below", certstest.AsCA)
	asName := func(c *x509.Certificate) { c.DNSNames, c.IPAddresses = []string{"127.0.0.1"}, nil }
	sha1 := func(c *x509.Certificate) { c.SignatureAlgorithm = x509.ECDSAWithSHA1 }
	signsNothing := func(c *x509.Certificate) { c.KeyUsage = x509.KeyUsageCertSign }
	p224 := certstest.Must(ecdsa.GenerateKey(elliptic.P224(), nil))
	for _, c := range []struct{ name, store, trust, cluster, listener string }{
		{"renewed", leaf.KeyStore(issuing), "", "good", "good"},
		{"another intermediate", next.Issue("k").KeyStore(next), "", "good", "good"},
		{"surplus", leaf.KeyStore(ended, crossed, retired, issuing), retired.CertPEM + root.CertPEM, "good", "good"},
		{"rotation", other.Issue("k").KeyStore(), root.CertPEM + other.CertPEM, "good", "good"},
		{"no intermediate", leaf.KeyStore(), "", "rejected CN=issuing", "rejected CN=issuing"},
		{"only trusted", leaf.KeyStore(), root.CertPEM + issuing.CertPEM, "good", "warned is not sent"},
		{"wrong intermediate", next.Issue("k").KeyStore(issuing), "", "rejected CN=next", "rejected CN=next"},
		{"no new intermediate", next.Issue("k").KeyStore(), "", "rejected CN=next", "rejected CN=next"},
		{"ended intermediate", leaf.KeyStore(ended), "", `rejected issuing" expired`, `rejected issuing" expired`},
		{"for servers", issuing.Issue("k", server).KeyStore(issuing), "", "rejected clientAuth", "good"},
		{"for clients", issuing.Issue("k", client).KeyStore(issuing), "", "rejected serverAuth", "rejected serverAuth"},
		{"CA for servers", limited.Issue("k").KeyStore(limited), "", "rejected the certificate's CAs", "good"},
		{"too deep", below.Issue("k").KeyStore(below, flat), "", "rejected path length", "rejected path length"},
		{"address as a name", issuing.Issue("k", asName).KeyStore(issuing), "", "rejected 127.0.0.1", "rejected 127.0.0.1"},
		{"SHA-1", issuing.Issue("k", sha1).KeyStore(issuing), "", "rejected SHA1", "warned SHA1"},
		{"key usage", issuing.Issue("k", signsNothing).KeyStore(issuing), "", "good", "warned digitalSignature"},
		{"curve", issuing.IssueForKey(p224, "k").KeyStore(issuing), "", "rejected P-224", "rejected P-224"},
		{"foreign", other.Issue("k").KeyStore(other), "", "rejected unknown", "rejected unknown"},
		{"self-signed", certstest.NewCA("k").KeyStore(), "", "rejected unknown", "rejected unknown"},
		{"other CA file", old, other.CertPEM, "rejected unknown", "noted unknown"},
		{"half a CA file", old, root.CertPEM[:200], "rejected no END", "rejected no END"},
		{"old CA removed", leaf.KeyStore(), other.CertPEM, "rejected unknown", "warned unknown"},
		{"all new", other.Issue("k").KeyStore(), other.CertPEM, "good", "warned a different CA"},
	} {
		for role, want := range map[Role]string{RoleClusterPort: c.cluster, RoleListener: c.listener} {
			w, replace := watched(t, role, old, root.CertPEM)
			before := w.sources[0].Current()
			got := replace(c.store, cmp.Or(c.trust, root.CertPEM))
			requireOutcome(t, fmt.Sprint(c.name, ", role ", role), got, want)
			if got.Rejected != (w.sources[0].Current() == before) {
				t.Errorf("%s: rejected is %v, but other files are in use", c.name, got.Rejected)
			}
			if got.Rejected || got.NewIssuer || got.Weak {
				requireOutcome(t, c.name+", undone", replace(old, root.CertPEM), "good")
			}
		}
	}

	w, replace := watched(t, RoleListener, old, "")
	requireOutcome(t, "only the leaf", replace(leaf.KeyStore(), ""), "rejected is missing")
	requireOutcome(t, "no trust store", replace(next.Issue("k").KeyStore(next), ""), "noted CN=root")
	requireOutcome(t, "cross-signed", replace(leaf.KeyStore(issuing, crossed), ""), "noted no alternative certificate chain")
	requireOutcome(t, "with its root", replace(leaf.KeyStore(issuing, root), ""), "good")
	requireOutcome(t, "foreign", replace(other.Issue("k").KeyStore(), ""), "warned unknown")
	w.reload(time.Now().Add(2 * day))
	requireOutcome(t, "later", w.Status()[0], "noted unknown")

	w, replace = watched(t, RoleClusterPort, leaf.KeyStore(), root.CertPEM)
	requireOutcome(t, "started so", w.Status()[0], "faulty CN=issuing")
	requireOutcome(t, "mended", replace(old, ""), "good")
}

func TestOnlyTheClusterPortKeepsAnExpiredCertificate(t *testing.T) {
	valid, otherHost := days(-1, 90), func(c *x509.Certificate) { c.DNSNames, c.IPAddresses = []string{"other"}, nil }
	for name, renewed := range map[string]*certstest.KeyPair{
		"subject": root.Issue("other", valid), "host": root.Issue("k", valid, otherHost),
		"CA": certstest.NewCA("other", valid).Issue("k", valid),
	} {
		for _, role := range []Role{RoleListener, RoleClusterPort} {
			w, replace := watched(t, role, root.Issue("k", days(-9, 1)).KeyStore(), root.CertPEM)
			requireOutcome(t, "another "+name, replace(renewed.KeyStore(), ""), "rejected")
			w.reload(time.Now().Add(2 * day))
			if got := w.Status()[0]; got.Rejected != (role == RoleClusterPort) {
				t.Errorf("another %s, role %d, after the expiry: %s", name, role, outcome(got))
			}
		}
	}
}

func TestCertificateExpiresWithTheFirstCAInItsChain(t *testing.T) {
	for _, c := range []struct {
		name     string
		ca, leaf [2]int
		want     string
	}{
		{"a month ahead", [2]int{-900, 900}, [2]int{-336, 29}, "due"},
		{"before that", [2]int{-900, 900}, [2]int{-334, 31}, "good"},
		{"an old CA", [2]int{-336, 29}, [2]int{-1, 700}, "due CN=ca"},
		{"a brief CA", [2]int{0, 1}, [2]int{-1, 365}, "due CN=ca"},
		{"short-lived", [2]int{-900, 900}, [2]int{-2, 1}, "good"},
		{"short-lived and late", [2]int{-900, 900}, [2]int{-29, 1}, "due"},
		{"short-lived below an old CA", [2]int{-900, 20}, [2]int{0, 1}, "due CN=ca"},
		{"all short-lived", [2]int{-3, 4}, [2]int{0, 1}, "good"},
		{"an ended CA", [2]int{-900, -1}, [2]int{-9, 300}, `faulty ca" expired`},
	} {
		lifetime := days(c.ca[0], c.ca[1])
		top, middle := certstest.NewCA("ca", lifetime), root.Issue("ca", certstest.AsCA, lifetime)
		lifetime = days(c.leaf[0], c.leaf[1])
		for _, store := range []string{top.Issue("k", lifetime).KeyStore(), middle.Issue("k", lifetime).KeyStore(middle)} {
			for _, role := range []Role{RoleListener, RoleClusterPort} {
				w, _ := watched(t, role, store, top.CertPEM+root.CertPEM)
				requireOutcome(t, c.name, w.Status()[0], c.want)
				if left := time.Until(w.Status()[0].Expires).Round(day); int(left/day) != min(c.ca[1], c.leaf[1]) {
					t.Errorf("%s: %s are left", c.name, left)
				}
			}
		}
	}
}

func TestExpiringClientCertificatesAreTracked(t *testing.T) {
	var cs clientsAtRisk
	now := time.Now()
	chain := func(name string, from, to int) Chain { return Chain{root.Issue(name, days(from, to)).Cert, root.Cert} }
	open := func(c Chain, trusted *certstest.KeyPair) {
		cs.noteOpen([][]*x509.Certificate{c}, Chain{trusted.Cert}, now)
	}
	after := func(pause time.Duration, what string, want int) []ClientCertStatus {
		t.Helper()
		now = now.Add(pause)
		all := cs.list("SSL", now)
		if len(all) != want {
			t.Fatalf("%s: %+v", what, all)
		}
		return all
	}
	ending, renewed, brief := chain("app", -700, 20), chain("app", 0, 700), chain("brief", 0, 1)
	cs.noteUse(ending, now)
	cs.noteUse(brief, now)
	after(2*day, "a nightly job", 1)
	cs.noteUse(renewed, now)
	open(brief, root)
	after(0, "renewed", 0)
	open(ending, root)
	cs.noteUse(renewed, now)
	after(time.Second, "one instance is not renewed", 1)
	open(ending, root)
	open(renewed, root)
	after(time.Minute, "that instance has stopped after the other's handshake", 0)
	open(ending, root)
	after(8*day, "no longer used", 0)
	open(renewed, issuing)
	if !after(0, "the CA is removed", 1)[0].Untrusted {
		t.Error("it counts as trusted")
	}
	after(time.Minute, "its connection is closed", 0)
	for i := range 2 * maxClients {
		cs.noteUse(chain(fmt.Sprint("n", i), -700, 25), now)
	}
	cs.noteUse(ending, now)
	if first := after(0, "a crowd", maxClients)[0]; first.Subject != "CN=app" || len(cs.bySubject) != maxClients {
		t.Errorf("%d are kept, the first is %+v", len(cs.bySubject), first)
	}
}
