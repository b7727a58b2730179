package recordops

import (
	"bytes"
	"cmp"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/timeparse"
)

// ConditionGrammar describes the syntax that ParseConditions accepts.
const ConditionGrammar = `conditions of the form FIELD OP VALUE, joined by "and", where OP is ` +
	`=, !=, <, <=, >, >= or ~ (contains)`

// FilterCondition compares a field with a constant.
type FilterCondition struct {
	path     FieldPath
	operator string
	constant []byte
	numeric  bool // the constant is a number without quotes

	// A constant can have several interpretations: -2h is both a time and a duration. The field's
	// value determines which applies.
	time       time.Time
	timeErr    error // why the constant is not a time
	isTime     bool  // the constant is clearly a time, not just digits
	duration   time.Duration
	isDuration bool
}

// ParseConditions reads conditions that must all hold, such as: status = paid and total > 100.
// Relative times such as -2h count from now.
func ParseConditions(text string, now time.Time) (all []FilterCondition, err error) {
	for rest := strings.TrimSpace(text); rest != ""; {
		var c FilterCondition
		if c, rest, err = cutCondition(rest, now); err != nil {
			return nil, err
		}
		all = append(all, c)
		joint, _, after := cutWord(strings.TrimSpace(rest), " ")
		if rest != "" && (!strings.EqualFold(joint, "and") || after == "") {
			return nil, operr.Invalidf(`unexpected %.60q after a condition: expected "and" followed by another `+
				`condition; quote values that contain spaces`, rest)
		}
		rest = strings.TrimSpace(after)
	}
	return all, nil
}

func cutCondition(text string, now time.Time) (c FilterCondition, rest string, err error) {
	if c.path, rest, err = cutPath(text); err != nil {
		return c, "", err
	}
	rest = strings.TrimSpace(rest)
	after := strings.TrimLeft(rest, "=!<>~")
	c.operator = rest[:len(rest)-len(after)]
	constant, quoted, rest := cutWord(strings.TrimSpace(after), " ")
	if !slices.Contains([]string{"=", "==", "!=", "<", "<=", ">", ">=", "~"}, c.operator) || constant == "" && !quoted {
		return c, "", operr.Invalidf("invalid condition %.60q: expected %s", text, ConditionGrammar)
	}
	if !quoted && constant[0] == '\'' {
		return c, "", operr.Invalidf("invalid condition %.60q: put the value in double quotes, not single quotes", text)
	}
	c.constant = []byte(constant)
	c.numeric = !quoted && isNumber(c.constant)
	c.time, c.timeErr = timeparse.Time(constant, now)
	if timeparse.MayBeSecondsOrYear(constant) {
		c.timeErr = fmt.Errorf(timeparse.WrongUnitWarning, constant)
	}
	c.isTime = c.timeErr == nil && strings.Trim(strings.TrimLeft(constant, "+-"), "0123456789.") != ""
	c.duration, c.isDuration = parseDuration(constant)
	return c, rest, nil
}

// TimeWithoutZone returns the constant if it is a time of day on a date, and has no time zone. Like
// such a value in a record, it is read as UTC.
func (c *FilterCondition) TimeWithoutZone() (text string, ok bool) {
	text = string(c.constant)
	return text, c.isTime && timeparse.HasNoZone(text) && strings.Contains(text, ":")
}

// isRange reports whether the operator is one of <, <=, > and >=.
func (c *FilterCondition) isRange() bool { return c.operator[0] == '<' || c.operator[0] == '>' }

// values returns the JSON of the values that the condition compares in a record. A number is
// compared with Avro's time types as they are shown, whatever their unit.
func (c *FilterCondition) values(r *LazyRecord) [][]byte {
	if f := c.path.field(r); f != nil {
		if doc := f.comparableJSON(c.operator != "~" && (c.isTime || c.isDuration)); doc != nil {
			return collectAtPath(nil, doc, c.path.steps, maxPathDepth)
		}
	}
	return c.path.Select(r)
}

// fieldHistory is what a search has learned about the field of a condition.
type fieldHistory struct {
	exists   bool   // some record had the field
	compared bool   // some value could be compared with the constant
	mismatch []byte // the first value that could not
}

// mismatchWarning explains a value that could not be compared, or returns "". A value of another
// type is simply unequal to a constant that is not a time, so = and != report it only if the field
// never had the constant's type.
func (c *FilterCondition) mismatchWarning(seen fieldHistory) string {
	if seen.mismatch == nil || seen.compared && !c.isRange() && !c.isTime {
		return ""
	}
	text := fmt.Sprintf("%.60q cannot be compared with values of the field %s such as %.60q",
		c.constant, c.path, seen.mismatch)
	if _, ok := parseTime(seen.mismatch); ok && c.timeErr != nil {
		text += ": " + c.timeErr.Error()
	}
	return text
}

