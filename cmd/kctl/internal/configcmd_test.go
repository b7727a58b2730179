package internal_test

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/configcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

func TestInvalidSettingsAreRejected(t *testing.T) {
	clitest.CommandTree(configcmd.Command).ExpectUsageErrors(t, map[string]string{
		"config get":                         "missing resource",
		"config get tpoic t":                 "did you mean topic?",
		"config get broker one":              "not a broker id",
		"config set topic t":                 "missing KEY=VALUE",
		"config set topic t retention.ms=6M": "180d",
		"config unset topic t":               "missing KEY",
	})
}

func TestSettingsAreExplainedOffline(t *testing.T) {
	kctl := clitest.CommandTree(configcmd.Command)
	out, _, status := kctl.Run(t, nil, "config explain retention.ms")
	if status != exit.OK || !strings.Contains(out, "604800000") {
		t.Errorf("status %d: %s", status, out)
	}
	_, stderr, status := kctl.Run(t, nil, "config explain retenton.ms")
	if status != exit.NotFound || !strings.Contains(stderr, "did you mean") {
		t.Errorf("status %d: %s", status, stderr)
	}
}
