// Package timeparse parses durations and times as people type them and as databases export them,
// for kctl, the console and settings. Input that is ambiguous or out of range is rejected.
package timeparse

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// lastMillis is the end of the year 9999. A greater number must be in microseconds or nanoseconds.
const lastMillis = 253402300799999

// Time parses a date with an optional time and zone (UTC by default), milliseconds since 1970,
// "now", or a duration before now ("-2h"). It ignores a leading @, which distinguishes a time from
// an offset where either is allowed.
func Time(s string, now time.Time) (time.Time, error) { return TimeIn(s, now, time.UTC) }

// TimeIn is like Time, but uses the zone local for a date that specifies none.
func TimeIn(s string, now time.Time, local *time.Location) (time.Time, error) {
	s = strings.TrimPrefix(s, "@")
	if s == "now" {
		return now, nil
	}
	if ago, ok := strings.CutPrefix(s, "-"); ok {
		d, err := Duration(ago)
		return now.Add(-d), err
	}
	if digits := strings.TrimPrefix(s, "+"); digits != "" && strings.Trim(digits, "0123456789") == "" {
		if err := RejectDateLikeNumber(digits); err != nil {
			return time.Time{}, err
		}
		ms, err := strconv.ParseInt(s, 10, 64)
		if err != nil || ms > lastMillis {
			return time.Time{}, fmt.Errorf("%.40s is too large for a timestamp: numbers are interpreted as "+
				"milliseconds since 1970, not microseconds or nanoseconds", s)
		}
		return time.UnixMilli(ms), nil
	}
	return dateIn(s, local)
}

// RejectDateLikeNumber returns an error for a number that could also be a date, such
// as 20240101000000. Such a number is not parsed as a date either, because scripts write it in
// their local zone, which it does not specify. The check affects no timestamp in milliseconds
// between 1977 and 2286.
func RejectDateLikeNumber(digits string) error {
	const layout = "20060102150405"
	n := len(digits)
	if n < len("20060102") || n > len(layout) || n%2 != 0 {
		return nil
	}
	t, err := time.Parse(layout[:n], digits)
	if err != nil || t.Year() < 1970 || t.Year() > 2199 {
		return nil
	}
	return fmt.Errorf("%s looks like a date, but numbers are interpreted as milliseconds since 1970; use %s "+
		"(for local time, replace the Z with a UTC offset such as +01:00)", digits, t.Format(time.RFC3339))
}

// maxAhead allows for "tomorrow" in any zone, and for a clock that is wrong.
const maxAhead = 48 * time.Hour

// PastTime is like Time, for a command that deletes or restores records up to a time. It rejects a
// time far in the future, because such a typo would select everything.
func PastTime(s string, now time.Time) (time.Time, error) {
	t, err := Time(s, now)
	if err == nil && t.After(now.Add(maxAhead)) {
		return time.Time{}, fmt.Errorf("%.60s is interpreted as %s, which is more than two days in the future",
			s, t.UTC().Format(time.RFC3339))
	}
	return t, err
}

// WrongUnitWarning is the format of the warning for a text for which MayBeSecondsOrYear is true.
const WrongUnitWarning = "%s is in 1970, because a number is interpreted as a Unix timestamp in milliseconds, " +
	"not seconds or years"

// MayBeSecondsOrYear reports whether s is a number that would be a recent time if it were Unix
// seconds or a year. Time parses it as milliseconds, which gives a time in 1970.
func MayBeSecondsOrYear(s string) bool {
	n, err := strconv.ParseInt(strings.TrimPrefix(s, "@"), 10, 64)
	return err == nil && (n >= 1e9 && n < 1e10 || n > 2000 && n < 2100)
}

var (
	dateForm = lazyregexp.New(`^(\d{4}-\d\d-\d\d)(?:[Tt ] *(\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)? *(.*))?$`)
	// A name after an offset only repeats it: Go prints "+0100 CET", Java "+01:00[Europe/Paris]".
	offsetForm = lazyregexp.New(`^(?i:(?:UTC|GMT) ?)?([+-])(\d\d?|\d{4}|\d\d?:\d\d)(?: [A-Z]{3,5}| ?\[.+\]| \(.+\))?$`)
	utcForm    = lazyregexp.New(`^(?i:Z|UTC?|GMT)(?:\[.+\])?$`)
	regionForm = lazyregexp.New(`^\[?([A-Z][A-Za-z]+(?:/[A-Z][\w+-]+)+)\]?$`)
)

