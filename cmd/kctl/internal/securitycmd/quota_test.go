package securitycmd

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cmd/kctl/internal/testkit"
)

func TestLimitsAreReadInTheUnitOfTheirQuota(t *testing.T) {
	for in, want := range map[string]float64{
		"produce=10MiB/s": 10 << 20, "consume=1000": 1000, "produce=60KiB/m": 1024, "request=50%": 50, "mutation=30/m": 0.5,
	} {
		name, text, _ := strings.Cut(in, "=")
		if got, err := parseLimit(quotaKeys[name], text); err != nil || got != want {
			t.Errorf("%s: %v, %v; want %v", in, got, err, want)
		}
	}
}

func TestBadQuotasAreRefused(t *testing.T) {
	testkit.Tree(QuotaCommand).Refuses(t, map[string]string{
		"quota set produce=1":                         "missing --user",
		"quota set --user a --default-user produce=1": "give either one --user",
		"quota set --user a speed=1":                  "unknown quota",
		"quota set --user a produce=0":                "above 0",
		"quota set --user a mutation=5MiB/s":          "above 0",
	})
}
