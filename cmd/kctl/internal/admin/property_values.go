package admin

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/security/clientauth"
)

// franz-go accepts narrower ranges than Java and librdkafka. A file that is valid for those clients
// must also work for kctl, so each value is clamped to the range that franz-go supports.

const (
	minTimeout = 100 * time.Millisecond
	// MaxTimeout is the longest timeout that fits into a request.
	MaxTimeout     = math.MaxInt32 * time.Millisecond
	metadataMinAge = 100 * time.Millisecond

	defaultResponseBytes = 100 << 20
	maxResponseBytes     = 1 << 30
)

// normalize rewrites the other spellings that librdkafka accepts for keywords and booleans.
func normalize(values map[string]string) {
	for name, value := range values {
		word := strings.ToLower(strings.TrimSpace(value))
		switch name {
		case "acks", "compression.type", "isolation.level":
			values[name] = word
		case "enable.idempotence", clientauth.SettingCertVerification:
			if on, err := strconv.ParseBool(word); err == nil {
				values[name] = strconv.FormatBool(on)
			}
		}
	}
}

// parseInteger reads a decimal number, or a hexadecimal one as librdkafka does.
func parseInteger(v string) (int64, error) {
	v = strings.TrimSpace(v)
	if digits, ok := strings.CutPrefix(v, "0x"); ok {
		return strconv.ParseInt(digits, 16, 64)
	}
	return strconv.ParseInt(v, 10, 64)
}

// ParseTimeout parses the value of a timeout property. It returns the parameter otherwise if the
// value is empty, zero or negative.
func ParseTimeout(name, v string, otherwise time.Duration) (time.Duration, error) {
	if v == "" {
		return otherwise, nil
	}
	d, err := parseMillis(v)
	if err != nil {
		return 0, exit.Usagef("%s: %s", name, err)
	}
	if d <= 0 {
		return otherwise, nil
	}
	return min(max(d, minTimeout), MaxTimeout), nil
}

// parseMillis reads milliseconds, or a duration with a unit. It returns a negative duration for a
// negative number.
func parseMillis(v string) (time.Duration, error) {
	if n, err := parseInteger(v); err == nil {
		return time.Duration(min(max(n, -1), math.MaxInt32)) * time.Millisecond, nil
	}
	return units.ParseDuration(v)
}

func textOption[O kgo.Opt](f func(string) O, maxBytes int) option {
	return func(v string) ([]kgo.Opt, error) {
		return []kgo.Opt{f(strings.ToValidUTF8(v[:min(len(v), maxBytes)], ""))}, nil
	}
}

func millisOption[O kgo.Opt](f func(time.Duration) O, least, most time.Duration) option {
	return func(v string) ([]kgo.Opt, error) {
		d, err := parseMillis(v)
		if d < 0 {
			err = exit.Usagef("%s is negative", v)
		}
		return []kgo.Opt{f(min(max(d, least), most))}, err
	}
}

// idleTimeoutOption uses the longest timeout for Java's -1 and librdkafka's 0, which disable it.
func idleTimeoutOption(v string) ([]kgo.Opt, error) {
	const longest = 15 * time.Minute
	d, err := parseMillis(v)
	if d <= 0 {
		d = longest
	}
	return []kgo.Opt{kgo.ConnIdleTimeout(min(max(d, minTimeout), longest))}, err
}

// parseBytes parses a size, and returns at least 1. For a fetch, 1 has the same effect as 0,
// because a fetch always returns at least one batch.
func parseBytes(v string) (int32, error) {
	n, err := parseInteger(v)
	if err != nil || n < 0 {
		n, err = units.ParseSize(v)
	}
	return int32(min(max(n, 1), maxResponseBytes)), err
}

func bytesOption(f func(int32) kgo.ConsumerOpt) option {
	return func(v string) ([]kgo.Opt, error) {
		n, err := parseBytes(v)
		return []kgo.Opt{f(n)}, err
	}
}

// fetchSizeOption also raises the response limit, because a response is larger than its records.
func fetchSizeOption(v string) ([]kgo.Opt, error) {
	n, err := parseBytes(v)
	n = min(n, maxResponseBytes/2)
	return []kgo.Opt{kgo.FetchMaxBytes(n), kgo.BrokerMaxReadBytes(max(2*n, defaultResponseBytes))}, err
}

// trustProperties specify the certificate authorities (CAs) that a client trusts. If none is set,
// it trusts the system's CAs.
var trustProperties = []string{clientauth.SettingTrustedCAs, "ssl.ca.location", "ssl.truststore.location"}

// CheckEmptyProperties rejects client properties with an empty value, if the default that would
// apply instead is less safe. An empty ssl.endpoint.identification.algorithm is allowed, because
// that is how Java clients disable hostname verification.
func CheckEmptyProperties(values map[string]string) error {
	hasValue := func(name string) bool { return strings.TrimSpace(values[name]) != "" }
	names := []string{clientauth.SettingSecurityProtocol, "isolation.level"}
	if withTLS, _, _ := clientauth.Settings(values).UsesTLSAndSASL(); withTLS && !slices.ContainsFunc(trustProperties, hasValue) {
		names = append(names, trustProperties...)
	}
	for _, name := range names {
		if _, given := values[name]; given && !hasValue(name) {
			return exit.Usagef("the client property %s is empty; set a value or remove the property", name)
		}
	}
	return nil
}
