package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// TestCommandsInDocsRun runs the shell blocks of documentation pages, and their setup steps,
// against a broker.
func TestCommandsInDocsRun(t *testing.T) {
	testkit.Slow(t)
	blocks := regexp.MustCompile("(?s)```sh\n(.*?)```|<!-- staging:\n(.*?)-->")
	for page, prelude := range map[string]string{
		"groups.md": "", "compatibility.md": "", "common-tasks.md": "",
		// Status 10 reports a finding, such as a topic with one replica.
		"troubleshooting.md": `kctl() { command kctl "$@" || [ $? = 10 ]; }` + "\n",
	} {
		text, err := os.ReadFile(filepath.Join("..", "..", "docs", page))
		if err != nil {
			t.Fatal(err)
		}
		commands := prelude
		for _, m := range blocks.FindAllStringSubmatch(string(text), -1) {
			commands += strings.ReplaceAll(m[1]+m[2], "localhost:9092", "$KCTL_BOOTSTRAP_SERVER")
		}
		script := filepath.Join(t.TempDir(), strings.TrimSuffix(page, ".md")+".txt")
		archive := "exec sh -e commands.sh\n-- commands.sh --\n" + commands
		if err := os.WriteFile(script, []byte(archive), 0o600); err != nil {
			t.Fatal(err)
		}
		testscript.Run(t, testscript.Params{Files: []string{script}, Setup: func(env *testscript.Env) error {
			if _, err := exec.LookPath("jq"); err != nil && strings.Contains(commands, "jq ") {
				testkit.SkipOrFail(env.T().(testing.TB), "%s needs jq", page)
			}
			options := []karsttest.Option{karsttest.Setting("group.initial.rebalance.delay.ms", "0")}
			if page == "common-tasks.md" { // it creates ACLs
				options = append(options, karsttest.Setting("authorizer.class.name", "karst"),
					karsttest.Setting("super.users", "User:ANONYMOUS"))
			}
			b := karsttest.Start(env.T().(testing.TB), options...)
			env.Setenv("KCTL_BOOTSTRAP_SERVER", b.Bootstrap()[0])
			return nil
		}})
	}
}
