package manual

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// machines are the hosts that docs/operations.md calls k1, k2 and so on. Each has its own address,
// a data directory and one broker.
type machines struct {
	t    *testing.T
	dir  string
	net  string // 127.a.b
	env  []string
	run  map[string]*exec.Cmd
	last map[string]string // command line of serve
	all  []*exec.Cmd
}

var (
	named = regexp.MustCompile(`\bk\d\b`)

	// steps are the visible and hidden blocks, each with the line that says where it runs.
	steps = regexp.MustCompile("(?s)(?:\n(On k[^\n]*):\n)?```sh\n(.*?)```|<!-- staging([^\n]*):\n(.*?)-->")
	// promptingCommands matches the destructive commands, which must ask for confirmation.
	promptingCommands = regexp.MustCompile(`(decommission|remove) \d+( --throttle \S+)?$|recover --data \S+$|elect .*--unclean`)
)

func newMachines(t *testing.T) *machines {
	testkit.NeedsLoopbackHosts(t)
	pid := os.Getpid()
	m := &machines{
		t: t, dir: t.TempDir(), net: fmt.Sprintf("127.%d.%d", 220+pid%30, pid/30%250), run: map[string]*exec.Cmd{}, last: map[string]string{},
		env: append(os.Environ(), "PATH="+filepath.Dir(proc.Binary(t))+":"+os.Getenv("PATH")),
	}
	t.Cleanup(m.end)
	return m
}

// TestOperationsPage follows docs/operations.md.
func TestOperationsPage(t *testing.T) {
	testkit.SlowParallel(t)
	m := newMachines(t)
	m.follow(m.read("operations.md"))
}

// snapshotsSection is the part of docs/backup.md that needs several machines.
var snapshotsSection = regexp.MustCompile(`(?s)\n## Restore disk snapshots.*?\n## `)

// TestDiskSnapshotsPage restores the same copies twice, after the machines have started on them.
func TestDiskSnapshotsPage(t *testing.T) {
	testkit.SlowParallel(t)
	m := newMachines(t)
	m.net = fmt.Sprintf("127.%d.%d", 250+os.Getpid()%5, os.Getpid()/5%250) // TestOperationsPage runs beside this test
	forming, _, _ := strings.Cut(m.read("operations.md"), "\n- Open the cluster port")
	m.follow(forming)
	onEach := func(line string) {
		for _, host := range []string{"k1", "k2", "k3"} {
			m.do(host, line)
		}
	}
	onEach("systemctl kill karst")
	onEach("cp -a data copy")
	for range 2 {
		onEach("rm -r data && cp -a copy data")
		onEach("systemctl start karst")
		m.do("k1", "kctl cluster health --wait --brokers 3")
		m.follow(snapshotsSection.FindString(m.read("backup.md")))
		m.do("k1", "kctl doctor --only records-lost")
		m.do("k1", "kctl consume orders -s start --exit -o value")
		m.do("k1", "echo later | kctl produce orders")
		onEach("systemctl kill karst")
	}
}

func (m *machines) read(page string) string {
	text, err := os.ReadFile("../../../docs/" + page)
	if err != nil {
		m.t.Fatal(err)
	}
	return string(text)
}

func (m *machines) follow(text string) {
	for _, step := range steps.FindAllStringSubmatch(text, -1) {
		heading, lines := step[1]+step[3], strings.TrimSpace(step[2]+step[4])
		hosts := named.FindAllString(heading, -1)
		if hosts == nil {
			hosts = []string{"k1"}
		}
		if strings.Contains(lines, "--forget-promise") {
			m.promise(hosts[0])
		}
		for _, host := range hosts {
			for line := range strings.SplitSeq(lines, "\n") {
				m.do(host, line)
			}
		}
	}
}

func (m *machines) home(host string) string { return filepath.Join(m.dir, host) }

// translate adapts a line of the page to the test's addresses and paths.
func (m *machines) translate(host, line string) string {
	line = strings.ReplaceAll(line, "/var/lib/karst", m.home(host)+"/data")
	line = strings.ReplaceAll(line, "/var/backups", m.dir)
	return regexp.MustCompile(`\bk(\d):`).ReplaceAllString(line, m.net+".$1:")
}

