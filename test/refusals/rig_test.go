package refusals

import (
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/node"
	"github.com/karstlog/karst/node/settings"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestMain(m *testing.M) { os.Exit(proc.Main(m)) }

const victim = "victim" // a client id

type rig struct {
	t          *testing.T
	addr, http string
	login      []string // flags of kctl
	ahead      atomic.Int64
}

func start(t *testing.T, wrap func(protocol.API) protocol.API, sets ...string) *rig {
	t.Helper()
	r := &rig{t: t}
	loaded, err := settings.Load(settings.Options{
		Flags: map[string]string{"listeners": "PLAINTEXT://127.0.0.1:0", "karst.http.addr": "127.0.0.1:0"}, Embedded: true,
		Sets: append([]string{"karst.findings.interval.ms=100", "group.initial.rebalance.delay.ms=0"}, sets...),
	})
	r.must(err)
	n := node.New(node.Options{
		Config: loaded.Broker, Static: loaded.Static, Memory: true, WrapAPI: wrap,
		Wall: func() time.Time { return time.Now().Add(time.Duration(r.ahead.Load())) },
	})
	t.Cleanup(testkit.Run(t, n.Run))
	testkit.Eventually(t, "the broker is ready", func() bool {
		select {
		case <-n.Ready():
			return true
		default:
			return false
		}
	})
	r.addr, r.http = n.Addr("PLAINTEXT").String(), n.HTTPAddr().String()
	return r
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) pass(d time.Duration) { r.ahead.Add(int64(d)) }

// forAMinute repeats an attempt over a minute of the broker's clock.
func (r *rig) forAMinute(attempt func()) {
	for range 8 {
		r.pass(9 * time.Second)
		attempt()
	}
}

func (r *rig) client(opts ...kgo.Opt) *kgo.Client {
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(r.addr), kgo.ClientID(victim), kgo.MaxVersions(nil),
		kgo.DisableClientMetrics(), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
	r.must(err)
	r.t.Cleanup(cl.Close)
	return cl
}

func (r *rig) send(cl *kgo.Client, req kmsg.Request) kmsg.Response {
	r.t.Helper()
	resp, err := cl.SeedBrokers()[0].Request(r.t.Context(), req)
	r.must(err)
	return resp
}

// kctl returns all that a command has printed, with single spaces, and its status.
func (r *rig) kctl(line string) (string, int) {
	cmd := exec.Command(proc.Binary(r.t), append(strings.Fields(line+" -b "+r.addr), r.login...)...)
	out, _ := cmd.CombinedOutput() // the status tells
	return strings.Join(strings.Fields(string(out)), " "), cmd.ProcessState.ExitCode()
}

func (r *rig) mustKctl(line string) string {
	r.t.Helper()
	out, status := r.kctl(line)
	r.must(testkit.Unless(status == 0, "%s: status %d: %s", line, status, out))
	return out
}

func (r *rig) doctor() string {
	out, _ := r.kctl("doctor -o json --only requests-failing,clients-refused,connections-refused")
	return out
}

func (r *rig) call(method, path, body string) string {
	r.t.Helper()
	req, err := http.NewRequestWithContext(r.t.Context(), method, "http://"+r.http+path, strings.NewReader(body))
	r.must(err)
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	r.must(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	r.must(err)
	return string(text)
}

func (r *rig) get(path string) string { return r.call(http.MethodGet, path, "") }

// has checks that a text contains the parts, and none of those that begin with "!".
func has(text string, parts ...string) error {
	for _, part := range parts {
		if bare, absent := strings.CutPrefix(part, "!"); strings.Contains(text, bare) == absent {
			return testkit.Unless(false, "want %q in %.5000s", part, text)
		}
	}
	return nil
}
