package main

import (
	"strings"
	"testing"
	"unicode"

	"go.yaml.in/yaml/v4"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/karsttest"
)

func TestNamesCannotInjectRowsOrTerminalEscapes(t *testing.T) {
	const name = "g\x1b]0;x\a\nforged-row\u009b\x7f\uffff"
	w := startSingleBroker(t, karsttest.Topic("t", 1))
	w.fill("t", "x", 2)
	w.commit(name, "t", 1)
	kctl := func(terminal bool, line string, more ...string) string {
		s, stdout, stderr := clitest.NewSession("", nil)
		s.OutTTY = terminal
		s.ReportError(run(t.Context(), s, append(w.argv(line), more...)))
		return stdout.String() + stderr.String()
	}
	isUnsafe := func(r rune) bool { return unicode.IsControl(r) && r != '\n' && r != '\t' }
	for line, more := range map[string][]string{
		"group list": nil, "group list -o wide": nil, "group list -o name": nil, "group list -o csv": nil,
		"group list -o json": nil, "group list -o yaml": nil, "group list -o go={{.group}}": nil,
		"group describe": {name}, "group delete --dry-run": {name}, "check lag": {name},
		"group describe -o name": {name + "2"}, "kafka-consumer-groups --list": nil,
		"kafka-consumer-groups --describe --all-groups": nil,
	} {
		if out := kctl(true, line, more...); strings.ContainsFunc(out, isUnsafe) || !strings.Contains(out, "forged-row") {
			t.Errorf("%s: %q", line, out)
		}
	}
	for _, line := range []string{"group list", "group list -o name"} {
		if out := kctl(false, line); strings.Contains(out, "\nforged-row") {
			t.Errorf("%s: %q", line, out)
		}
	}
	var rows []struct{ Group string }
	err := yaml.Unmarshal([]byte(w.expect("group list -o yaml", 0)), &rows)
	if len(rows) != 1 || rows[0].Group != name {
		t.Errorf("%q, %v", rows, err)
	}
}
