package main

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/karsttest"
)

func TestWritingCommandsNameTheirProfileAtATerminal(t *testing.T) {
	addr := karsttest.Start(t).Bootstrap()[0]
	env := map[string]string{"KCTL_CONFIG": t.TempDir() + "/profiles"}
	for _, c := range []struct {
		line            string
		terminal, named bool
	}{
		{"profile add production -b " + addr, true, false},
		{"topic create t", true, true},
		{"produce t", true, true},
		{"consume t -g g --exit", true, true},
		{"consume t --exit", true, false},
		{"topic list", true, false},
		{"produce t", false, false},
		{"produce t --profile - -b " + addr, true, false},
	} {
		s, _, stderr := clitest.NewSession("record\n", env)
		s.ErrTTY = c.terminal
		status := s.ReportError(run(t.Context(), s, strings.Fields(c.line)))
		if status != 0 || strings.Contains(stderr.String(), "using profile production") != c.named {
			t.Errorf("%+v: status %d: %s", c, status, stderr)
		}
	}
}
