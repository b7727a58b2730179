package main

import (
	"crypto/x509"
	"os"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/checkcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/security/certs/certstest"
)

func TestCommandsVerifyCertificatesAsABrokerDoes(t *testing.T) {
	expect := func(line string, want int, text string) string {
		t.Helper()
		out, errText, status := execute(t, "", strings.Fields(line)...)
		if status != want || !strings.Contains(out+errText, text) {
			t.Errorf("kctl %s: status %d, want %d and %q:\n%s", line, status, want, text, errText)
		}
		return errText
	}
	dir, year := t.TempDir(), certstest.ValidDays(-1, 365)
	const created = "creates a new certificate authority"
	expect("cluster certs k1 --dir "+dir, 0, created)
	if errText := expect("cluster certs k1 --dir "+dir, 0, ""); strings.Contains(errText, created) {
		t.Errorf("a renewal says: %s", errText)
	}
	if err := os.MkdirAll(dir+"/old/raft", 0o700); err != nil {
		t.Fatal(err)
	}
	root, store, caFile := certstest.NewCA("root", year), dir+"/k1/cluster.pem", dir+"/k1/cluster-ca.pem"
	ca := root.Issue("issuing", certstest.AsCA, year)
	ended := root.IssueForKey(ca.Key, "issuing", certstest.AsCA, certstest.ValidDays(-9, -1))
	leaf := ca.Issue("k1", year)
	certstest.ReplaceViaSymlink(t, caFile, root.CertPEM)
	serve := "serve --dry-run --bootstrap --listen 127.0.0.1:0 --config " + dir + "/k1/server.properties --data " + dir
	for cause, content := range map[string]string{
		"an intermediate": leaf.KeyStore(),
		"expired":         leaf.KeyStore(ended),
		"does not match":  ca.KeyPEM + leaf.CertPEM,
		"clientAuth":      ca.Issue("k1", year, certstest.WithOnlyKeyUsage(x509.ExtKeyUsageServerAuth)).KeyStore(ca),
	} {
		certstest.ReplaceViaSymlink(t, store, content)
		expect("check cert "+store, checkcmd.ExitCritical, cause)
		expect("check cert --for cluster --ca "+caFile+" "+certstest.WriteTempFile(t, content), checkcmd.ExitCritical, cause)
		expect("cluster rotate ca check -b 127.0.0.1:0 --dir "+dir, exit.PreconditionFailed, cause)
		expect(serve+"/new", exit.Usage, cause)
		expect(serve+"/old", 0, cause)
	}
	certstest.ReplaceViaSymlink(t, store, leaf.KeyStore(ended, ca))
	expect("check cert "+store+" "+certstest.WriteTempFile(t, leaf.CertPEM+ended.CertPEM+ca.CertPEM), 0, "days_left=365")
	expect("check cert --for listener "+store+" --ca "+dir+"/ca.pem", checkcmd.ExitWarning, "unknown")
	expect("check cert "+certstest.WriteTempFile(t, ca.Issue("k1", certstest.ValidDays(-75, 15)).KeyStore(ca)), 0, "days_left=15")
	expect("check cert "+certstest.WriteTempFile(t, ca.Issue("k1", certstest.ValidDays(-77, 13)).KeyStore(ca)), checkcmd.ExitWarning, "")
	expect("check cert --for nothing "+store, checkcmd.ExitUnknown, "expected cluster")
	expect(serve+"/new --set ssl.key.password=hunter2", 0, "visible to other users")
	key := certstest.WriteTempFile(t, strings.Repeat("ab", 32))
	if errText := expect(serve+"/new --set karst.store.key="+key, 0, ""); strings.Contains(errText, "visible to other users") {
		t.Errorf("a path is taken for a secret: %s", errText)
	}
}
