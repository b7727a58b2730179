package units

import (
	"testing"
	"time"
)

func TestSizesAndDurationsAreParsedWithUnits(t *testing.T) {
	for in, want := range map[string]int64{
		"0": 0, "100": 100, "1k": 1024, "64KiB": 65536, "1.5MiB": 3 << 19, "2 GiB": 2 << 30, "1TB": 1 << 40, "7b": 7,
	} {
		if got, err := ParseSize(in); err != nil || got != want {
			t.Errorf("parseSize(%q) = %d, %v", in, got, err)
		}
	}
	for _, in := range []string{"", "x", "1x", "-1", "1.2.3", "999999999999TiB"} {
		if got, err := ParseSize(in); err == nil {
			t.Errorf("parseSize(%q) = %d", in, got)
		}
	}
	for in, want := range map[string]time.Duration{
		"250": 250 * time.Millisecond, "7d": 168 * time.Hour, "1w2d": 216 * time.Hour, "1h30m": 90 * time.Minute,
		"1.5s": 1500 * time.Millisecond, "10us": 10 * time.Microsecond,
	} {
		if got, err := ParseDuration(in); err != nil || got != want {
			t.Errorf("parseDuration(%q) = %s, %v", in, got, err)
		}
	}
	for _, in := range []string{"", "d", "1x", "-5s", "1h30", "3 apples"} {
		if got, err := ParseDuration(in); err == nil {
			t.Errorf("parseDuration(%q) = %s", in, got)
		}
	}
}

func TestParseTimeAcceptsAbsoluteAndRelativeTimes(t *testing.T) {
	now := time.Date(2026, 11, 29, 12, 0, 0, 0, time.UTC)
	for in, want := range map[string]time.Time{
		"now": now, "-2h": now.Add(-2 * time.Hour), "-1d": now.AddDate(0, 0, -1), "2026-01-31": time.Date(2026, 1, 31, 0, 0, 0, 0, time.UTC),
		"2026-01-31T14:05Z":             time.Date(2026, 1, 31, 14, 5, 0, 0, time.UTC),
		"2026-01-31T14:05:06.007+01:00": time.Date(2026, 1, 31, 13, 5, 6, 7e6, time.UTC),
		"1700000000000":                 time.UnixMilli(1700000000000), "2026-01-31 14:05": time.Date(2026, 1, 31, 14, 5, 0, 0, time.UTC),
	} {
		if got, err := ParseTime(in, now); err != nil || !got.Equal(want) {
			t.Errorf("parseTime(%q) = %s, %v; want %s", in, got, err, want)
		}
	}
	for _, in := range []string{"", "yesterday", "2026-13-01", "-x"} {
		if got, err := ParseTime(in, now); err == nil {
			t.Errorf("parseTime(%q) = %s", in, got)
		}
	}
}

func TestFormatAgoIsRelativeToNow(t *testing.T) {
	now := time.Now()
	for d, want := range map[time.Duration]string{
		3 * time.Minute: "3m ago", 0: "now", 50 * time.Hour: "2d ago", -5 * time.Second: "in 5s", 5 * time.Hour: "5h ago",
	} {
		if got := FormatAgo(now.Add(-d), now); got != want {
			t.Errorf("formatAgo(%s) = %s", d, got)
		}
	}
}
