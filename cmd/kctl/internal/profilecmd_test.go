package internal_test

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/profilecmd"
)

func TestProfilesAreAddedSwitchedAndDeleted(t *testing.T) {
	t.Chdir(t.TempDir())
	env := map[string]string{"KCTL_CONFIG": "config.yaml"}
	for _, step := range []struct {
		line, current string
		status        int
	}{
		{"add one -b a.invalid:1", "one", exit.OK},
		{"add two -b b.invalid:1 -X sasl.password=hunter2", "one", exit.OK},
		{"add three", "one", exit.Usage},
		{"use three", "one", exit.NotFound},
		{"use two", "two", exit.OK},
		{"delete two", "", exit.OK},
	} {
		out, stderr, status := clitest.CommandTree(profilecmd.Command).Run(t, env, "profile "+step.line+" -o json")
		current, _, _ := clitest.CommandTree(profilecmd.Command).Run(t, env, "profile current -o name")
		if status != step.status || strings.TrimSpace(current) != step.current || strings.Contains(out, "hunter2") {
			t.Errorf("%s: status %d, current %q: %s%s", step.line, status, current, out, stderr)
		}
	}
}
