package units

import (
	"strings"
	"testing"
)

func TestLimitsAreReadInTheUnitOfTheirQuota(t *testing.T) {
	for in, want := range map[string]float64{
		"produce=10MiB/s": 10 << 20, "consume=1000": 1000, "produce=60KiB/m": 1024, "request=50%": 50, "mutation=30/m": 0.5,
	} {
		name, text, _ := strings.Cut(in, "=")
		if got, err := ParseQuota(quotaKeys[name], text); err != nil || got != want {
			t.Errorf("%s: %v, %v; want %v", in, got, err, want)
		}
	}
}
