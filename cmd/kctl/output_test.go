package main

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// Every command that accepts -o must have stable, documented snake_case keys.
func TestJSONKeysAreSnakeCase(t *testing.T) {
	for _, p := range leafPaths(testTree(), nil) {
		if cmdline.FindFlag(p.leaf.Flags, "no-headers") == nil {
			continue
		}
		stdout, stderr, status := execute(t, "", append(p.names, "-o", "schema")...)
		if status != 0 {
			t.Errorf("kctl %s -o schema: %d %s", strings.Join(p.names, " "), status, stderr)
		}
		for line := range strings.Lines(stdout) {
			key, doc, _ := strings.Cut(strings.TrimSpace(line), "  ")
			if strings.Trim(key, "abcdefghijklmnopqrstuvwxyz0123456789_") != "" || strings.TrimSpace(doc) == "" {
				t.Errorf("kctl %s: key %q means %q", strings.Join(p.names, " "), key, doc)
			}
		}
	}
}

func TestColoursFollowFlagEnvironmentAndTerminal(t *testing.T) {
	for _, tt := range []struct {
		flag, noColor string
		tty, want     bool
	}{{"", "", true, true}, {"", "1", true, false}, {"", "", false, false}, {"always", "1", false, true}, {"never", "", true, false}} {
		s, _, errOut := clitest.NewSession("", map[string]string{"NO_COLOR": tt.noColor})
		s.ErrTTY = tt.tty
		cmdline.ChooseColours(s, cmdline.Invocation{Flags: []cmdline.FlagValue{{Name: "color", Value: tt.flag}}})
		s.ReportError(exit.Usagef("x"))
		if got := strings.Contains(errOut.String(), "\x1b["); got != tt.want {
			t.Errorf("%+v: %q", tt, errOut)
		}
	}
}

func TestStatesAreColouredOnlyForATerminal(t *testing.T) {
	w := startSingleBroker(t)
	w.expect("topic create t -c unclean.leader.election.enable=true", 0)
	for _, tt := range []struct {
		flags, noColor string
		tty, want      bool
	}{
		{"", "", true, true},
		{"-o wide", "", true, true},
		{"--color always", "1", false, true},
		{"", "", false, false},
		{"", "1", true, false},
		{"--color never", "", true, false},
		{"-o csv", "", true, false},
	} {
		s, out, _ := clitest.NewSession("", map[string]string{"NO_COLOR": tt.noColor})
		s.OutTTY, s.ErrTTY = tt.tty, !tt.tty
		s.ReportError(run(t.Context(), s, w.argv("doctor --only unclean-elections "+tt.flags)))
		if got := out.String(); !strings.Contains(got, "warning") || strings.Contains(got, "\x1b[33mwarning\x1b[0m") != tt.want {
			t.Errorf("%+v: %q", tt, got)
		}
	}
}
