package ops

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
)

// quotaKeys maps the short names to Kafka's.
var quotaKeys = map[string]string{
	"produce": "producer_byte_rate", "consume": "consumer_byte_rate", "request": "request_percentage",
	"mutation": "controller_mutation_rate", "connections": "connection_creation_rate",
}

// QuotaKey returns Kafka's name of a quota.
func QuotaKey(name string) (string, error) {
	for short, key := range quotaKeys {
		if name == short || name == key {
			return key, nil
		}
	}
	return "", operr.Invalidf("unknown quota %q; expected one of %s",
		name, strings.Join(slices.Sorted(maps.Keys(quotaKeys)), ", "))
}

func isByteRate(key string) bool { return strings.HasSuffix(key, "_byte_rate") }

// ParseQuota reads a positive limit. A rate without a period is per second.
func ParseQuota(key, text string) (float64, error) {
	amount, period, _ := strings.Cut(text, "/")
	if key == quotaKeys["request"] && period == "" {
		amount = strings.TrimSuffix(amount, "%")
	}
	rate, err := ParseRate(amount + "/" + cmp.Or(period, "s"))
	limit := rate.RecordsPerSecond
	if isByteRate(key) {
		limit = math.Round(cmp.Or(rate.BytesPerSecond, limit))
	}
	if err != nil || limit <= 0 {
		return 0, operr.Invalidf("%s=%s: expected a limit greater than 0, such as %s", key, text, FormatQuota(key, 100))
	}
	return limit, nil
}

// FormatQuota writes a limit with its unit.
func FormatQuota(key string, limit float64) string {
	switch {
	case isByteRate(key) && limit < math.MaxInt64:
		return humanize.Size(int64(limit)) + "/s"
	case key == quotaKeys["request"]:
		return fmt.Sprint(limit, "%")
	}
	return fmt.Sprint(limit, "/s")
}
