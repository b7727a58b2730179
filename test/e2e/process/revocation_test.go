package process

import (
	"context"
	"crypto/x509"
	"errors"
	"flag"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

var timeRevocation = flag.Bool("time-revocation", false, "demand that a revocation takes at most 2 s")

// securedCluster has the initial users root, ann and bob, who are configured on every broker at
// every startup.
type securedCluster struct {
	*proc.Cluster
	t *testing.T
}

func startSecuredCluster(t *testing.T) securedCluster {
	c := securedCluster{t: t, Cluster: proc.NewClusterOf(t, 3, func(int) proc.Options {
		return proc.Options{Settings: scramAndACLs, Env: []string{
			"KARST_ADMIN_USER=root", "KARST_ADMIN_PASSWORD=root-secret",
			"KARST_CLIENT_USERS=ann,bob", "KARST_CLIENT_PASSWORDS=ann-secret,bob-secret",
		}}
	})}
	c.Start()
	for _, b := range c.Brokers {
		c.awaitSession(b, "bob")
	}
	return c
}

// as runs kctl with a user's credentials, through broker 1.
func (c securedCluster) as(user string, args ...string) (out string, status int) {
	stdout, stderr, status := c.Kctl(append(args, "-b", c.Broker(1).Addr, "-X", "security.protocol=SASL_PLAINTEXT",
		"-X", "sasl.mechanism=SCRAM-SHA-512", "-X", "sasl.username="+user, "-X", "sasl.password="+user+"-secret")...)
	return stdout + strings.Join(strings.Fields(stderr), " "), status
}

// awaitOutput repeats a command as root until it prints a text and exits with a status.
func (c securedCluster) awaitOutput(text string, status int, args ...string) {
	c.t.Helper()
	var out string
	defer func() {
		if c.t.Failed() {
			c.t.Logf("kctl last said:\n%s", out)
		}
	}()
	testkit.Eventually(c.t, "kctl says "+text, func() bool {
		var got int
		out, got = c.as("root", args...)
		return got == status && strings.Contains(out, text)
	})
}

// session authenticates once. The returned function reports whether that same connection is still
// served.
func (c securedCluster) session(b *proc.Broker, user string) (served func() bool) {
	var dialed atomic.Bool
	cl := e2ekit.Client(c.t, b.Addr, e2ekit.SCRAMCredentials(user), kgo.ConnIdleTimeout(15*time.Minute), kgo.RequestTimeoutOverhead(time.Minute),
		kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			if addr != b.Addr || dialed.Swap(true) {
				return nil, errors.New("no second connection")
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}), kgo.DisableClientMetrics())
	return func() bool {
		_, err := cl.SeedBrokers()[0].Request(e2ekit.Within(c.t), &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}})
		return err == nil
	}
}

func (c securedCluster) awaitSession(b *proc.Broker, user string) (served func() bool) {
	c.t.Helper()
	testkit.Eventually(c.t, user+" logs in", func() bool { served = c.session(b, user); return served() })
	return served
}

func (c securedCluster) restart(b *proc.Broker) {
	b.Stop()
	b.Start()
}

// A revocation lists the brokers that have not confirmed it, and a deleted initial user stays
// deleted.
func TestRevocationReachesEveryBroker(t *testing.T) {
	testkit.SlowParallel(t)
	c := startSecuredCluster(t)
	var sessions []func() bool
	for _, b := range c.Brokers {
		sessions = append(sessions, c.awaitSession(b, "ann"))
	}
	other := c.awaitSession(c.Broker(3), "bob")
	began := time.Now()
	c.awaitOutput("done", 0, "user", "revoke", "ann")
	took := time.Since(began)
	t.Logf("kctl user revoke took %v", took)
	if *timeRevocation && took > 2*time.Second {
		t.Error("that is more than 2 s")
	}
	for i, served := range sessions {
		if served() {
			t.Errorf("broker %d serves ann's connection after done", i+1)
		}
	}

	// A suspended broker is listed, and closes the connection when it resumes.
	away := c.Broker(3)
	served := c.awaitSession(away, "ann")
	away.Signal(syscall.SIGSTOP)
	c.awaitOutput("broker 3 is unreachable", 6, "user", "revoke", "ann")
	away.Signal(syscall.SIGCONT)
	testkit.Eventually(t, "the returning broker ends the connection", func() bool { return !served() })
	if !other() {
		t.Error("bob's connection has ended too")
	}

	// A killed broker has no connections. It does not recreate the initial administrator.
	away.Kill()
	c.awaitOutput("broker 3 is stopped", 0, "user", "revoke", "ann")
	out, status := c.as("root", "user", "delete", "root", "--yes", "--allow-lockout")
	if status != 0 && !strings.Contains(out, "was saved") {
		t.Fatal(out)
	}
	away.Start()
	c.awaitSession(away, "bob")
	away.Await("skip the first user", func() bool { return strings.Contains(away.Log(), "an initial user was deleted") })
	if c.session(away, "root")() {
		t.Fatal("the deleted administrator is back")
	}

	// An administrator can regain access.
	password := filepath.Join(t.TempDir(), "root.pw")
	if err := os.WriteFile(password, []byte("root-secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	c.MustKctl("user", "create", "root", "--admin", "--data", away.Data, "--password-file", password)
	c.restart(away)
	c.awaitOutput("root", 0, "user", "list")
}

func TestBrokerWithARevokedCertificateIsDisconnected(t *testing.T) {
	testkit.SlowParallel(t)
	c, ca := proc.NewCluster(t, 3), certstest.NewCA("cluster")
	lists := certstest.WriteTempFile(t, ca.CRL(time.Now()))
	var last *certstest.KeyPair
	for _, b := range c.Brokers {
		host, _, _ := net.SplitHostPort(b.Cluster)
		last = ca.Issue(host, func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.ParseIP(host)} })
		b.AddSettings("karst.cluster.tls.crl="+lists, "karst.cluster.tls.ca="+certstest.WriteTempFile(t, ca.CertPEM),
			"karst.cluster.tls.cert="+certstest.WriteTempFile(t, last.CertPEM), "karst.cluster.tls.key="+certstest.WriteTempFile(t, last.KeyPEM))
	}
	c.Start()
	c.AwaitHealth()
	certstest.ReplaceViaSymlink(t, lists, ca.CRL(time.Now(), last))
	proc.AwaitKctl(t, c, "brokers 2/3 alive", "cluster", "status", "-b", c.Broker(1).Addr)
	testkit.Eventually(t, "a broker names the cause", func() bool {
		return strings.Contains(c.Broker(1).Log()+c.Broker(2).Log(), "the certificate is revoked")
	})
}
