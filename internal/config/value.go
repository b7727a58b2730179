package config

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/javanum"
	"github.com/karstlog/karst/internal/util/timeparse"
)

// MaxValueBytes is the size of the longest string in Kafka's protocol. A client can neither send
// nor receive a longer value.
const MaxValueBytes = 1<<15 - 1

// CheckValueSize rejects a new value that is longer than MaxValueBytes. It is not part of
// Option.Check, because values that earlier releases stored, and those in a broker's file, remain
// valid.
func CheckValueSize(name, value string) error {
	if len(value) <= MaxValueBytes {
		return nil
	}
	return fmt.Errorf("the value of %.256s has %d bytes, which exceeds the maximum value size of %d bytes",
		name, len(value), MaxValueBytes)
}

// Check validates a value for the option; the error is a *ValueError in the words of Kafka's ConfigDef. Numbers may carry a
// unit where the option has one ("7d", "512MiB").
func (o Option) Check(value string) error {
	_, err := o.Canonical(value)
	return err
}

// Canonical validates a value and returns the form that is used for parsing and comparing: trimmed,
// with numbers bare and in the option's unit, and lists joined by commas without spaces.
// DisplayText returns the form to display, and StoredText the form to store.
func (o Option) Canonical(value string) (string, error) {
	v := strings.TrimSpace(value)
	out, reason := o.parse(v)
	if o.IsAmbiguousDuration(v) {
		reason = "The unit M is ambiguous in a duration; " + AmbiguousUnitHint(v)
	}
	if reason == "" && o.check != nil {
		reason = o.check(out)
	}
	if reason != "" {
		lo, hi, bounded := strings.Cut(strings.Trim(o.Valid, "[]"), ",...,")
		if bounded && strings.HasPrefix(o.Name, "karst.") { // Kafka's own options keep Kafka's message
			reason += "; the valid range is " + lo + " to " + hi
		}
		return "", &ValueError{Name: o.Name, Value: value, Reason: reason, Sensitive: o.IsSecretValue(v)}
	}
	return out, nil
}

// parse converts v to its canonical form, and checks only that it fits the option's type. If v does
// not, reason says why.
func (o Option) parse(v string) (out, reason string) {
	switch o.Type {
	case TypeBoolean:
		switch strings.ToLower(v) {
		case "true", "false":
			return strings.ToLower(v), ""
		}
		return "", "Expected value to be either true or false"
	case TypeShort:
		return o.parseInt(v, 16)
	case TypeInt:
		return o.parseInt(v, 32)
	case TypeLong:
		return o.parseInt(v, 64)
	case TypeDouble:
		return o.parseDouble(v)
	case TypeList:
		return parseList(v)
	}
	if d, ok := strings.CutPrefix(v, "by_duration:"); ok && o.Name == "share.auto.offset.reset" {
		return "by_duration:" + strings.NewReplacer(",", ".", "+", "").Replace(strings.ToUpper(d)), "" // as Java reads it
	}
	return v, ""
}

// parseList returns the canonical form of a list value. It drops duplicates, as Kafka does.
func parseList(v string) (out, reason string) {
	list := SplitList(v)
	if slices.Contains(list, "") {
		return "", "Values must not be empty"
	}
	return AppendList("", strings.Join(list, ",")), ""
}

func (o Option) parseInt(v string, bits int) (out, reason string) {
	n, err := strconv.ParseInt(v, 10, bits)
	if err != nil && o.Unit != UnitNone {
		n, err = parseUnit(v, o.Unit)
		if limit := int64(1)<<(bits-1) - 1; n > limit || n < -limit-1 {
			err = strconv.ErrRange
		}
	}
	if err != nil {
		return "", "Not a number of type " + o.Type.String() + o.unitHint()
	}
	return strconv.FormatInt(n, 10), ""
}

func (o Option) parseDouble(v string) (out, reason string) {
	f, err := strconv.ParseFloat(v, 64)
	if err != nil && o.Unit != UnitNone {
		var n int64
		n, err = parseUnit(v, o.Unit)
		f = float64(n)
	}
	if err != nil || math.IsNaN(f) || math.IsInf(f, 0) {
		return "", "Not a number of type DOUBLE" + o.unitHint()
	}
	return javanum.FormatDouble(f), ""
}

// unitHint returns the hint about units that is appended to the error for an invalid number.
func (o Option) unitHint() string {
	switch o.Unit {
	case UnitNone:
		return ""
	case UnitBytes:
		return " (expected a number of bytes, or a size with the unit KiB, MiB, GiB or TiB)"
	}
	return " (expected a number of " + unitNames[o.Unit] + ", or a duration with the unit ms, s, m, h or d)"
}

var unitNames = [...]string{"", "bytes", "milliseconds", "seconds", "minutes", "hours"}

