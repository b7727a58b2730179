package internal_test

import (
	"os"
	"regexp"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/servecmd"
)

func TestServeFlagsSetTheirSettings(t *testing.T) {
	t.Chdir(t.TempDir())
	out, stderr, status := clitest.CommandTree(servecmd.Command).Run(t, nil, "serve --dry-run --id 7 --rack north --set num.partitions=6")
	for _, want := range []string{`node\.id *= *7`, `broker\.rack *= *north`, `num\.partitions *= *6`} {
		if status != 0 || !regexp.MustCompile(want).MatchString(out) {
			t.Fatalf("status %d, no %s: %s%s", status, want, out, stderr)
		}
	}
	if files, err := os.ReadDir("."); err != nil || len(files) > 0 {
		t.Errorf("a dry run left %v, %v", files, err)
	}
}

func TestInvalidSettingsPreventStartup(t *testing.T) {
	clitest.CommandTree(servecmd.Command).ExpectUsageErrors(t, map[string]string{
		"serve --dry-run server.properties":               "too many arguments",
		"serve --dry-run --set num.partitions=many":       "num.partitions",
		"serve --dry-run --strict-config --set no.such=1": "no.such",
	})
}