// Date parses a date in the formats of ISO 8601, SQL, HTTP and email, with an optional time and
// zone.
func Date(s string) (time.Time, error) { return dateIn(s, time.UTC) }

// HasNoZone reports whether s is written as a date without a zone.
func HasNoZone(s string) bool {
	m := dateForm().FindStringSubmatch(strings.TrimPrefix(s, "@"))
	return m != nil && m[4] == ""
}

func dateIn(s string, local *time.Location) (time.Time, error) {
	for _, layout := range []string{time.RFC1123Z, "Mon, 02 Jan 2006 15:04:05 GMT"} {
		if t, err := time.Parse(layout, s); err == nil {
			return t, nil
		}
	}
	bad := fmt.Errorf("%.60q is not a time such as 2026-01-31T14:00Z, 2026-01-31, -2h or milliseconds since 1970 "+
		"(%s unless a time zone is specified)", s, local)
	m := dateForm().FindStringSubmatch(s)
	if m == nil {
		return time.Time{}, bad
	}
	clock, err := time.Parse(time.DateTime, m[1]+" "+cmp.Or(m[2], "00:00")+cmp.Or(m[3], ":00"))
	if err != nil {
		return time.Time{}, bad
	}
	t, err := inZone(clock, m[4], local)
	if err != nil {
		return time.Time{}, fmt.Errorf("%.60q is not a valid time: %w; use a UTC offset such as +01:00", s, err)
	}
	return t, nil
}

// inZone interprets the date and time of clock, which is given in UTC, as local time in zone, and
// returns that instant. An empty zone means local.
func inZone(clock time.Time, zone string, local *time.Location) (time.Time, error) {
	if zone == "" {
		return inRegion(clock, local)
	}
	if utcForm().MatchString(zone) {
		return clock, nil
	}
	if m := regionForm().FindStringSubmatch(zone); m != nil {
		region, err := time.LoadLocation(m[1])
		if err != nil {
			return time.Time{}, fmt.Errorf("the time zone %s is unknown", m[1])
		}
		return inRegion(clock, region)
	}
	if m := offsetForm().FindStringSubmatch(strings.Replace(zone, "−", "-", 1)); m != nil {
		n, _ := strconv.Atoi(strings.Replace(m[2], ":", "", 1)) // offsetForm admits only digits
		hours, minutes := n, 0
		if len(m[2]) > 2 {
			hours, minutes = n/100, n%100
		}
		offset := time.Duration(hours)*time.Hour + time.Duration(minutes)*time.Minute
		if m[1] == "-" {
			offset = -offset
		}
		if hours < 24 && minutes < 60 {
			return clock.Add(-offset), nil
		}
	}
	return time.Time{}, fmt.Errorf("the time zone %.20q is unknown or ambiguous", zone) // CST and IST each name several zones
}

// inRegion reads clock as local time in a region such as Europe/Paris. It tries the UTC offsets of
// the day before and the day after, to detect a change of daylight saving time.
func inRegion(clock time.Time, region *time.Location) (time.Time, error) {
	offsetAt := func(t time.Time) time.Duration {
		_, seconds := t.In(region).Zone()
		return time.Duration(seconds) * time.Second
	}
	before, after := offsetAt(clock.AddDate(0, 0, -1)), offsetAt(clock.AddDate(0, 0, 1))
	beforeFits, afterFits := offsetAt(clock.Add(-before)) == before, offsetAt(clock.Add(-after)) == after
	switch {
	case beforeFits && (before == after || !afterFits):
		return clock.Add(-before), nil
	case afterFits && !beforeFits:
		return clock.Add(-after), nil
	}
	return time.Time{}, fmt.Errorf("in %s, this local time is skipped or repeated by a daylight saving change", region)
}
