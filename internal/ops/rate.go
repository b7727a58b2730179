package ops

import (
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
)

// Rate is a rate limit in records or in bytes. The zero value means no limit.
type Rate struct{ RecordsPerSecond, BytesPerSecond float64 }

// ParseRate reads "100/s", "600/m", "10MiB/s" or "max".
func ParseRate(s string) (Rate, error) {
	if s == "" || s == "max" {
		return Rate{}, nil
	}
	amount, per, _ := strings.Cut(s, "/")
	seconds := map[string]float64{"s": 1, "m": 60, "h": 3600}[per]
	unit := strings.TrimLeft(amount, "0123456789.")
	n, err := strconv.ParseFloat(strings.TrimSuffix(amount, unit), 64)
	size, _, isSize := humanize.ParseSize(amount)
	switch {
	case seconds == 0 || err != nil || n <= 0 || unit != "" && !isSize:
		return Rate{}, operr.Invalidf("invalid rate %q: expected a value such as 100/s, 10MiB/s or max", s)
	case unit == "":
		return Rate{RecordsPerSecond: n / seconds}, nil
	}
	return Rate{BytesPerSecond: float64(size) / seconds}, nil
}
