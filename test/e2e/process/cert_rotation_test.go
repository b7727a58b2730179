package process

import (
	"crypto/tls"
	"crypto/x509"
	"flag"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"software.sslmate.com/src/go-pkcs12"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

var allMistakes = flag.Bool("all-mistakes", false, "whether TestCertificateRotationMistakes tries all mistakes, and not only the first")

// rotationCluster is a cluster with TLS on every port, and a company CA with an intermediate.
type rotationCluster struct {
	*proc.Cluster
	t             *testing.T
	root, issuing *certstest.KeyPair
	hosts         []net.IP
	seeds, urls   []string
	files         [3]map[string]string // the key stores by listener, and "ca" of the cluster port
	good          map[string]string    // their first contents
}

func (r *rotationCluster) issue(ca *certstest.KeyPair, edits ...func(*x509.Certificate)) *certstest.KeyPair {
	return ca.Issue("broker", slices.Insert(edits, 0, func(c *x509.Certificate) { c.IPAddresses = r.hosts })...)
}

func startRotationCluster(t *testing.T) *rotationCluster {
	r := &rotationCluster{t: t, root: certstest.NewCA("root")}
	r.Cluster = proc.NewCluster(t, 3, "offsets.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0")
	r.issuing = r.root.Issue("issuing", certstest.AsCA)
	for _, b := range r.Brokers {
		more := proc.FreeAddrs(t)
		for _, addr := range []string{b.Addr, more[0]} {
			host, _, _ := net.SplitHostPort(addr)
			r.hosts = append(r.hosts, net.ParseIP(host))
		}
		b.Listeners, b.HTTP = "PLAINTEXT://"+b.Addr+",SSL://"+more[0], "https://"+b.HTTP
		b.AddSettings("karst.registry.addr=https://"+more[1], "karst.rest.addr=https://"+more[2])
		r.seeds = append(r.seeds, more[0])
		r.urls = append(r.urls, b.HTTP+"/topics", b.HTTP+"/metrics", "https://"+more[1]+"/subjects",
			"https://"+more[2]+"/topics")
	}
	store := r.issue(r.issuing).KeyStore(r.issuing)
	r.good = map[string]string{"cluster": store, "SSL": store, "http": store, "ca": r.root.CertPEM}
	for i, b := range r.Brokers {
		files := map[string]string{}
		for name, content := range r.good {
			files[name] = certstest.WriteTempFile(t, content)
		}
		r.files[i] = files
		b.EncryptPeers(files["cluster"], files["ca"])
		b.AddSettings("ssl.keystore.location="+files["SSL"], "listener.name.http.ssl.keystore.location="+files["http"],
			"ssl.truststore.location="+certstest.WriteTempFile(t, r.root.CertPEM))
	}
	r.Start()
	r.AwaitHealth()
	return r
}

// put replaces some files of some brokers.
func (r *rotationCluster) put(names, content string, brokers ...int) {
	for _, id := range brokers {
		for name := range strings.FieldsSeq(names) {
			certstest.ReplaceViaSymlink(r.t, r.files[id-1][name], content)
		}
	}
}

func (r *rotationCluster) putBack(brokers ...int) {
	for name, content := range r.good {
		r.put(name, content, brokers...)
	}
}

// awaitFindingsWithCause waits for exactly n findings with an id, all of which mention the cause.
func (r *rotationCluster) awaitFindingsWithCause(id, cause string, n int) {
	r.t.Helper()
	testkit.AwaitCostly(r.t, func() error {
		found, _, _ := r.Findings(id)
		silent := slices.ContainsFunc(found, func(f proc.Finding) bool { return !strings.Contains(f.Evidence, cause) })
		return testkit.ErrorUnless(len(found) == n && !silent, "want %d times %s with %q: %+v", n, id, cause, found)
	})
}

// requireNewClientsConnect connects once to each port of each broker.
func (r *rotationCluster) requireNewClientsConnect() {
	r.t.Helper()
	trust := &tls.Config{RootCAs: r.root.Pool()}
	for _, seed := range r.seeds {
		_ = certstest.Must(tls.Dial("tcp", seed, trust)).Close()
	}
	web := http.Client{Transport: &http.Transport{TLSClientConfig: trust, DisableKeepAlives: true}}
	for _, url := range r.urls {
		resp := certstest.Must(web.Get(url))
		_ = resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			r.t.Errorf("%s: %s", url, resp.Status)
		}
	}
}

// certMistake is wrong content for some certificate files, and the cause that the doctor must
// report.
type certMistake struct{ files, content, cause string }

