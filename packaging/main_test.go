// Package packaging tests the images, the Helm chart, the Linux packages and the README the way
// users run them. The tests need root, buildah and the programs that scripts/packaging.sh installs,
// but no image registry. Only TestDocker needs a Docker engine, which scripts/docker.sh starts.
package packaging

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// waitTimeout bounds every wait. It is far longer than needed, because the machine may be busy.
const waitTimeout = 2 * time.Minute

// scratch holds what all tests share: the image store and the build context.
var scratch string

func TestMain(m *testing.M) {
	var err error
	if scratch, err = os.MkdirTemp("", "karst-packaging"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(scratch)
	m.Run()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// try runs a command and returns its stdout. The error includes all its output.
func try(argv ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", strings.Join(argv, " "), err, out, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func run(t *testing.T, argv ...string) string {
	t.Helper()
	out, err := try(argv...)
	check(t, err)
	return out
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	check(t, err)
	return string(b)
}

func write(t *testing.T, path, text string) {
	t.Helper()
	check(t, os.MkdirAll(filepath.Dir(path), 0o755))
	check(t, os.WriteFile(path, []byte(text), 0o755))
}

func contains(t *testing.T, text string, wanted ...string) {
	t.Helper()
	for _, w := range wanted {
		if !strings.Contains(text, w) {
			t.Errorf("no %q in:\n%s", w, text)
		}
	}
}

// eventually calls f until it returns nil.
func eventually(t *testing.T, f func() error) {
	t.Helper()
	for end := time.Now().Add(waitTimeout); ; time.Sleep(200 * time.Millisecond) {
		err := f()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			t.Fatal(err)
		}
	}
}

// copyTree copies the project's files, without those that git ignores, into a new directory.
func copyTree(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	run(t, "bash", "-c", `set -o pipefail; git -C .. ls-files -zco --exclude-standard | tar -C .. -c --null -T - | tar -C "$0" -x`, dir)
	return dir
}

// process is a command in the background, in a process group of its own.
type process struct {
	t    *testing.T
	cmd  *exec.Cmd
	log  string // file with stdout and stderr
	done chan struct{}
}

func background(t *testing.T, name string, argv ...string) *process {
	t.Helper()
	log, err := os.CreateTemp(scratch, "log")
	check(t, err)
	defer log.Close()
	p := &process{t: t, cmd: exec.Command(argv[0], argv[1:]...), log: log.Name(), done: make(chan struct{})}
	p.cmd.Stdout, p.cmd.Stderr, p.cmd.SysProcAttr = log, log, &syscall.SysProcAttr{Setpgid: true}
	check(t, p.cmd.Start())
	go func() {
		_ = p.cmd.Wait() // wait returns the status
		close(p.done)
	}()
	t.Cleanup(func() {
		p.signal(syscall.SIGKILL)
		<-p.done
		if t.Failed() {
			t.Logf("output of %s:\n%s", name, p.output())
		}
	})
	return p
}

func (p *process) output() string { return read(p.t, p.log) }

func (p *process) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *process) signal(sig syscall.Signal) {
	if !p.ended() {
		_ = syscall.Kill(-p.cmd.Process.Pid, sig) // it may have just exited
	}
}

// wait returns the exit status.
func (p *process) wait() int {
	p.t.Helper()
	select {
	case <-p.done:
	case <-time.After(waitTimeout):
		p.t.Fatalf("%s does not end", p.cmd)
	}
	return p.cmd.ProcessState.ExitCode()
}

// until is like eventually, but fails immediately if the process has exited.
func (p *process) until(f func() error) {
	p.t.Helper()
	eventually(p.t, func() error {
		p.t.Helper()
		ended, err := p.ended(), f()
		if ended && err != nil {
			p.t.Fatalf("the process ended with status %d: %v", p.wait(), err)
		}
		return err
	})
}

func (p *process) waitForOutput(text string) {
	p.t.Helper()
	p.until(func() error {
		if !strings.Contains(p.output(), text) {
			return errors.New("no output with: " + text)
		}
		return nil
	})
}
