package process

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// buffer collects a process's output, and can be read while the process writes.
type buffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

// clusterScript runs scripts/cluster.sh on ports from base on. It is asked to stop when the test ends.
func clusterScript(t *testing.T, base int) (cmd *exec.Cmd, out, printedText *buffer, ended chan error) {
	t.Helper()
	dir := t.TempDir()
	cmd = exec.Command("../../../scripts/cluster.sh")
	cmd.Env = append(os.Environ(), "KCTL="+proc.Binary(t), "DIR="+filepath.Join(dir, "data"), "BASE="+strconv.Itoa(base))
	out, printedText, ended = &buffer{}, &buffer{}, make(chan error, 1)
	cmd.Stdout, cmd.Stderr = out, printedText
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		ended <- cmd.Wait()
		close(done)
	}()
	t.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM) // it may have ended
		<-done
	})
	return cmd, out, printedText, ended
}

// freeBase finds ports for three brokers, as the script spreads them.
func freeBase(t *testing.T) int {
	t.Helper()
	for base := 22000; base < 31000; base += 37 {
		if portsFree(base) {
			return base
		}
	}
	t.Fatal("no free ports")
	return 0
}

func portsFree(base int) bool {
	for n := range 3 {
		for i := range 4 {
			l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", base+100*n+i))
			if err != nil {
				return false
			}
			_ = l.Close()
		}
	}
	return true
}

// When a port is in use, the script fails and reports the broker and the port.
func TestClusterScriptReportsWhichBrokerDied(t *testing.T) {
	testkit.Slow(t)
	var base int
	var l net.Listener
	var err error
	testkit.Eventually(t, "a port that nobody else took", func() bool {
		base = freeBase(t)
		l, err = net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", base+101))
		return err == nil
	})
	defer l.Close()
	_, out, printedText, ended := clusterScript(t, base)
	select {
	case err = <-ended:
	case <-time.After(time.Minute):
		t.Fatalf("it goes on: %s%s", out, printedText)
	}
	if err == nil || !strings.Contains(printedText.String(), "broker 2 has exited") ||
		!strings.Contains(printedText.String(), strconv.Itoa(base+101)) {
		t.Errorf("ended with %v: %s%s", err, out, printedText)
	}
	if strings.Contains(out.String(), "brokers run") {
		t.Errorf("it says that all is well: %s", out)
	}
	testkit.Eventually(t, "the others have ended as well", func() bool {
		_ = l.Close()
		return portsFree(base)
	})
}

// TestClusterScriptRunsThreeBrokers also checks that the script stops the brokers when it is
// stopped.
func TestClusterScriptRunsThreeBrokers(t *testing.T) {
	testkit.Slow(t)
	base := freeBase(t)
	cmd, out, printedText, ended := clusterScript(t, base)
	testkit.Eventually(t, "three brokers run", func() bool {
		select {
		case err := <-ended:
			t.Fatalf("ended with %v: %s", err, printedText)
		default:
		}
		return strings.Contains(out.String(), "three brokers run")
	})
	text, err := exec.Command(proc.Binary(t), "cluster", "health", "--brokers", "3", "-b", fmt.Sprintf("127.0.0.1:%d", base+200)).CombinedOutput()
	if err != nil {
		t.Errorf("%v: %s", err, text)
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, "all have ended", func() bool { return portsFree(base) })
}
