package clitest

import (
	"net"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

// CommandTree builds the command of one package, as kctl's main does.
type CommandTree func(*ui.Session) *cli.Command

// Run executes a command line, without "kctl", and returns both streams and the exit status.
func (tree CommandTree) Run(t *testing.T, env map[string]string, line string) (stdout, stderr string, status int) {
	s, out, errOut := NewSession("", env)
	inv, err := cmdline.Parse([]*cli.Command{tree(s)}, strings.Fields(line))
	if err == nil {
		err = inv.Validate()
	}
	var c *cli.Context
	if err == nil {
		c, err = inv.Context(t.Context())
	}
	if err == nil {
		err = cmdline.Run(c)
	}
	status = s.ReportError(err)
	return out.String(), errOut.String(), status
}

// ExpectUsageErrors checks that each command line fails with a usage error that contains the given
// text, before kctl connects.
func (tree CommandTree) ExpectUsageErrors(t *testing.T, lines map[string]string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0") // never responds, so a command that connects times out
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }() // nothing was written
	env := map[string]string{"KCTL_BOOTSTRAP_SERVER": l.Addr().String(), "KCTL_TIMEOUT": "100ms"}
	for line, want := range lines {
		if _, stderr, status := tree.Run(t, env, line); status != exit.Usage || !strings.Contains(stderr, want) {
			t.Errorf("kctl %s: status %d, %q; want a usage error with %q", line, status, stderr, want)
		}
	}
}
