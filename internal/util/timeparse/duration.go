package timeparse

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

const day = 24 * time.Hour

var (
	units = map[string]time.Duration{
		"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond, "μs": time.Microsecond,
		"ms": time.Millisecond, "s": time.Second, "m": time.Minute, "min": time.Minute, "h": time.Hour,
		"d": day, "w": 7 * day,
	}
	isoDateUnits = map[string]time.Duration{"d": day}
	isoTimeUnits = map[string]time.Duration{"h": time.Hour, "m": time.Minute, "s": time.Second}

	// A term is the digits before the point, the point with the digits after it, and a unit.
	termForm = lazyregexp.New(`^(\d*)(\.\d*)?([^\d.]+)`)
	capitalM = lazyregexp.New(`([\d.]+)[^\d.\pL]*M(?:\PL|$)`)

	errSyntax  = errors.New("not a duration such as 500ms, 90s, 1h30m or 7d")
	errTooLong = fmt.Errorf("longer than %d years", math.MaxInt64/(365*day))
)

// Duration parses one or more numbers with units: "90s", "1.5h", "1h30m", "90 min", "1w2d". A bare
// number is milliseconds, as in Kafka's settings. Units are case-insensitive, except that M is
// rejected, because it could mean months or minutes.
func Duration(s string) (time.Duration, error) {
	text := strings.TrimSpace(s)
	if strings.Trim(text, "0123456789.") == "" {
		text += "ms"
	}
	if m := capitalM().FindStringSubmatch(text); m != nil {
		return 0, fmt.Errorf("%q: M is ambiguous in a duration; %s", s, MonthsOrMinutesHint(m[1]))
	}
	total, _, err := nanoseconds(text, units)
	if err == nil && !total.IsInt64() {
		err = errTooLong
	}
	if err != nil {
		return 0, fmt.Errorf("%q is %w", s, err)
	}
	return time.Duration(total.Int64()), nil
}

// DurationIn parses the same syntax as Duration, except for a bare number, and returns the duration
// as a number of units. The duration may exceed the 292 years of a time.Duration. ok is false if
// the text is not a duration, or if the result is not a whole number ("1500ms" in seconds) or
// overflows.
func DurationIn(s string, unit time.Duration) (n int64, ok bool) {
	total, roundedOff, err := nanoseconds(s, units)
	if s == "" || err != nil || capitalM().MatchString(s) {
		return 0, false
	}
	size, tolerance := big.NewInt(int64(unit)), 0.0
	if strings.Contains(s, ".") { // a program may have printed a float64, such as 1000.3333333333334d
		tolerance = math.Ldexp(toFloat(total), -51)
	}
	count := big.NewInt(int64(unit / 2))
	count.Add(count, total).Quo(count, size)
	excess := toFloat(total.Sub(total, size.Mul(size, count))) + roundedOff
	return count.Int64(), count.IsInt64() && math.Abs(excess) <= tolerance
}

// MonthsOrMinutesHint returns advice on what to write in place of a number that is followed by a
// capital M.
func MonthsOrMinutesHint(number string) string {
	months, _ := strconv.ParseFloat(number, 64) // only the hint depends on it
	return fmt.Sprintf("use %.0fd for months or %sm for minutes", math.Round(30*months), number)
}

// ISODuration parses ISO 8601's PnDTnHnMnS, in upper or lower case. If the duration overflows, it
// returns the longest time.Duration along with the error.
func ISODuration(s string) (time.Duration, error) {
	text, hasP := strings.CutPrefix(strings.ToUpper(s), "P")
	date, clock, hasT := strings.Cut(text, "T")
	total, _, dateErr := nanoseconds(date, isoDateUnits)
	belowDay, _, clockErr := nanoseconds(clock, isoTimeUnits)
	switch {
	case !hasP || text == "" || hasT && clock == "" || dateErr == errSyntax || clockErr == errSyntax:
		return 0, fmt.Errorf("%q is not an ISO 8601 duration such as P1DT2H30M", s)
	case dateErr != nil || clockErr != nil || !total.Add(total, belowDay).IsInt64():
		return math.MaxInt64, fmt.Errorf("%q is %w", s, errTooLong)
	}
	return time.Duration(total.Int64()), nil
}

// nanoseconds adds up the terms of a text such as "1h30m". The keys of known are in lower case.
// Each fraction is rounded to a nanosecond, and roundedOff is the exact sum minus total. The error
// is errSyntax or errTooLong.
func nanoseconds(text string, known map[string]time.Duration) (total *big.Int, roundedOff float64, _ error) {
	total = new(big.Int)
	for text != "" {
		term := termForm().FindStringSubmatch(text)
		if term == nil {
			return nil, 0, errSyntax
		}
		text = text[len(term[0]):]
		unit, ok := known[strings.ToLower(strings.TrimSpace(term[3]))]
		if !ok || term[1] == "" && len(term[2]) < 2 {
			return nil, 0, errSyntax
		}
		whole, err := strconv.ParseInt(cmp.Or(term[1], "0"), 10, 64)
		if err != nil {
			return nil, 0, errTooLong
		}
		fraction, _ := strconv.ParseFloat("0"+term[2], 64) // termForm admits only digits
		total.Add(total, new(big.Int).Mul(big.NewInt(whole), big.NewInt(int64(unit))))
		exact := fraction * float64(unit)
		total.Add(total, big.NewInt(int64(math.Round(exact))))
		roundedOff += exact - math.Round(exact)
	}
	return total, roundedOff, nil
}

func toFloat(n *big.Int) float64 {
	f, _ := n.Float64() // the nearest value is sufficient
	return f
}
