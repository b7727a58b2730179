// Package clitest holds the fixtures that the tests of several kctl packages share: a session
// ([NewSession]) with captured output, and a [CommandTree] that runs the commands of one package.
package clitest

import (
	"bufio"
	"bytes"
	"strings"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

// NewSession returns a session for a test, with the given stdin and environment and without a
// terminal.
func NewSession(stdin string, env map[string]string) (s *ui.Session, out, errOut *bytes.Buffer) {
	out, errOut = &bytes.Buffer{}, &bytes.Buffer{}
	return &ui.Session{
		In: strings.NewReader(stdin), Out: bufio.NewWriter(out), Stderr: errOut,
		Getenv: func(k string) string { return env[k] }, Now: time.Now,
		Build: ui.BuildInfo{Version: "unknown", Commit: "unknown", Date: "unknown"},
	}, out, errOut
}