// unitSize is the size of a unit in bytes or milliseconds.
var unitSize = [...]int64{UnitNone: 1, UnitBytes: 1, UnitMilliseconds: 1, UnitSeconds: 1000, UnitMinutes: 60_000, UnitHours: 3_600_000}

// IsAmbiguousDuration reports whether value is a duration with a capital M, which some read as
// minutes and others as months.
func (o Option) IsAmbiguousDuration(value string) bool {
	number, ok := strings.CutSuffix(strings.TrimSpace(value), "M")
	return ok && o.Unit > UnitBytes && isDecimal(strings.TrimSpace(number))
}

// CheckAmbiguousDuration rejects an ambiguous duration for an option of any scope. Clients call it
// before they send a request.
func CheckAmbiguousDuration(name, value string) error {
	for _, s := range Scopes() {
		if o, _ := Lookup(s, name); o.IsAmbiguousDuration(value) {
			return o.Check(value)
		}
	}
	return nil
}

// AmbiguousUnitHint returns a suggested replacement for an ambiguous duration.
func AmbiguousUnitHint(value string) string {
	return timeparse.MonthsOrMinutesHint(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(value), "M")))
}

var errUnit = errors.New("not a number with a unit")

// parseUnit reads "512MiB", "1.5h" or "1h30m" as a whole number of units u. A fractional result
// ("1500ms" in seconds) is an error.
func parseUnit(v string, u Unit) (n int64, err error) {
	var ok bool
	if u != UnitBytes {
		n, ok = timeparse.DurationIn(v, time.Duration(unitSize[u])*time.Millisecond)
	} else if suffix := strings.TrimLeft(v, "0123456789."); suffix != "" && suffix != v {
		n, ok, _ = humanize.ParseSize(v)
	}
	if !ok {
		return 0, errUnit
	}
	return n, nil
}

// SplitList splits the value of a LIST option at commas, and trims the elements. The empty value
// has no elements.
func SplitList(v string) []string {
	v = strings.TrimSpace(v)
	if v == "" {
		return nil
	}
	parts := strings.Split(v, ",")
	for i, p := range parts {
		parts[i] = strings.TrimSpace(p)
	}
	return parts
}

// AppendList is IncrementalAlterConfigs' APPEND: existing elements are not added again.
func AppendList(current, add string) string {
	list := SplitList(current)
	has := setOf(list)
	for _, a := range SplitList(add) {
		if !has[a] {
			list, has[a] = append(list, a), true
		}
	}
	return strings.Join(list, ",")
}

// SubtractList is IncrementalAlterConfigs' SUBTRACT: missing elements are ignored, and removing all leaves the empty value,
// not the default.
func SubtractList(current, remove string) string {
	gone := setOf(SplitList(remove))
	return strings.Join(slices.DeleteFunc(SplitList(current), func(c string) bool { return gone[c] }), ",")
}

func setOf(list []string) map[string]bool {
	set := make(map[string]bool, len(list))
	for _, e := range list {
		set[e] = true
	}
	return set
}

// century stands for "never" where durations are added or compared.
const century = 100 * 365 * 24 * time.Hour

// millis turns a number of milliseconds into a duration: -1 stays -1 ("no limit"), and an overflow saturates.
func millis(n int64) time.Duration {
	switch {
	case n < 0:
		return -1
	case n > math.MaxInt64/int64(time.Millisecond):
		return math.MaxInt64
	}
	return time.Duration(n) * time.Millisecond
}

// DisplayText validates a value and returns the text that clients see. It is the canonical form,
// which Kafka returns too, except that a decimal number keeps its digits. Kafka turns 0.50 into
// 0.5, which Terraform and Strimzi would mistake for a change.
func (o Option) DisplayText(value string) (string, error) {
	canonical, err := o.Canonical(value)
	if value = strings.TrimSpace(value); err == nil && o.Type == TypeDouble && isDecimal(value) {
		return value, nil
	}
	return canonical, err
}

// isDecimal reports whether v is a plain decimal number. Units do not count, nor do the
// hexadecimal numbers and underscores that Go reads.
func isDecimal(v string) bool {
	_, err := strconv.ParseFloat(v, 64)
	return err == nil && strings.Trim(v, "0123456789.eE+-") == ""
}

// StoredText validates a value and returns the text to store. That is the result of DisplayText,
// except that a 0 becomes exactZero for the options in which earlier releases gave 0 another
// meaning.
func (o Option) StoredText(value string) (string, error) {
	text, err := o.DisplayText(value)
	if text == "0" && hasExactZero(o.Name) {
		return exactZero, err
	}
	return text, err
}

// displayText is Option.DisplayText for a value that was checked when it was set.
func (o *Option) displayText(raw string) string {
	if v, err := o.DisplayText(raw); err == nil {
		return v
	}
	return raw
}
