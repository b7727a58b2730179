package internal_test

import (
	"os"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/storagecmd"
)

func TestDumpDistinguishesIntactAndCorruptFiles(t *testing.T) {
	for _, c := range []struct {
		name, content, want string
		status              int
	}{
		{"leader-epoch-checkpoint", "0\n1\n7 4242\n", "4242", exit.OK},
		{"00000000000000000000.log", strings.Repeat("not a batch ", 20), "", exit.Unhealthy},
	} {
		t.Chdir(t.TempDir())
		if err := os.WriteFile(c.name, []byte(c.content), 0o600); err != nil {
			t.Fatal(err)
		}
		out, stderr, status := clitest.CommandTree(storagecmd.LogCommand).Run(t, nil, "log dump "+c.name)
		if status != c.status || !strings.Contains(out, c.want) {
			t.Errorf("%s: status %d: %s%s", c.name, status, out, stderr)
		}
	}
}