// matches reports whether the values of a field meet the condition: any of them, or of their elements,
// must compare as asked. For !=, no value may be equal. A record without the field meets no
// condition.
func (c *FilterCondition) matches(values [][]byte, seen *fieldHistory) bool {
	for _, v := range values {
		if v[0] != '[' {
			if c.accepts(v, seen) {
				return c.operator != "!="
			}
			continue
		}
		for _, element := range JSONMembers(v) {
			if c.accepts(element, seen) {
				return c.operator != "!="
			}
		}
	}
	return len(values) > 0 && c.operator == "!="
}

// accepts compares one value with the constant. It treats != like =, and the caller negates the
// result.
func (c *FilterCondition) accepts(value []byte, seen *fieldHistory) bool {
	text := UnquoteJSON(value)
	if c.operator == "~" {
		contains := func(text []byte) bool { return bytes.Contains(bytes.ToLower(text), bytes.ToLower(c.constant)) }
		isDecoded := value[0] == '"' && c.path.root != ofHeader
		return contains(text) || !isDecoded && hasEscapes(text) && contains(appendUnescaped(nil, text))
	}
	order, ok := c.compare(value, text)
	if !ok {
		if seen.mismatch == nil && len(text) > 0 && value[0] != 'n' && string(c.constant) != "null" {
			seen.mismatch = bytes.Clone(text[:min(len(text), maxNumberBytes)])
		}
		return false
	}
	seen.compared = true
	switch c.operator {
	case "<":
		return order < 0
	case "<=":
		return order <= 0
	case ">":
		return order > 0
	case ">=":
		return order >= 0
	}
	return order == 0
}

// compare orders a value, whose unquoted form is text, relative to the constant. ok is false if they
// have different types. Numbers in strings count as numbers, because decimals and Protobuf's 64-bit
// integers are written so.
func (c *FilterCondition) compare(value, text []byte) (order int, ok bool) {
	order = bytes.Compare(text, c.constant)
	switch {
	case c.numeric && isNumber(text):
		return compareNumbers(string(text), string(c.constant)), true
	case order == 0 && !c.isRange():
		return 0, true
	case value[0] != '"':
		return order, !c.isRange() && (isNumber(text) && isNumber(c.constant) || isBool(text) && isBool(c.constant))
	}
	if t, ok := parseTime(text); ok {
		return t.Compare(c.time), c.timeErr == nil
	}
	// Protobuf's durations end in s. Other units count only in a range comparison, or a seat number
	// such as 1D would equal 24H.
	if bytes.HasSuffix(text, []byte("s")) || c.isDuration && c.isRange() {
		if d, ok := parseDuration(string(text)); ok {
			return cmp.Compare(d, c.duration), c.isDuration
		}
	}
	return order, !c.numeric && !c.isTime && !(c.isDuration && c.isRange())
}

// parseTime reads a value that is a date, with an optional time and zone.
func parseTime(text []byte) (t time.Time, ok bool) {
	if len(text) < len(time.DateOnly) || text[4] != '-' && text[3] != ',' {
		return t, false // most strings end here, which is much faster than a failure of timetext
	}
	if t.UnmarshalText(text) == nil {
		return t, true
	}
	t, err := timeparse.Date(string(text))
	return t, err == nil
}

// parseDuration reads a duration that has a unit and may be negative. A time of day such as 14:30
// is the duration since midnight.
func parseDuration(text string) (d time.Duration, ok bool) {
	size, negative := strings.CutPrefix(text, "-")
	var err error
	switch {
	case strings.HasPrefix(size, "P"):
		d, err = timeparse.ISODuration(size)
	case size == "" || size[0]-'0' > 9 || strings.Trim(size, "0123456789. ") == "":
		return 0, false
	case strings.Contains(size, ":"):
		var t time.Time
		t, err = timeparse.Date("1970-01-01 " + size)
		d = t.Sub(time.Unix(0, 0))
	default:
		d, err = timeparse.Duration(size)
	}
	if negative {
		d = -d
	}
	return d, err == nil
}

func isBool(text []byte) bool { return string(text) == "true" || string(text) == "false" }

const maxNumberBytes = 400

func isNumber(text []byte) bool {
	return len(text) > 0 && len(text) <= maxNumberBytes && (text[0] == '-' || text[0]-'0' <= 9) &&
		len(ValidJSON(text)) == len(text)
}

// compareNumbers is exact, also beyond the 53 bits of a float.
func compareNumbers(a, b string) int {
	x, errX := strconv.ParseFloat(a, 64)
	y, errY := strconv.ParseFloat(b, 64)
	if x != y || x == 0 || errX != nil || errY != nil { // avoids expanding a number such as 1e999999999
		return cmp.Compare(x, y)
	}
	exactX, _ := new(big.Rat).SetString(a)
	exactY, _ := new(big.Rat).SetString(b)
	return exactX.Cmp(exactY)
}
