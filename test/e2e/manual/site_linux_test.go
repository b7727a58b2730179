package manual

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

// A site is an administrator's machine and the machines k1 to k4, on which the manual's commands
// run exactly as printed. Each machine has its own namespaces: a network that reaches only the
// other machines, and an /etc whose hosts file has Debian's "127.0.1.1 NAME". The package is
// installed on k1 to k4. The scripts in testdata/site build this environment, and fake ssh, sudo
// and systemctl. All processes of a site exit with its first one.
type site struct {
	t   *testing.T
	dir string // the administrator's home; it also has each machine's /etc and log
	pid int
}

type siteOptions struct {
	ipv6    bool
	release string // kctl on k1 to k4, with this build as kctl-new; empty: this build
	// debian is the root file system of machines that boot systemd, with the real sudo and without
	// the package. The administrator's command `boot N` then replaces kN by a new machine.
	debian string
}

func newSite(t *testing.T, o siteOptions) *site {
	t.Helper()
	testkit.NeedsRoot(t) // for namespaces
	for _, program := range []string{"ip", "nsenter", "unshare", "setpriv"} {
		if _, err := exec.LookPath(program); err != nil {
			testkit.SkipOrFail(t, "%v", err)
		}
	}
	s := &site{t: t, dir: t.TempDir()}
	network := map[bool]string{false: "10.0.0.", true: "2001:db8::"}[o.ipv6]
	cmd := exec.Command("bash", "testdata/site/build", s.dir, network, proc.Binary(t), o.release, o.debian)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNET, Unshareflags: syscall.CLONE_NEWNS,
	}
	var printedText strings.Builder
	cmd.Stderr = &printedText
	alive, err := cmd.StdinPipe()
	s.check(err)
	out, err := cmd.StdoutPipe()
	s.check(err)
	if err := cmd.Start(); err != nil {
		testkit.SkipOrFail(t, "namespaces are not allowed: %v", err)
	}
	s.pid = cmd.Process.Pid
	t.Cleanup(func() {
		_ = alive.Close() // this ends it
		_ = cmd.Wait()    // its status means nothing
		if !t.Failed() {
			return
		}
		t.Log(printedText.String())
		for _, host := range []string{"k1", "k2", "k3", "k4"} {
			text := s.log(host)
			t.Logf("%s:\n%s", host, text[max(0, len(text)-4000):])
		}
	})
	if line, _ := bufio.NewReader(out).ReadString('\n'); line != "built\n" {
		t.Fatalf("the site was not built: %s", line)
	}
	return s
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) read(name string) string {
	s.t.Helper()
	text, err := os.ReadFile(filepath.Join(s.dir, name))
	s.check(err)
	return string(text)
}

func (s *site) log(host string) string {
	text, _ := os.ReadFile(filepath.Join(s.dir, host+".log")) // the file does not exist until the broker has run
	return string(text)
}

