package clienterrors

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/testcluster"
)

func TestMain(m *testing.M) { os.Exit(proc.Main(m)) }

const victim = "victim" // a client id

type testCluster struct {
	testcluster.Cluster
	addr, http string
	authFlags  []string // flags of kctl
}

func start(t *testing.T, wrap func(protocol.API) protocol.API, sets ...string) *testCluster {
	t.Helper()
	c := testcluster.Start(t, 1, testcluster.WithLoopbackPort, testcluster.Lightweight, testcluster.WrapAPI(wrap),
		testcluster.WithSettings("karst.http.addr=127.0.0.1:0", "karst.findings.interval.ms=100"), testcluster.WithSettings(sets...))
	return &testCluster{Cluster: c, addr: c.Brokers[0].Addr, http: c.Brokers[0].Node().HTTPAddr().String()}
}

// forAMinute repeats an attempt over a minute of the broker's clock.
func (r *testCluster) forAMinute(attempt func()) {
	for range 8 {
		r.AdvanceWallClock(9 * time.Second)
		attempt()
	}
}

func (r *testCluster) client(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(r.addr), kgo.ClientID(victim), kgo.MaxVersions(nil),
		kgo.DisableClientMetrics(), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	r.Must(err)
	r.T.Cleanup(cl.Close)
	return cl
}

func (r *testCluster) send(cl *kgo.Client, req kmsg.Request) kmsg.Response {
	r.T.Helper()
	resp, err := cl.SeedBrokers()[0].Request(r.T.Context(), req)
	r.Must(err)
	return resp
}

// kctl returns all that a command has printed, with single spaces, and its status.
func (r *testCluster) kctl(line string) (string, int) {
	cmd := exec.Command(proc.Binary(r.T), append(strings.Fields(line+" -b "+r.addr), r.authFlags...)...)
	out, _ := cmd.CombinedOutput() // the exit status shows a failure
	return strings.Join(strings.Fields(string(out)), " "), cmd.ProcessState.ExitCode()
}

func (r *testCluster) mustKctl(line string) string {
	r.T.Helper()
	out, status := r.kctl(line)
	r.Must(testkit.ErrorUnless(status == 0, "%s: status %d: %s", line, status, out))
	return out
}

func (r *testCluster) doctor() string {
	out, _ := r.kctl("doctor -o json --only requests-failing,clients-refused,connections-refused")
	return out
}

func (r *testCluster) call(method, path, body string) string {
	r.T.Helper()
	return r.callWith(method, path, body, func(*http.Request) {})
}

func (r *testCluster) callWith(method, path, body string, prepare func(*http.Request)) string {
	r.T.Helper()
	req, err := http.NewRequestWithContext(r.T.Context(), method, "http://"+r.http+path, strings.NewReader(body))
	r.Must(err)
	req.Header.Set("Content-Type", "application/json")
	prepare(req)
	resp, err := http.DefaultClient.Do(req)
	r.Must(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	r.Must(err)
	return string(text)
}

func (r *testCluster) get(path string) string { return r.call(http.MethodGet, path, "") }

// has checks that a text contains the parts, and none of those that begin with "!".
func has(text string, parts ...string) error {
	for _, part := range parts {
		if bare, absent := strings.CutPrefix(part, "!"); strings.Contains(text, bare) == absent {
			return testkit.ErrorUnless(false, "want %q in %.5000s", part, text)
		}
	}
	return nil
}
