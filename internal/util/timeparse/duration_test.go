package timeparse

import (
	"math"
	"strings"
	"testing"
	"time"
)

func TestDurationAndDurationInAgree(t *testing.T) {
	for text, millis := range map[string]int64{
		"1h30m": 5400_000, "90min": 5400_000, "90 MIN": 5400_000, "1H 30m": 5400_000, "1.5h": 5400_000,
		"1.1h": 3960_000, ".5s": 500, "5.s": 5000, "010s": 10_000, "1w2D": 9 * 86400_000, "5MS": 5, "0s": 0,
		"2000us": 2, "1000µs1000μs1000000ns": 3, "0.3333333333333333h": 1200_000,
	} {
		if got, err := Duration(text); err != nil || got != time.Duration(millis)*time.Millisecond {
			t.Errorf("Duration(%q) = %s, %v", text, got, err)
		}
		if got, ok := DurationIn(text, time.Millisecond); !ok || got != millis {
			t.Errorf("Count(%q) = %d, %v", text, got, ok)
		}
	}
	for _, text := range []string{
		"", " ", "s", ".s", "1.2.3s", "-1s", "1h30", "1e3s", "1 000s", "1y", "6M", "6 M", "1h6M", "6M30s",
		"6\u00a0M", "6\vM", "99999999999999999999ms", "9999999999999999d",
	} {
		if got, err := Duration(text); err == nil {
			t.Errorf("Duration(%q) = %s", text, got)
		}
		if got, ok := DurationIn(text, time.Millisecond); ok {
			t.Errorf("Count(%q) = %d", text, got)
		}
	}
}

func TestBareNumberIsParsedAsMilliseconds(t *testing.T) {
	for _, text := range []string{"1.5", " 1.5 ", "1.5ms", "1500us"} {
		if got, err := Duration(text); err != nil || got != 1500*time.Microsecond {
			t.Errorf("%q: %s, %v", text, got, err)
		}
	}
}

func TestDurationInIsExactBeyond292Years(t *testing.T) {
	const rejected = -1
	for _, c := range []struct {
		text string
		unit time.Duration
		want int64
	}{
		{"9223372036854775807ms", time.Millisecond, math.MaxInt64},
		{"9223372036854775807ms1ms", time.Millisecond, rejected},
		{"9223372036854775001ms", time.Second, rejected},
		{"365000.5d", time.Millisecond, 365000*86400_000 + 43200_000},
		{"1000.3333333333334d", time.Hour, 24008},
		{"1h30m30m", time.Hour, 2},
		{"1h30m", time.Hour, rejected},
		{"1500ms", time.Second, rejected},
		{"1.5ms", time.Millisecond, rejected},
		{"0.0000001ms", time.Millisecond, rejected},
		{"1.0000001ms", time.Millisecond, rejected},
		{"0.1s", time.Millisecond, 100},
		{"0.007s", time.Millisecond, 7},
		{"1ms1ns", time.Millisecond, rejected},
		{"1.0", time.Millisecond, rejected},
	} {
		if got, ok := DurationIn(c.text, c.unit); ok != (c.want != rejected) || ok && got != c.want {
			t.Errorf("%s in units of %s: %d, %v", c.text, c.unit, got, ok)
		}
	}
}

func TestISODurations(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"PT1H": time.Hour, "P1DT2H30M": 26*time.Hour + 30*time.Minute, "PT0.5S": 500 * time.Millisecond,
		"P2D": 48 * time.Hour, "pt1.5h": 90 * time.Minute,
	} {
		if got, err := ISODuration(text); err != nil || got != want {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "1h", "T1H", "P", "PT", "P1DT", "PT1", "P1H", "P1M", "PT1D", "PT1X"} {
		if _, err := ISODuration(text); err == nil || !strings.Contains(err.Error(), "not an ISO 8601 duration") {
			t.Errorf("%q: %v", text, err)
		}
	}
	for _, text := range []string{"P213504D", "P106751DT24H", "PT99999999999999999999S"} {
		if got, err := ISODuration(text); got != math.MaxInt64 || err == nil {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
}
