package humanize

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// sizeUnits are read in any letter case. K and KB mean 1024, as in Kafka's and Java's tools.
var sizeUnits = map[string]int64{
	"": 1, "b": 1, "k": 1 << 10, "kb": 1 << 10, "kib": 1 << 10, "m": 1 << 20, "mb": 1 << 20, "mib": 1 << 20,
	"g": 1 << 30, "gb": 1 << 30, "gib": 1 << 30, "t": 1 << 40, "tb": 1 << 40, "tib": 1 << 40,
}

// ParseSize parses "512MiB", "1.5k" or "100" as a number of bytes. It rounds a fraction of a byte
// down, and exact is then false.
func ParseSize(s string) (bytes int64, exact, ok bool) {
	unit := strings.TrimLeft(s, "0123456789.")
	number := s[:len(s)-len(unit)]
	factor, ok := sizeUnits[strings.ToLower(strings.TrimSpace(unit))]
	if !ok {
		return 0, false, false
	}
	if n, err := strconv.ParseInt(number, 10, 64); err == nil && n <= math.MaxInt64/factor {
		return n * factor, true, true
	}
	f, err := strconv.ParseFloat(number, 64)
	if f *= float64(factor); err != nil || f >= math.MaxInt64 {
		return 0, false, false
	}
	return int64(f), f == math.Trunc(f) && f < 1<<53, true
}

// Size formats a number of bytes in binary units: 1.5 GiB.
func Size(n int64) string {
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	f, units := float64(n), []string{"KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}
	i := -1
	for f >= 1024 && i < len(units)-1 {
		f, i = f/1024, i+1
	}
	if f >= 99.95 {
		return fmt.Sprintf("%.0f %s", f, units[i])
	}
	return fmt.Sprintf("%.1f %s", f, units[i])
}
