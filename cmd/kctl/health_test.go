package main

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/csv"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// stableFindings returns "id: evidence" for the warnings and critical findings in a table of
// severity, id, subject and evidence. It omits what changes from one second to the next.
func (w harness) stableFindings(table string) (out []string) {
	rows, err := csv.NewReader(strings.NewReader(table)).ReadAll()
	w.check(err)
	for _, r := range rows[1:] {
		if r[0] != "info" && r[1] != "disk-filling" {
			out = append(out, r[1]+": "+regexp.MustCompile(` for at least \w+`).ReplaceAllString(r[3], ""))
		}
	}
	return out
}

func TestDoctorHealthAndConsoleAgree(t *testing.T) {
	testkit.Slow(t)
	ca := certstest.NewCA("ca")
	ending := ca.Issue("broker", func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Now().AddDate(-1, 0, 0), time.Now().Add(time.Hour)
	})
	c := karsttest.StartCluster(t, 3, karsttest.OnDisk(t.TempDir()), karsttest.Setting("karst.http.addr", "127.0.0.1:0"),
		karsttest.Setting("karst.console", "true"),
		karsttest.Setting("karst.cluster.tls.ca", certstest.WriteTempFile(t, ca.CertPEM)),
		karsttest.Setting("karst.cluster.tls.cert", certstest.WriteTempFile(t, ending.CertPEM)),
		karsttest.Setting("karst.cluster.tls.key", certstest.WriteTempFile(t, ending.KeyPEM)),
		karsttest.Setting("karst.gossip.key.file", certstest.WriteTempFile(t, base64.StdEncoding.EncodeToString(make([]byte, 32)))))
	w := newHarness(t, c.Broker(1).Broker().Addr())
	w.expect("topic create t --assignments 0:1,3", 0)
	w.expect("cluster health --wait --brokers 3", 0)
	if out := w.expect("cluster health", 0, "certificate-expiring"); out != "HEALTHY\n" {
		t.Errorf("a certificate that ends soon changes the standard output: %q", out)
	}
	w.expect("config set broker 2 karst.disk.reserve=1000000000000000000", 0)
	c.Broker(3).Stop()
	w.waitUntil("both faults show", func() bool {
		out, _, _ := execute(t, "", w.argv("cluster health")...)
		return strings.Contains(out, "dir-full") && strings.Contains(out, "): dead") &&
			strings.Contains(out, "under-replicated")
	})

	doctor := w.stableFindings(w.expect("doctor -o csv", exit.Unhealthy))
	for _, id := range []string{"broker-down", "dir-full", "certificate-expiring", "under-replicated"} {
		if !slices.ContainsFunc(doctor, func(f string) bool { return strings.HasPrefix(f, id) }) {
			t.Errorf("doctor lacks %s: %q", id, doctor)
		}
	}
	console := func(path string) string {
		resp, err := http.Get("http://" + c.Broker(1).Broker().HTTPAddr() + path + "?format=csv&table=findings")
		w.check(err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		w.check(err)
		return string(body)
	}
	if got := w.stableFindings(console("/doctor")); !slices.Equal(got, doctor) {
		t.Errorf("the console has %q\nand doctor %q", got, doctor)
	}
	var lines []string
	for line := range strings.Lines(w.expect("cluster health", exit.Unhealthy)) {
		if !strings.Contains(line, "disk-filling") {
			lines = append(lines, regexp.MustCompile(` for at least \w+`).ReplaceAllString(line, ""))
		}
	}
	if !slices.EqualFunc(lines, doctor, func(line, f string) bool {
		id, evidence, _ := strings.Cut(f, ": ")
		return strings.Fields(line)[0] == id && strings.Contains(line, evidence)
	}) {
		t.Errorf("cluster health has %q\nand doctor %q", lines, doctor)
	}
	if t.Failed() {
		return
	}
	w.waitUntil("the overview has the same ids", func() bool {
		overview := console("/")
		return !slices.ContainsFunc(doctor, func(f string) bool { return !strings.Contains(overview, f[:strings.Index(f, ":")]) })
	})
}

// A monitoring user may neither read topics nor describe transactional ids.
func TestHangingAndLiveTransactionsAreDistinguishedUnderACLs(t *testing.T) {
	testkit.Slow(t)
	s := startSecured(t, t.TempDir(), "transaction.partition.verification.enable=false")
	s.expect("topic create t -p 2", 0)
	s.expect("user create monitor --password-file "+s.file("pw"), 0)
	s.expect("acl create --allow monitor --op describe,describe-configs --cluster --topic * --group *", 0)
	s.expect("user create reader --password-file "+s.file("pw"), 0)
	s.expect("acl create --allow reader --op read --topic t", 0)
	live := s.client(kgo.TransactionalID("secret"), kgo.TransactionTimeout(10*time.Minute))
	s.check(live.BeginTransaction())
	s.check(live.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: 1}).FirstErr())

	monitor := s.as("monitor", "pw")
	monitor.expect("doctor --only hanging-transaction", 0, "nothing to do", "!not-checked")
	monitor.expect("txn find-hanging", 0)
	s.as("reader", "pw").expect("txn find-hanging", exit.Denied, "!hanging transactions")
	s.expect("txn commit --topic t --partition 1 --start-offset 0 --yes", exit.PreconditionFailed, "is not hanging")

	startHangingTxn(t, s.addr, "t", 0)
	monitor.expect("doctor --only hanging-transaction", exit.Unhealthy, "t-0 .*producer 4711", "!t-1")
	s.expect("txn commit --topic t --partition 0 --start-offset 0 --yes", 0, "committed")
	s.expect("consume t -p 0 -s start --exit --isolation read_committed", 0, "hangs")
	monitor.expect("doctor --only hanging-transaction", 0)
}

func TestHealthDoesNotListAdviceAsFailureReason(t *testing.T) {
	w := startSingleBroker(t)
	w.expect("topic create t -c unclean.leader.election.enable=true", 0)
	w.expect("cluster health --brokers 2", exit.Unhealthy, "unclean-elections", `UNHEALTHY \(1 reason\)`)
}
