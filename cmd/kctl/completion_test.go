package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/helpcmd"
	"github.com/karstlog/karst/karsttest"
)

func TestCompletionOfNames(t *testing.T) {
	w := startSingleBroker(t, karsttest.Topic("orders", 1))
	w.commit("billing", "orders", 0)
	w.commit("two\nlines", "orders", 0)
	w.expect("schema register orders-value -f "+w.file(orderSchema("")), 0)
	env := map[string]string{
		"KCTL_BOOTSTRAP_SERVER": w.addr, "XDG_CACHE_HOME": t.TempDir(),
		"KCTL_CONFIG": w.file("profiles: {prod: {bootstrap: ['" + w.addr + "']}}"),
	}
	complete := func(line string) string {
		s, out, _ := clitest.NewSession("", env)
		w.check(run(t.Context(), s, strings.Split(helpcmd.CompleteCommandName+" "+line, " ")))
		var words []string
		for line := range strings.Lines(out.String()) {
			word, _, _ := strings.Cut(line, "\t")
			words = append(words, word)
		}
		return strings.Join(words, " ")
	}
	for line, want := range map[string]string{
		"group describe ": "billing", "group delete other b": "billing", "check lag ": "billing",
		"config get group ": "billing", "consume orders -g ": "billing", "consume orders --group=b": "--group=billing",
		"schema get ": "orders-value", "schema delete o": "orders-value", "schema config o": "orders-value",
		"profile use ": "prod", "profile delete p": "prod", "topic list --profile ": "prod",
		"topic describe o": "orders", "partition list o": "orders", "group reset billing --topic o": "orders",
	} {
		// A slow lookup returns no completions, so a busy machine may need several attempts.
		var got string
		w.waitUntil(line+" gives anything", func() bool {
			got = complete(line)
			return got != ""
		})
		if got != want {
			t.Errorf("%q completes to %q, want %q", line, got, want)
		}
	}
	for _, line := range []string{
		"topic create ", "profile add ", "produce orders ", "schema register orders-value ", "group reset billing ",
	} {
		if got := complete(line); got != "" {
			t.Errorf("%q completes to %q", line, got)
		}
	}
}

// Any client can choose the name of a group, so the shell must not interpret it.
func TestBashCompletionPassesNamesOnUnchanged(t *testing.T) {
	script, dir := must(t, "", "completion", "bash"), t.TempDir()
	// The last argument is the word that readline replaces. From 4.0 on, bash splits at : and =.
	for _, c := range []struct{ words, last, asked, names, want string }{
		{`group describe ''`, `''`, `group|describe||`, `'$(touch ran)' 'a b' '*'`, `\$\(touch\ ran\)|a\ b|\*|`},
		{`group describe -b h : 1 a : b`, `b`, `group|describe|-b|h:1|a:b|`, `a:bc`, `bc|`},
		{`group describe -b h:1 a:b`, `b`, `group|describe|-b|h:1|a:b|`, `a:bc`, `bc|`},
		{`group describe 'a\ b'`, `'a\ b'`, `group|describe|a b|`, `'a bc'`, `a\ bc|`},
		{`group describe '"'`, `''`, ``, `$'"\xcd\xb8$(touch ran)'`, `|`},
		{`group describe "a'"`, `''`, ``, `"a';touch ran"`, `|`},
		{`topic create t -c ret`, `ret`, `topic|create|t|-c|ret|`, `retention.ms=`, `retention.ms=|`},
	} {
		cmd := exec.Command("bash", "-c", `enable -n compopt 2>/dev/null # bash 3.2 does not have it
			kctl() { shift; printf '%s|' "$@" >asked; printf '%s\tmeaning\n' `+c.names+`; }
			: >asked
			eval "$1"
			COMP_WORDS=(kctl `+c.words+`) COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
			_kctl kctl `+c.last+`
			printf '%s|' "${COMPREPLY[@]}"`, "bash", script)
		cmd.Dir = dir
		if got, err := cmd.CombinedOutput(); err != nil || string(got) != c.want {
			t.Errorf("%s completes to %s (%v), want %s", c.words, got, err, c.want)
		}
		if asked, err := os.ReadFile(filepath.Join(dir, "asked")); err != nil || string(asked) != c.asked {
			t.Errorf("%s asks for %s (%v), want %s", c.words, asked, err, c.asked)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "ran")); err == nil {
		t.Error("bash has run a name as a command")
	}
}
