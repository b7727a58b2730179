package groupcmd

import (
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/internal/ops/groupops"
)

func TestInvalidGroupArgumentsAreRejected(t *testing.T) {
	clitest.CommandTree(Command).ExpectUsageErrors(t, map[string]string{
		"group reset g":                          "missing --to",
		"group reset g --to end --topic t:":      "expected TOPIC or TOPIC:P,P",
		"group reset g --to end --yes --dry-run": "--dry-run",
		"group delete-offsets g":                 "missing --topic",
		"group wait g --lag -1":                  "not be negative",
		"group watch g --every 0s":               "--every",
	})
}

func TestETAIsEstimatedFromLagAndRate(t *testing.T) {
	for _, c := range []struct {
		lag  int64
		rate float64
		want string
	}{{100, 10, "10s"}, {100, 0, "never"}, {100, -5, "never"}, {0, 10, ""}} {
		if got := eta(groupops.GroupPartition{Lag: &c.lag, Rate: &c.rate}); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
