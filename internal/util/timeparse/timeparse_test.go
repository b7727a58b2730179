package timeparse

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func TestTimeAcceptsCommonZoneFormats(t *testing.T) {
	for _, s := range []string{
		"2024-03-05 14:07:09.123+01", "2024-03-05 14:07:09.123+0100", "2024-03-05 14:07:09.123 +01:00",
		"2024-03-05T14:07:09,123+01:00", "2024-03-05 13:07:09.123 UTC", "2024-03-05t13:07:09.123z",
		"2024-03-05 13:07:09.123Z", "2024-03-05 13:07:09.123", "2024-03-05 14:07:09.123 +0100 CET",
		"2024-03-05T14:07:09.123+01:00[Europe/Paris]", "2024-03-05 14:07:09.123 Europe/Berlin",
		"2024-03-05 14:07:09.123 GMT+1", "2024-03-05 18:37:09.123456+05:30", "2024-03-05 9:37:09.123-0330",
		"2024-03-05 08:07:09.123−05", "Tue, 05 Mar 2024 13:07:09.123 GMT", "1709644029123",
	} {
		if got, err := Time(s, time.Time{}); err != nil || got.UnixMilli() != 1709644029123 {
			t.Errorf("%s: %s, %v", s, got, err)
		}
	}
	for s, want := range map[string]string{
		"2024-03-31 01:30 Europe/Berlin": "00:30", "2024-03-31 03:30 Europe/Berlin": "01:30",
	} {
		if got, err := Date(s); err != nil || got.UTC().Format("15:04") != want {
			t.Errorf("%s: %s, %v", s, got, err)
		}
	}
}

func TestOutOfRangeAndAmbiguousTimesAreRejected(t *testing.T) {
	for s, want := range map[string]string{
		"1709647629123456": "milliseconds", "1709647629123456789": "milliseconds", "17096476291234567890123": "milliseconds",
		"2024-03-05 14:07 CST": "ambiguous", "2024-03-05 14:07+25": "unknown", "2024-03-05 14:07+130": "unknown",
		"2024-03-05 02:07 PM": "unknown", "2024-03-05 14:07 Mars/Gale": "Mars/Gale is unknown", "2024-02-30": "not a time",
		"2024-10-27 02:30 Europe/Berlin": "skipped or repeated", "2024-03-31 02:30 Europe/Berlin": "skipped or repeated",
		"-6M": "180d for months", "-1h6M": "ambiguous", "-213504d": "292 years", "-106751d106751d": "292 years",
		"-18446744073710": "292 years", "-": "not a duration", "-1h30": "not a duration",
	} {
		if got, err := Time(s, time.Now()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %s, %v", s, got, err)
		}
	}
}

func FuzzDuration(f *testing.F) {
	f.Add("106751d23h47m16.8s")
	f.Fuzz(func(t *testing.T, s string) {
		if d, err := Duration(s); err == nil && d < 0 {
			t.Fatal(d)
		}
		_, _ = Time(s, time.Time{})
	})
}

func TestNumericDateIsNotParsedAsMilliseconds(t *testing.T) {
	for s, want := range map[string]string{
		"20261001": "2026-10-01T00:00:00Z", "2026100114": "2026-10-01T14:00:00Z", "202610011405": "2026-10-01T14:05:00Z",
		"20240101000000": "2024-01-01T00:00:00Z", "+19991231235959": "1999-12-31T23:59:59Z",
		"20240101000000123": "too large",
	} {
		if got, err := Time(s, time.Time{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %s, %v", s, got, err)
		}
	}
	for _, s := range []string{"0", "2000", "10000000", "1709644029", "946684800000", "2024010100000"} {
		if _, err := Time(s, time.Time{}); err != nil {
			t.Error(err)
		}
	}
}

func TestPastTimeRejectsFarFuture(t *testing.T) {
	now := time.Date(2026, 10, 1, 23, 0, 0, 0, time.UTC)
	for s, rejected := range map[string]bool{
		"-2h": false, "now": false, "2026-10-03": false, "2026-10-04": true, "2062-10-01": true, "20241301000000": true,
	} {
		if _, err := PastTime(s, now); (err != nil) != rejected {
			t.Errorf("%s: %v", s, err)
		}
	}
}