// try runs a script in the administrator's shell, which keeps its functions and exports.
func (s *site) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Minute)
	defer cancel()
	script = "cd; . ./.state; set -e -o pipefail\n" + script +
		"\nstatus=$?; { declare -f; export -p; } >~/.state; exit $status"
	cmd := exec.CommandContext(ctx, "nsenter", "-t", fmt.Sprint(s.pid), "-p", "-n", "-m", "bash", "-c", script)
	cmd.Env = []string{"HOME=" + s.dir, "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "KCTL_TIMEOUT=2m"}
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (s *site) sh(script string) string {
	s.t.Helper()
	began := time.Now()
	out, err := s.try(script)
	if err != nil {
		s.t.Fatalf("%s\n%v\n%s", script, err, out)
	}
	s.t.Logf("%.1fs %.100s", time.Since(began).Seconds(), script)
	return out
}

// on returns the script that runs another one on a machine.
func on(host, script string) string {
	return "ssh " + host + " '" + strings.ReplaceAll(script, "'", `'\''`) + "'"
}

// serve runs a broker's command in a terminal of its own.
func (s *site) serve(host, command string) {
	s.t.Helper()
	s.sh(on(host, command) + " >>" + host + ".log 2>&1 &")
}

// startService adds settings to the package's file, and starts the service without waiting.
func (s *site) startService(host string, settings ...string) {
	s.t.Helper()
	s.sh(on(host, "printf '%s\\n' '"+strings.Join(settings, "' '")+"' >>/etc/karst/server.properties; "+
		"systemctl start --no-block karst"))
}

// prepareJava lets the administrator run JVMs that start quickly and keep their files in the site.
// It uses the real path of the test's own JDK, because the site hides /usr/local/bin.
func (s *site) prepareJava() {
	s.t.Helper()
	java, err := exec.LookPath("java")
	s.check(err)
	java, err = filepath.EvalSymlinks(java)
	s.check(err)
	s.sh(`echo "127.0.1.1 $HOSTNAME" >>etc/admin/hosts
		export PATH="` + filepath.Dir(java) + `:$PATH"
		export JAVA_TOOL_OPTIONS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData"
		JAVA_TOOL_OPTIONS+=" -Duser.home=$HOME -Djava.io.tmpdir=$HOME"`)
}

// showJavaLog prints the end of NAME.log if the test fails.
func (s *site) showJavaLog(name string) {
	s.t.Cleanup(func() {
		if s.t.Failed() {
			text := regexp.MustCompile(`(?m)^\t\S+ = .*\n`).ReplaceAllString(s.log(name), "") // clients' settings
			s.t.Logf("%s:\n%s", name, text[max(0, len(text)-20000):])
		}
	})
}

var (
	shellBlock      = regexp.MustCompile("(?s)(?:On (k\\d):\n+)?```sh\n(.*?)```")
	blockWithOutput = regexp.MustCompile("(?s)```sh\n(.*?)```\n```text\n(.*?)```")
	rejectedCmd     = regexp.MustCompile(`(?m)^! (.*)$`)
)

// follow runs the shell blocks of a text. The line "On k1:" before a block names its machine. A
// line with ! must be denied. before is called with each block, and may be nil.
func (s *site) follow(text string, before func(block string)) {
	s.t.Helper()
	for _, m := range shellBlock.FindAllStringSubmatch(text, -1) {
		host, script := m[1], rejectedCmd.ReplaceAllString(m[2], "s=0; $1 || s=$$?; test $$s = 5")
		if before != nil {
			before(script)
		}
		switch {
		case strings.Contains(script, "kctl serve"):
			s.serve(host, script)
		case host != "":
			s.sh(on(host, script))
		default:
			s.sh(script)
		}
	}
}

// section returns the text below a second-level heading of a page, with its subsections.
func (s *site) section(page, heading string) string {
	s.t.Helper()
	b, err := os.ReadFile("../../../docs/" + page)
	s.check(err)
	_, text, found := strings.Cut(string(b), "\n## "+heading+"\n")
	if !found {
		s.t.Fatalf("%s has no section %q", page, heading)
	}
	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// dial connects from the administrator's machine, and resolves names as it does.
func (s *site) dial(ctx context.Context, network, addr string) (c net.Conn, err error) {
	host, port, _ := net.SplitHostPort(addr) // the dial reports a bad one
	hosts, err := os.ReadFile(filepath.Join(s.dir, "etc", "admin", "hosts"))
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(hosts)) {
		if fields := strings.Fields(line); slices.Contains(fields[1:], host) {
			host = fields[0]
		}
	}
	if net.ParseIP(host) == nil {
		return nil, fmt.Errorf("the site has no host %s", host)
	}
	err = s.inNetwork(func() (err error) {
		c, err = new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(host, port))
		return err
	})
	return c, err
}

// inNetwork runs a function that opens a socket on the administrator's machine.
func (s *site) inNetwork(open func() error) error {
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", s.pid))
	if err != nil {
		return err
	}
	defer func() { _ = ns.Close() }() // it was only read
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		if err = unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err == nil {
			err = open()
		}
	}()
	<-done
	return err
}

// dialer makes a client connect from the administrator's machine; config is nil for plain text.
func (s *site) dialer(config *tls.Config) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := s.dial(ctx, network, addr)
		if err != nil || config == nil {
			return c, err
		}
		named := config.Clone()
		named.ServerName, _, _ = net.SplitHostPort(addr)
		secure := tls.Client(c, named)
		if err := secure.HandshakeContext(ctx); err != nil {
			_ = c.Close() // the handshake has the error
			return nil, err
		}
		return secure, nil
	})
}

// load writes to a topic of three partitions on k1 to k3. finish checks that no record has failed,
// and that each can be read once.
func (s *site) load(topic, port string, opts ...kgo.Opt) (d *workload.Load, finish func()) {
	c := &proc.Cluster{}
	for _, host := range []string{"k1", "k2", "k3"} {
		c.Brokers = append(c.Brokers, &proc.Broker{Addr: host + ":" + port})
	}
	d = e2ekit.Drive(s.t, c, topic, 3, 200, opts...)
	d.AwaitAcks(20)
	return d, func() {
		s.t.Helper()
		d.AwaitAcks(20)
		d.Verify("k1:" + port)
		d.RequireNoErrors()
		s.t.Logf("longest time without an acknowledgement: %s", d.LongestStall())
	}
}
