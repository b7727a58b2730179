package internal_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
	"github.com/karstlog/karst/cmd/kctl/internal/metricscmd"
)

func TestDashboardHasEveryQueryFilledIn(t *testing.T) {
	out, stderr, status := clitest.CommandTree(metricscmd.Command).Run(t, nil, "metrics dashboard")
	var dashboard struct {
		Panels []struct {
			Title, Type string
			Targets     []struct {
				Expr    string
				Instant bool
			}
		}
	}
	if err := json.Unmarshal([]byte(out), &dashboard); err != nil || status != 0 || len(dashboard.Panels) == 0 {
		t.Fatalf("status %d, %v: %s", status, err, stderr)
	}
	for _, p := range dashboard.Panels {
		if len(p.Targets) != 1 || !strings.Contains(p.Targets[0].Expr, "$job") ||
			strings.Contains(p.Targets[0].Expr, "RANGE") || p.Targets[0].Instant != (p.Type == "stat") {
			t.Errorf("%s: %+v", p.Title, p.Targets)
		}
	}
}
