package config

import (
	"errors"
	"fmt"
	"regexp/syntax"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// validator returns why a canonical value is invalid, or "" if it is valid.
type validator func(value string) string

// parseValidValues returns the validator for a description in the form of Kafka's documentation:
// "[0,...]", "[1,...,9] or -1", "[compact, delete]", "non-empty string".
func parseValidValues(t Type, valid string) (validator, error) {
	switch valid {
	case "":
		return nil, nil
	case "non-empty string", "non-empty list":
		return nonEmpty, nil
	case "[partitionId]:[brokerId],[partitionId]:[brokerId],...":
		return checkThrottledReplicas, nil
	case "[latest, earliest, by_duration:PnDTnHnMn.nS]":
		return checkOffsetReset, nil
	case "semicolon-separated Type:name":
		return checkPrincipals, nil
	case "regular expressions":
		return checkTopicPatterns, nil
	case "client selectors":
		return checkSelectors, nil
	case "percentage or bytes":
		return checkReserve, nil
	case "bytes":
		return checkBytes, nil
	case "HOST:PORT":
		return checkAddress, nil
	case "[https://]HOST:PORT":
		return checkHTTPAddress, nil
	case "origins":
		return checkOrigins, nil
	case strategyNames:
		return checkStrategy, nil
	case storeURL:
		return checkLocation, nil
	case endpointURL:
		return checkEndpoint, nil
	case "AES256, aws:kms[:KEY]":
		return checkSSE, nil
	}
	set, anyCase := strings.CutPrefix(valid, "(case insensitive) ")
	list, alternative, _ := strings.Cut(set, " or ")
	inner, ok := strings.CutPrefix(list, "[")
	if inner, ok2 := strings.CutSuffix(inner, "]"); ok && ok2 {
		parts := SplitList(inner)
		if slices.Contains(parts, "...") {
			return checkRange(parts, alternative)
		}
		if t == TypeList {
			return checkElements(parts), nil
		}
		return checkOneOf(parts, anyCase), nil
	}
	return nil, fmt.Errorf("cannot parse %q as a description of valid values", valid)
}

func nonEmpty(v string) string {
	if v == "" {
		return "String must be non-empty"
	}
	return ""
}

// checkRange reads "[lo,...]" and "[lo,...,hi]".
func checkRange(parts []string, alternative string) (validator, error) {
	lo, err := strconv.ParseFloat(parts[0], 64)
	if err != nil {
		return nil, err
	}
	hi, bounded := 0.0, len(parts) == 3
	if bounded {
		if hi, err = strconv.ParseFloat(parts[2], 64); err != nil {
			return nil, err
		}
	}
	return func(v string) string {
		n, err := strconv.ParseFloat(v, 64)
		switch {
		case err != nil:
			return "Not a number"
		case alternative != "" && v == alternative:
			return ""
		case alternative != "" && (n < lo || n > hi):
			return "Value must be between " + parts[0] + " and " + parts[2] + " or equal to " + alternative
		case n < lo:
			return "Value must be at least " + parts[0]
		case bounded && n > hi:
			return "Value must be no more than " + parts[2]
		}
		return ""
	}, nil
}

func checkOneOf(allowed []string, anyCase bool) validator {
	return func(v string) string {
		for _, a := range allowed {
			if v == a || anyCase && strings.EqualFold(v, a) {
				return ""
			}
		}
		if anyCase {
			return "String must be one of (case insensitive): " + strings.Join(allowed, ", ")
		}
		return "String must be one of: " + strings.Join(allowed, ", ")
	}
}

func checkElements(allowed []string) validator {
	return func(v string) string {
		for _, e := range SplitList(v) {
			if !slices.Contains(allowed, e) {
				return "String must be one of: " + strings.Join(allowed, ", ")
			}
		}
		return ""
	}
}

// checkThrottledReplicas validates a list of throttled replicas: "*" for all, or partition:broker
// pairs.
func checkThrottledReplicas(v string) string {
	const reason = "Value must be the literal '*' or replicas in the form [partition]:[broker],[partition]:[broker],..."
	if v == "*" {
		return ""
	}
	for _, e := range SplitList(v) {
		partition, broker, ok := strings.Cut(e, ":")
		if !ok || !isID(partition) || !isID(broker) {
			return reason
		}
	}
	return ""
}

func isID(s string) bool {
	n, err := strconv.ParseInt(s, 10, 32)
	return err == nil && n >= 0
}

// offsetResetForm is stricter than timeparse.ISODuration, as Kafka and earlier releases are: the
// units come in order, and only seconds have a fraction.
var offsetResetForm = lazyregexp.New(`^(latest|earliest|by_duration:P(\d+D)?(T(\d+H)?(\d+M)?(\d+(\.\d+)?S)?)?)$`)

// checkOffsetReset checks share.auto.offset.reset, whose third form is an ISO 8601 duration
// (KIP-1106). A P or T must be followed by a number.
func checkOffsetReset(v string) string {
	if !offsetResetForm().MatchString(v) || strings.HasSuffix(v, "P") || strings.HasSuffix(v, "T") {
		return "Value must be latest, earliest or by_duration:PnDTnHnMn.nS"
	}
	return ""
}

func checkPrincipals(v string) string {
	for p := range strings.SplitSeq(v, ";") {
		kind, name, ok := strings.Cut(strings.TrimSpace(p), ":")
		if strings.TrimSpace(p) != "" && (!ok || kind == "" || name == "") {
			return "Expected principals of the form Type:name, separated by semicolons"
		}
	}
	return ""
}

// clientSelectors are the attributes by which a metrics subscription can match clients (KIP-714).
var clientSelectors = []string{
	"client_instance_id", "client_id", "client_software_name", "client_software_version", "client_source_address", "client_source_port",
}

// checkSelectors validates the patterns by which a metrics subscription matches clients:
// selector=REGEX, separated by commas.
func checkSelectors(v string) string {
	for _, e := range SplitList(v) {
		selector, pattern, ok := strings.Cut(e, "=")
		pattern = strings.TrimSpace(pattern)
		if !ok || pattern == "" || strings.Contains(pattern, "=") || !slices.Contains(clientSelectors, strings.TrimSpace(selector)) ||
			!plausibleRegexp(pattern) {
			return "Illegal client matching pattern: " + e
		}
	}
	return ""
}

// plausibleRegexp reports whether pattern may be a valid Java regular expression. Go's syntax is narrower, so it rejects only errors
// common to both, such as unbalanced brackets.
func plausibleRegexp(pattern string) bool {
	_, err := syntax.Parse(pattern, syntax.Perl)
	e, ok := errors.AsType[*syntax.Error](err)
	if !ok {
		return true
	}
	switch e.Code {
	case syntax.ErrMissingBracket, syntax.ErrMissingParen, syntax.ErrUnexpectedParen, syntax.ErrTrailingBackslash, syntax.ErrMissingRepeatArgument:
		return false
	}
	return true
}

// DiskReserve is how much of a volume stays free (karst.disk.reserve): a percentage, at most 10 GiB, or a number of bytes.
type DiskReserve struct {
	Percent float64
	Bytes   int64 // used when Percent is 0
}

// maxReserveBytes caps a reserve that is given as a percentage: 5 % of a large volume is more than
// a broker needs in order to stop writing.
const maxReserveBytes = 10 << 30

// ReservedBytes returns the bytes to keep free on a volume of total bytes.
func (r DiskReserve) ReservedBytes(total int64) int64 {
	if r.Percent == 0 {
		return r.Bytes
	}
	return min(int64(float64(total)*r.Percent/100), maxReserveBytes)
}

// ParseDiskReserve reads "5%", "1073741824" or "1GiB".
func ParseDiskReserve(v string) (DiskReserve, error) {
	if p, ok := strings.CutSuffix(v, "%"); ok {
		f, err := strconv.ParseFloat(strings.TrimSpace(p), 64)
		if err != nil || !(f >= 0 && f < 100) {
			return DiskReserve{}, errUnit
		}
		return DiskReserve{Percent: f}, nil
	}
	n, err := ParseBytes(v)
	return DiskReserve{Bytes: n}, err
}

// ParseBytes reads a number of bytes, bare or with a unit: "512MiB".
func ParseBytes(v string) (int64, error) {
	if n, err := strconv.ParseInt(v, 10, 64); err == nil && n >= 0 {
		return n, nil
	}
	return parseUnit(v, UnitBytes)
}

func checkReserve(v string) string {
	if _, err := ParseDiskReserve(v); err != nil {
		return "Expected a percentage of the volume such as 5%, or a number of bytes such as 10GiB"
	}
	return ""
}

// checkAddress validates a listen address. The empty value disables the port.
func checkAddress(v string) string {
	if v == "" {
		return ""
	}
	if strings.Contains(v, "://") {
		return "Expected HOST:PORT"
	}
	_, err := ParseListener(v)
	if bad, ok := errors.AsType[*ValueError](err); ok {
		return bad.Reason
	}
	return ""
}

func checkBytes(v string) string {
	if _, err := ParseBytes(v); err != nil && v != "" && v != "auto" {
		return "Expected a number of bytes such as 512MiB, or auto"
	}
	return ""
}
