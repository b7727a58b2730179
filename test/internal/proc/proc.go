// Package proc runs brokers as child processes of a test. A Broker keeps its addresses and its data
// directory across restarts, so a test can kill, stop and start it any number of times. A Cluster
// groups brokers, and runs kctl commands against them. Package testcluster runs brokers in the
// test's own process instead.
package proc

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
)

// processTimeout is how long a broker may take to start or to exit. It is generous, because the
// machine may be busy.
const processTimeout = time.Minute

// sharedBinary is the kctl that all tests of a package share. The variable KCTL can name an
// existing binary.
type sharedBinary struct {
	once sync.Once
	path string
	err  error
}

func (b *sharedBinary) build() {
	if b.path = os.Getenv("KCTL"); b.path != "" {
		return
	}
	dir, err := os.MkdirTemp("", "karst-proc")
	if err != nil {
		b.err = err
		return
	}
	b.path = filepath.Join(dir, "kctl")
	cmd := exec.Command("go", "build", "-o", b.path, "github.com/karstlog/karst/cmd/kctl")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		b.err = fmt.Errorf("build kctl: %w\n%s", err, out)
	}
}

var binary sharedBinary

// Main runs a package's tests and removes the binary that they have built.
func Main(m *testing.M) int {
	defer func() {
		if binary.path != "" && os.Getenv("KCTL") == "" {
			_ = os.RemoveAll(filepath.Dir(binary.path))
		}
	}()
	return m.Run()
}

// Binary is the path of kctl, which is built once in a test process.
func Binary(t testing.TB) string {
	t.Helper()
	binary.once.Do(binary.build)
	if binary.err != nil {
		t.Fatal(binary.err)
	}
	return binary.path
}

// BinaryWithTag builds kctl with a build tag, for a test that needs behavior which ordinary builds
// do not have. The variable KCTL_TAG, with the tag in capitals, can name an existing binary.
func BinaryWithTag(t testing.TB, tag string) string {
	t.Helper()
	if path := os.Getenv("KCTL_" + strings.ToUpper(tag)); path != "" {
		return path
	}
	path := filepath.Join(t.TempDir(), "kctl")
	cmd := exec.Command("go", "build", "-tags", tag, "-o", path, "github.com/karstlog/karst/cmd/kctl")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build kctl: %v\n%s", err, out)
	}
	return path
}

// Options change how a broker is run. The zero value is kctl serve with a data directory and addresses of its own.
type Options struct {
	Data         string   // default: a directory of the test
	Settings     []string // name=value, each given as --set
	Flags        []string // further flags of serve
	MaxOpenFiles int      // the soft and hard open-file limit; 0 inherits the test's
	Clustered    bool     // the broker also gets cluster and gossip addresses
	Binary       string   // from BinaryWithTag; default: the shared binary
	Env          []string // name=value, besides the test's own
	Quiet        bool     // a failed test does not print the end of the broker's log
	// Addr is the address for clients of a broker whose listeners come from Flags or from a
	// configuration file. Its command line then has neither --listen nor --http-addr.
	Addr string
	// Namespace is the network namespace to run in, made by the test, and Host an address in it on which all ports are free.
	Namespace, Host string
}

// Broker is a `kctl serve` process that can be started, killed and stopped repeatedly, with the
// same addresses and data.
type Broker struct {
	Data string
	Addr string // for clients
	HTTP string // for /readyz and /metrics
	// Listeners replaces Addr as the value of --listen.
	Listeners string
	// Cluster and Gossip are the addresses for other brokers. They are empty without
	// Options.Clustered.
	Cluster, Gossip string

	t        testing.TB
	o        Options
	log      *os.File
	logStart int // where the current process's output begins in log
	run      *process
}

// process is one run of a broker.
type process struct {
	cmd   *exec.Cmd
	ended chan struct{} // closed when it has been waited for
}

// hosts counts the brokers of this process, so that each gets a host of its own in 127.0.0.0/8.
var hosts atomic.Uint32

// New makes a broker; Start starts it. It is killed when the test ends.
func New(t testing.TB, o Options) *Broker {
	t.Helper()
	Binary(t)
	dir := t.TempDir()
	b := &Broker{t: t, o: o, Data: o.Data, Addr: o.Addr}
	if b.Data == "" {
		b.Data = filepath.Join(dir, "data")
	}
	if o.Addr == "" {
		b.AllocateAddrs()
	}
	var err error
	logs := "broker-" + strings.ReplaceAll(b.Addr, ":", "-") + "-*.log" // go test -artifacts keeps it
	if b.log, err = os.CreateTemp(t.ArtifactDir(), logs); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		b.Kill()
		if t.Failed() && !o.Quiet {
			text := b.Log()
			t.Logf("end of the broker's log:\n%s", text[max(0, len(text)-8000):])
		}
		_ = b.log.Close()
	})
	return b
}

