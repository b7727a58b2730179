package interop

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// When OpenSSL rejects a certificate, Go sees only a bad TLS record, and its error does not mention
// certificates.
func TestClientThatDistrustsTheBrokerGetsAdviceAboutCertificates(t *testing.T) {
	t.Parallel()
	own, addr := certstest.NewCA("ca").Issue("broker"), proc.FreeAddrs(t)[0]
	c := proc.NewCluster(t, 1, "ssl.keystore.location="+certstest.WriteTempFile(t, own.KeyStore()))
	c.Broker(1).Listeners = "PLAINTEXT://" + c.Broker(1).Addr + ",SSL://" + addr
	c.Start()
	trust := "ssl.ca.location=" + certstest.WriteTempFile(t, certstest.NewCA("another").CertPEM)
	var found []proc.Finding
	testkit.Poll(t, 3*time.Second, 3*time.Minute, func() error {
		kcat := exec.Command(tool(t, "KCAT"), "-L", "-m", "1", "-b", addr, "-X", "security.protocol=SSL", "-X", trust)
		out, err := kcat.CombinedOutput()
		found, _, _ = c.Findings("connections-refused")
		return testkit.ErrorUnless(len(found) > 0, "there is no finding; kcat ends with %v: %s", err, out)
	})
	if !strings.Contains(found[0].Fix, "both certificates") {
		t.Errorf("%+v", found[0])
	}
}
