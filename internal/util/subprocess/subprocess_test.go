//go:build unix

package subprocess

import (
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

func TestMain(m *testing.M) {
	if IsSupervisor(os.Args) {
		RunSupervisor()
		return
	}
	m.Run()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// start runs a script, and waits for its first byte of output. rest returns the remaining output
// once all the script's processes have exited.
func start(t *testing.T, script string, input []byte) (p *Program, rest func() string) {
	l, err := New()
	check(t, err)
	t.Cleanup(l.Close)
	r, w, err := os.Pipe()
	check(t, err)
	cmd := exec.Command("sh", "-c", script)
	cmd.Stdout = w
	p, err = l.Start(cmd, input, time.Now().Add(time.Hour))
	check(t, err)
	check(t, w.Close())
	_, err = r.Read(make([]byte, 1))
	check(t, err)
	return p, func() string {
		out, err := io.ReadAll(r)
		check(t, err)
		return strings.TrimSpace(string(out))
	}
}

func TestProgramIsKilledWithItsChildren(t *testing.T) {
	for name, end := range map[string]func(*Program){
		"kill":     (*Program).Kill,
		"deadline": func(p *Program) { p.SetDeadline(time.Now()) },
		"owner's end after a signal to all": func(p *Program) {
			_ = p.runner.supervisor.Process.Signal(syscall.SIGTERM)
			p.runner.Close()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, rest := start(t, "trap '' TERM; (echo; sleep 20; echo survived) & wait", nil)
			end(p)
			if out := rest(); out != "" || p.Wait().Success() {
				t.Errorf("%s: %s", p.Wait(), out)
			}
		})
	}
}

func TestDetachedProcessCanReadAllInput(t *testing.T) {
	p, rest := start(t, "exec 3<&0; echo; (sleep 0.2; wc -c <&3) &", make([]byte, 588895))
	p.Detach()
	p.runner.Close()
	if out := rest(); out != "588895" {
		t.Errorf("it has read %q bytes", out)
	}
}

func TestSupervisorReportsSignals(t *testing.T) {
	l, err := New()
	check(t, err)
	defer l.Close()
	if l.SupervisorSignalled() {
		t.Error("it tells of a signal before the first")
	}
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGKILL} {
		check(t, l.supervisor.Process.Signal(signal))
		testkit.Eventually(t, "it tells of "+signal.String(), l.SupervisorSignalled)
	}
}