// AllocateAddrs gives the broker its own host and ports. A running broker keeps its old ones until
// it restarts.
func (b *Broker) AllocateAddrs() {
	b.t.Helper()
	if h := b.o.Host; h != "" {
		b.Addr, b.HTTP, b.Cluster, b.Gossip = h+":9092", h+":9644", h+":9093", h+":7946"
		return
	}
	free := FreeAddrs(b.t)
	b.Addr, b.HTTP = free[0], free[1]
	if b.o.Clustered {
		b.Cluster, b.Gossip = free[2], free[3]
	}
}

// MoveToHost changes Options.Namespace and Options.Host, and then calls AllocateAddrs.
func (b *Broker) MoveToHost(namespace, host string) {
	b.o.Namespace, b.o.Host = namespace, host
	b.AllocateAddrs()
}

// FreeAddrs reserves addresses on a loopback host of their own until the test ends.
func FreeAddrs(t testing.TB) (addrs [4]string) {
	t.Helper()
	pid := os.Getpid()
	host := fmt.Sprintf("127.%d.%d.%d", 16+pid%200, pid/200%256, 1+hosts.Add(1)%250)
	for i := range addrs {
		addrs[i] = testkit.ReserveAddr(t, host)
	}
	return addrs
}

// Command is the command line that Start runs.
func (b *Broker) Command() *exec.Cmd {
	args := []string{"serve", "--data", b.Data}
	if b.o.Addr == "" {
		args = append(args, "--listen", cmp.Or(b.Listeners, b.Addr), "--http-addr", b.HTTP)
	}
	if b.o.Clustered {
		args = append(args, "--cluster-addr", b.Cluster, "--gossip-addr", b.Gossip)
	}
	for _, s := range b.o.Settings {
		args = append(args, "--set", s)
	}
	args = append(args, b.o.Flags...)
	cmd := b.command(args)
	if len(b.o.Env) > 0 {
		cmd.Env = append(os.Environ(), b.o.Env...)
	}
	return cmd
}

func (b *Broker) command(args []string) *exec.Cmd {
	path := b.o.Binary
	if path == "" {
		path = Binary(b.t)
	}
	if ns := b.o.Namespace; ns != "" { // ip execs kctl, so signals reach the broker
		return exec.Command("ip", append([]string{"netns", "exec", ns, path}, args...)...)
	}
	if b.o.MaxOpenFiles == 0 {
		return exec.Command(path, args...)
	}
	limited := []string{"-c", "ulimit -n " + strconv.Itoa(b.o.MaxOpenFiles) + ` && exec "$0" "$@"`, path}
	return exec.Command("/bin/sh", append(limited, args...)...)
}

// AddSettings adds name=value settings, which apply when the broker is next started. If a name is
// repeated, the last value wins.
func (b *Broker) AddSettings(settings ...string) {
	b.o.Settings = slices.Concat(b.o.Settings, settings)
}

// AddEnv adds name=value environment variables, which apply when the broker is next started.
func (b *Broker) AddEnv(variables ...string) { b.o.Env = slices.Concat(b.o.Env, variables) }

// EncryptPeers encrypts the cluster port and the gossip when the broker is next started. The file
// pem has the broker's key and certificate, and the file authority has the CA certificate.
func (b *Broker) EncryptPeers(pem, authority string) {
	b.AddSettings("karst.cluster.tls.cert="+pem, "karst.cluster.tls.key="+pem, "karst.cluster.tls.ca="+authority,
		"karst.gossip.key.file="+certstest.WriteTempFile(b.t, "MDEyMzQ1Njc4OWFiY2RlZg=="))
}

// SetFlags replaces the additional flags of `kctl serve`. They apply when the broker is next
// started.
func (b *Broker) SetFlags(flags ...string) { b.o.Flags = flags }

// Signal sends a signal: SIGSTOP, SIGCONT.
func (b *Broker) Signal(sig syscall.Signal) {
	b.t.Helper()
	if err := b.run.cmd.Process.Signal(sig); err != nil {
		b.t.Fatal(err)
	}
}

// Running reports whether the broker's process is running.
func (b *Broker) Running() bool {
	if b.run == nil {
		return false
	}
	select {
	case <-b.run.ended:
		return false
	default:
		return true
	}
}

// ReportedReady reports whether the current process has logged that it serves clients.
func (b *Broker) ReportedReady() bool { return strings.Contains(b.Log()[b.logStart:], "ready in") }

// StartWithoutWaiting starts the process and does not wait until it serves.
func (b *Broker) StartWithoutWaiting() {
	b.t.Helper()
	cmd := b.Command()
	cmd.Stdout, cmd.Stderr = b.log, b.log
	b.logStart = len(b.Log())
	if err := cmd.Start(); err != nil {
		b.t.Fatal(err)
	}
	p := &process{cmd: cmd, ended: make(chan struct{})}
	go func() {
		_ = cmd.Wait()
		close(p.ended)
	}()
	b.run = p
}

// Start starts the process and waits until clients are served. It returns how long that took.
func (b *Broker) Start() time.Duration {
	b.t.Helper()
	began := time.Now()
	b.StartWithoutWaiting()
	b.Await("serve clients", b.ReportedReady)
	return time.Since(began)
}