func (r *rotationCluster) mistakes() []certMistake {
	const all = "cluster SSL http"
	ca, other, leaf := r.issuing, certstest.NewCA("other"), r.issue(r.issuing)
	with := func(edit func(*x509.Certificate)) string { return r.issue(ca, edit).KeyStore(ca) }
	binary := string(certstest.Must(pkcs12.Modern.Encode(leaf.Key, leaf.Cert, nil, "")))
	return []certMistake{
		{all, leaf.KeyStore(), "intermediate certificate"},
		{all, with(certstest.WithOnlyKeyUsage(x509.ExtKeyUsageClientAuth)), "serverAuth"},
		{"cluster", with(certstest.WithOnlyKeyUsage(x509.ExtKeyUsageServerAuth)), "clientAuth"},
		{all, with(certstest.ValidDays(-9, -1)), `"CN=broker" expired`},
		{all, with(certstest.ValidDays(1, 9)), "not valid before"},
		{all, leaf.KeyStore(r.root.IssueForKey(ca.Key, "issuing", certstest.AsCA, certstest.ValidDays(-9, -1))), `issuing" expired`},
		{all, ca.Issue("broker").KeyStore(ca), "does not cover 127."},
		{all, other.KeyPEM + leaf.CertPEM + ca.CertPEM, "does not match"},
		{all, leaf.KeyStore() + ca.CertPEM[:200], "no END line"},
		{all, "", "not a PEM"},
		{"SSL http", binary, "intermediate certificate"},
		{"SSL http", binary[:300], "PKCS12"},
		{"SSL http", string(certstest.Must(pkcs12.Modern.Encode(leaf.Key, leaf.Cert, nil, "new"))), "password"},
		{all, r.issue(r.root.Issue("next", certstest.AsCA)).KeyStore(ca), `"CN=next" is unknown`},
		{all, r.issue(other).KeyStore(other), `"CN=other" is unknown`},
		{"ca", other.CertPEM, `"CN=root" is unknown`},
		{"ca", r.root.CertPEM[:200], "no END line"},
	}
}

func TestCertificateRotationMistakes(t *testing.T) {
	testkit.SlowParallel(t)
	r := startRotationCluster(t)
	r.MustKctl("topic", "create", "t", "-p", "3", "-r", "3")
	secure := []kgo.Opt{kgo.SeedBrokers(r.seeds...), kgo.DialTLSConfig(&tls.Config{RootCAs: r.root.Pool()})}
	d, read := e2ekit.Drive(t, r.Cluster, "t", 3, 100, secure...), e2ekit.FollowInGroup(t, "t", secure...)
	slips := r.mistakes()
	if !*allMistakes {
		slips = slips[:1]
	}
	for _, s := range slips {
		r.put(s.files, s.content, 1, 2, 3)
		r.awaitFindingsWithCause("certificate-renewal-rejected", s.cause, 3*len(strings.Fields(s.files)))
		r.requireNewClientsConnect()
		for _, id := range []int{1, 2} { // then every connection between brokers is new
			r.putBack(id)
			r.Broker(id).Stop()
			r.Broker(id).Start()
			r.AwaitHealth()
			d.AwaitAcks(20)
		}
		r.ApplyDoctorFixWith("certificate-renewal-rejected", func(proc.Finding) { r.putBack(3) })
	}
	if *allMistakes {
		r.tryWhatCannotBeRejected()
		d.AwaitAcks(20)
	}
	d.Verify(r.seeds[0])
	d.RequireNoErrors()
	read(d.AcknowledgedCount())
}

func (r *rotationCluster) tryWhatCannotBeRejected() {
	other := certstest.NewCA("other")
	r.put("cluster", r.issue(other).KeyStore(), 3)
	r.put("ca", other.CertPEM, 3)
	r.fixCertificateOutage("unknown authority")

	r.Broker(3).Stop()
	r.put("cluster", r.issue(r.root, certstest.WithOnlyKeyUsage(x509.ExtKeyUsageServerAuth)).KeyStore(), 3)
	r.Broker(3).StartWithoutWaiting()
	r.fixCertificateOutage("clientAuth")

	end := time.Now().Add(30 * time.Second)
	ending := (*certstest.KeyPair)(nil).IssueForKey(r.root.Key, "root", certstest.AsCA,
		func(c *x509.Certificate) { c.NotAfter = end })
	r.put("ca", ending.CertPEM, 1, 2, 3)
	r.awaitFindingsWithCause("certificate-expired", `its CA "CN=root"`, 3)
	r.Broker(3).Kill()
	r.Broker(3).StartWithoutWaiting()
	r.fixCertificateOutage("expired")
}

// fixCertificateOutage waits until the doctor attributes an outage to the certificates alone, and
// then ends the outage.
func (r *rotationCluster) fixCertificateOutage(cause string) {
	r.t.Helper()
	r.awaitFindingsWithCause("certificate-refused", cause, 1)
	r.ApplyDoctorFixWith("certificate-refused", func(proc.Finding) {
		var out string
		testkit.AwaitCostly(r.t, func() error {
			out, _, _ = r.Kctl("doctor", "-o", "csv")
			return testkit.ErrorUnless(strings.Contains(out, "findings about the certificates"), "no consequence in:\n%s", out)
		})
		for _, wrong := range []string{"firewall", "the network", "--unclean", "--give-up", "start the broker"} {
			if strings.Contains(out, wrong) {
				r.t.Errorf("doctor says %q", wrong)
			}
		}
		r.t.Log(out)
		r.putBack(1, 2, 3)
	})
	r.AwaitHealth()
}