func (m *machines) do(host, line string) {
	m.t.Helper()
	m.t.Logf("%s$ %s", host, line)
	if err := os.MkdirAll(m.home(host), 0o755); err != nil {
		m.t.Fatal(err)
	}
	line = m.translate(host, line)
	switch {
	case strings.HasPrefix(line, "kctl serve"):
		m.last[host] = line
		m.start(host)
	case line == "systemctl start karst":
		m.start(host)
	case line == "systemctl start --no-block karst":
		m.launch(host)
	case line == "systemctl restart karst":
		m.stop(host, syscall.SIGTERM)
		m.start(host)
	case line == "systemctl stop karst":
		m.stop(host, syscall.SIGTERM)
	case line == "systemctl kill karst":
		m.stop(host, syscall.SIGKILL)
	case strings.HasPrefix(line, "export "):
		m.env = append(m.env, strings.TrimPrefix(line, "export "))
	case promptingCommands.MatchString(line) && !strings.HasSuffix(line, " --yes"):
		if out, _ := m.shell(host, line).CombinedOutput(); !strings.Contains(string(out), "needs a confirmation") {
			m.t.Fatalf("%s does not ask:\n%s", line, out)
		}
		m.do(host, line+" --yes")
	default:
		out, err := m.shell(host, line).CombinedOutput()
		if err != nil {
			m.t.Fatalf("%s: %v\n%s", line, err, out)
		}
		m.check(line, string(out))
	}
}

// check verifies the output of a command that has succeeded.
func (m *machines) check(line, out string) {
	m.t.Helper()
	switch {
	case strings.Contains(line, "consume orders") && strings.Count(out, "\n") != 1000:
		m.t.Fatalf("records are lost, or there twice:\n%.500s", out)
	case strings.HasPrefix(line, "! ") && !strings.Contains(out, "is alive"):
		m.t.Fatalf("%s: failed for another reason:\n%s", line, out)
	}
}

// shell returns a command that is killed, together with its children, when the test ends.
func (m *machines) shell(host, line string) *exec.Cmd {
	cmd := exec.CommandContext(m.t.Context(), "bash", "-c", "set -e -o pipefail; "+line)
	cmd.Dir, cmd.Env = m.home(host), m.env
	return cmd
}

// promise leaves a broker with a bootstrap promise to another broker, whose data is lost before it
// could form the cluster because the third one was unreachable.
func (m *machines) promise(host string) {
	m.t.Helper()
	others := map[string]string{"k8": "--id 2 --cluster-advertise k8:1", "k9": "--id 1", host: "--id 3"}
	for h, flags := range others {
		m.last[h] = m.translate(h, fmt.Sprintf("kctl serve --data /var/lib/karst --listen %s:9092 --http-addr %[1]s:9644 "+
			"--bootstrap-expect 3 --join %s:7946,k8:7946,k9:7946 %s", h, host, flags))
		m.launch(h)
	}
	testkit.Eventually(m.t, host+" has promised", func() bool {
		text, _ := os.ReadFile(filepath.Join(m.home(host), "data", "cluster.json"))
		return strings.Contains(string(text), "promise")
	})
	m.stop(host, syscall.SIGTERM)
	for _, h := range []string{"k8", "k9"} {
		m.stop(h, syscall.SIGKILL)
		if err := os.RemoveAll(m.home(h)); err != nil {
			m.t.Fatal(err)
		}
	}
}

// start runs a broker, and waits until it is ready. It does not wait for a broker that bootstraps a
// cluster with others, which becomes ready only when they run.
func (m *machines) start(host string) {
	m.t.Helper()
	before := len(m.logOf(host))
	m.launch(host)
	if strings.Contains(m.last[host], "--bootstrap-expect") && len(m.run) < 3 {
		return
	}
	for h := range m.run {
		from := 0
		if h == host {
			from = before
		}
		testkit.Eventually(m.t, "the broker on "+h+" is ready", func() bool { return strings.Contains(m.logOf(h)[from:], "ready in") })
	}
}

// launch runs the broker of a host.
func (m *machines) launch(host string) {
	m.t.Helper()
	if err := os.MkdirAll(m.home(host), 0o755); err != nil {
		m.t.Fatal(err)
	}
	log, err := os.OpenFile(filepath.Join(m.home(host), "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		m.t.Fatal(err)
	}
	defer func() { _ = log.Close() }()
	cmd := m.shell(host, "exec "+m.last[host])
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.run[host] = cmd
	m.all = append(m.all, cmd)
}

func (m *machines) logOf(host string) string {
	text, _ := os.ReadFile(filepath.Join(m.home(host), "log"))
	return string(text)
}

func (m *machines) stop(host string, sig syscall.Signal) {
	m.t.Helper()
	cmd := m.run[host]
	delete(m.run, host)
	if cmd == nil {
		return
	}
	_ = cmd.Process.Signal(sig)
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-time.After(time.Minute):
		m.t.Fatalf("the broker on %s does not end", host)
	}
}

func (m *machines) end() {
	for _, cmd := range m.all {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	}
	if m.t.Failed() {
		for i := range 9 {
			host := fmt.Sprintf("k%d", i+1)
			text := m.logOf(host)
			m.t.Logf("%s:\n%s", host, text[max(0, len(text)-3000):])
		}
	}
}
