// Package units parses the sizes, durations and times of a command line, and reports invalid ones
// as usage errors. It also has the formats that kctl needs in addition to those of package humanize.
package units

import (
	"math"
	"strings"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeparse"
)

// ParseSize reads "512MiB", "1.5k" or "100" as bytes. K is 1024, with or without the i, as in Kafka's tools.
func ParseSize(s string) (int64, error) {
	n, _, ok := humanize.ParseSize(strings.TrimSpace(s))
	if !ok || n > math.MaxInt64/2 {
		return 0, exit.Usagef("invalid size %q: expected a value such as 100, 64KiB or 1.5GiB", s)
	}
	return n, nil
}

// ParseDuration is timeparse.Duration with a usage error.
func ParseDuration(s string) (time.Duration, error) {
	d, err := timeparse.Duration(s)
	if err != nil {
		return 0, exit.Usagef("%s", err)
	}
	return d, nil
}

// ParseISODuration is timeparse.ISODuration with a usage error.
func ParseISODuration(s string) (time.Duration, error) {
	d, err := timeparse.ISODuration(s)
	if err != nil {
		return 0, exit.Usagef("%s", err)
	}
	return d, nil
}

// ParseTime is timeparse.Time with a usage error.
func ParseTime(s string, now time.Time) (time.Time, error) {
	t, err := timeparse.Time(s, now)
	if err != nil {
		return time.Time{}, exit.Usagef("%s", err)
	}
	return t, nil
}

// MillisToDuration converts the value of a Kafka option in milliseconds to a duration. It saturates
// instead of overflowing.
func MillisToDuration(n int) time.Duration {
	const most = math.MaxInt64 / int64(time.Millisecond)
	return time.Duration(max(-most, min(int64(n), most))) * time.Millisecond
}

// FormatAgo formats the time t relative to now: "3m ago".
func FormatAgo(t, now time.Time) string {
	d := now.Sub(t)
	switch {
	case d < 0:
		return "in " + humanize.Duration(-d)
	case d < time.Second:
		return "now"
	}
	return humanize.Duration(d) + " ago"
}

// FormatDurationMillis is humanize.Duration for milliseconds.
func FormatDurationMillis(ms int64) string {
	return humanize.Duration(time.Duration(ms) * time.Millisecond)
}
