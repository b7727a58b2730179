package interop

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// kctl is the binary under test; see TestMain.
func kctl(t *testing.T) string { return proc.Binary(t) }

// serve starts a broker process on free addresses, with further flags, until the test ends.
func serve(t *testing.T, flags ...string) *proc.Broker {
	t.Helper()
	return serveOn(t, "", flags...)
}

// serveOn is like serve, for flags that define the listeners; addr is one of them.
func serveOn(t *testing.T, addr string, flags ...string) *proc.Broker {
	t.Helper()
	b := proc.New(t, proc.Options{Addr: addr, Settings: []string{"num.partitions=4"}, Flags: flags})
	b.Start()
	t.Cleanup(func() { stop(t, b) })
	return b
}

// stop fails the test unless the broker ends with status 0 within 30 seconds of SIGTERM, or has
// already ended with that status.
func stop(t *testing.T, b *proc.Broker) {
	t.Helper()
	if b.Running() && b.Stop() > 30*time.Second {
		t.Error("the broker took more than 30 seconds to stop")
	}
	if status := b.AwaitExit(); status != 0 {
		t.Errorf("the broker ended with status %d", status)
	}
}

// waitFor waits until a server accepts connections.
func waitFor(t *testing.T, addr string) {
	t.Helper()
	testkit.Await(t, func() error {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// run executes a program with stdin and returns what it printed; anything but success fails the test.
func run(t *testing.T, stdin io.Reader, name string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stdin = stdin
	var errOut strings.Builder
	cmd.Stderr = &errOut
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s\n%s", name, strings.Join(args, " "), err, tail(string(out)), tail(errOut.String()))
	}
	return string(out)
}

func tail(s string) string {
	if len(s) > 2000 {
		s = "..." + s[len(s)-2000:]
	}
	return s
}

// tool returns the path of a program that scripts/interop.sh installs, from the variable that the script sets.
func tool(t *testing.T, variable string) string {
	t.Helper()
	path := os.Getenv(variable)
	if path == "" {
		t.Fatalf("%s is not set: run these tests through scripts/interop.sh, which installs the clients", variable)
	}
	return path
}

func lines(s string) []string {
	var out []string
	for sc := bufio.NewScanner(strings.NewReader(s)); sc.Scan(); {
		out = append(out, sc.Text())
	}
	return out
}

func topicName(t *testing.T) string {
	return strings.Map(func(r rune) rune {
		if r == '/' || r == ' ' {
			return '-'
		}
		return r
	}, fmt.Sprintf("%s-%d", t.Name(), os.Getpid()))
}