// Await waits until ok returns true. It fails the test if the broker exits first, or after a
// timeout.
func (b *Broker) Await(what string, ok func() bool) {
	b.t.Helper()
	testkit.Await(b.t, func() error {
		ended := !b.Running() // checked first, because a broker may meet the condition and then exit
		if ok() {
			return nil
		}
		if ended {
			b.t.Fatalf("the broker ended (%s) before it could %s", b.run.cmd.ProcessState, what)
		}
		return fmt.Errorf("the broker did not %s", what)
	})
}

// PID is the process's id.
func (b *Broker) PID() int { return b.run.cmd.Process.Pid }

// Exited is closed when the process has ended.
func (b *Broker) Exited() <-chan struct{} { return b.run.ended }

// Kill sends SIGKILL and waits for the process to exit. It does nothing if the broker is not
// running.
func (b *Broker) Kill() {
	if b.run == nil {
		return
	}
	_ = b.run.cmd.Process.Kill()
	<-b.run.ended
}

// Stop asks the process to end (SIGTERM), waits for it and returns how long it took. An exit status other than 0 fails
// the test.
func (b *Broker) Stop() time.Duration {
	b.t.Helper()
	began := time.Now()
	if err := b.run.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		b.t.Fatal(err)
	}
	select {
	case <-b.run.ended:
	case <-time.After(processTimeout):
		b.t.Fatalf("the broker did not stop within %s", processTimeout)
	}
	if s := b.run.cmd.ProcessState; !s.Success() {
		b.t.Fatalf("the broker stopped with %s", s)
	}
	return time.Since(began)
}

// ExpectStartFailure starts a process that must exit with an error, and returns its output. extra
// are additional flags.
func (b *Broker) ExpectStartFailure(extra ...string) string {
	b.t.Helper()
	cmd := b.Command()
	cmd.Args = append(cmd.Args, extra...)
	var output bytes.Buffer
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Start(); err != nil {
		b.t.Fatal(err)
	}
	late := time.AfterFunc(processTimeout, func() { _ = cmd.Process.Kill() })
	err := cmd.Wait()
	if !late.Stop() {
		b.t.Fatalf("the broker runs, although it should refuse to:\n%s", output.String())
	}
	if err == nil {
		b.t.Fatalf("the broker ended without an error:\n%s", output.String())
	}
	return output.String()
}

// Log returns everything that the broker has written to stdout and stderr, across all restarts.
func (b *Broker) Log() string {
	b.t.Helper()
	text, err := os.ReadFile(b.log.Name())
	if err != nil {
		b.t.Fatal(err)
	}
	return string(text)
}

// httpClient has a timeout, because a broker may be stuck.
var httpClient = &http.Client{Timeout: processTimeout}

// Readyz requests /readyz, and returns the status and the body. The status is 0 if there is no
// response.
func (b *Broker) Readyz() (int, string) {
	r, err := httpClient.Get("http://" + b.HTTP + "/readyz")
	if err != nil {
		return 0, err.Error()
	}
	defer r.Body.Close()
	body, _ := io.ReadAll(r.Body)
	return r.StatusCode, string(body)
}

// Metric is the sum of all series of a metric in /metrics.
func (b *Broker) Metric(name string) float64 {
	b.t.Helper()
	r, err := httpClient.Get("http://" + b.HTTP + "/metrics")
	if err != nil {
		b.t.Fatal(err)
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	sum, found := 0.0, false
	for line := range strings.Lines(string(body)) {
		rest, ok := strings.CutPrefix(line, name)
		if !ok || rest == "" || rest[0] != '{' && rest[0] != ' ' {
			continue
		}
		value, err := strconv.ParseFloat(strings.TrimSpace(rest[strings.LastIndexByte(rest, ' '):]), 64)
		if err != nil {
			b.t.Fatalf("metric %q: %v", line, err)
		}
		sum, found = sum+value, true
	}
	if !found {
		b.t.Fatalf("no metric %s", name)
	}
	return sum
}

// OpenFDs is how many files and sockets the process has open.
func (b *Broker) OpenFDs() int {
	b.t.Helper()
	testkit.NeedsLinux(b.t)
	entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", b.PID()))
	if err != nil {
		b.t.Fatal(err)
	}
	return len(entries)
}

// MemoryStat returns a field of /proc/PID/status in bytes, such as VmRSS, RssAnon or VmHWM.
func (b *Broker) MemoryStat(field string) int64 {
	b.t.Helper()
	testkit.NeedsLinux(b.t)
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", b.PID()))
	if err != nil {
		b.t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(line, field+":"); ok {
			kib, err := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
			if err != nil {
				b.t.Fatal(err)
			}
			return kib << 10
		}
	}
	b.t.Fatalf("no %s in the status of process %d", field, b.PID())
	return 0
}

// AwaitExit waits until the process exits on its own, and returns its exit status.
func (b *Broker) AwaitExit() int {
	b.t.Helper()
	select {
	case <-b.run.ended:
	case <-time.After(processTimeout):
		b.t.Fatalf("the broker did not end within %s", processTimeout)
	}
	return b.run.cmd.ProcessState.ExitCode()
}
