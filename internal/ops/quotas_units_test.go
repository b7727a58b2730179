package ops

import (
	"strings"
	"testing"
)

func TestParseQuotaUsesTheUnitOfEachQuota(t *testing.T) {
	for in, want := range map[string]float64{
		"produce=10MiB/s": 10 << 20, "consume=1000": 1000, "produce=60KiB/m": 1024, "request=50%": 50, "mutation=30/m": 0.5,
	} {
		name, text, _ := strings.Cut(in, "=")
		if got, err := ParseQuota(quotaKeys[name], text); err != nil || got != want {
			t.Errorf("%s: %v, %v; want %v", in, got, err, want)
		}
	}
}

func TestParseRateAcceptsUnits(t *testing.T) {
	for in, want := range map[string]Rate{
		"": {}, "max": {}, "100/s": {RecordsPerSecond: 100}, "600/m": {RecordsPerSecond: 10},
		"10MiB/s": {BytesPerSecond: 10 << 20},
	} {
		if got, err := ParseRate(in); err != nil || got != want {
			t.Errorf("ParseRate(%q) = %+v, %v", in, got, err)
		}
	}
	for _, in := range []string{"100", "x/s", "0/s", "100/y"} {
		if got, err := ParseRate(in); err == nil {
			t.Errorf("ParseRate(%q) = %+v", in, got)
		}
	}
}
