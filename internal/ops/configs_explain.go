package ops

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// ConfigExplanation describes a setting and its value for display.
type ConfigExplanation struct {
	// Display is the value in a suitable unit, such as "7 days" or "no limit", or else the raw
	// value. Input is the text for an input field: Display if ToKafkaConfigValue parses that to
	// exactly the same value, and otherwise the raw value.
	Display, Input string
	Doc            string
	Choices        []string // the allowed values, if there are only a few
	Changeable     bool     // the setting can change for this resource at run time
	Secret         bool     // the setting is a secret, or is unknown and may be one
}

type unit struct {
	word string
	size int64
}

var (
	timeUnits = []unit{
		{"day", 86_400_000},
		{"hour", 3_600_000},
		{"minute", 60_000},
		{"second", 1000},
		{"millisecond", 1},
	}
	sizeUnits = []unit{{"TiB", 1 << 40}, {"GiB", 1 << 30}, {"MiB", 1 << 20}, {"KiB", 1 << 10}}
	// unitMillis is indexed by config.Unit.
	unitMillis = [...]int64{config.UnitMilliseconds: 1, config.UnitSeconds: 1000, config.UnitMinutes: 60_000, config.UnitHours: 3_600_000}
)

// unlimitedValue returns the value that means "no limit" for a setting, and its display text.
func unlimitedValue(o config.Option) (value, word string) {
	name := strings.TrimPrefix(o.Name, "log.")
	switch largest := strconv.FormatInt(math.MaxInt64, 10); {
	case name == "retention.bytes":
		return "-1", "no limit"
	case strings.HasPrefix(name, "retention.") && o.Unit > config.UnitBytes && !strings.Contains(name, "check"):
		return "-1", "forever"
	case o.Default != largest:
		return "", ""
	case strings.Contains(name, "flush") || strings.Contains(name, "compaction"):
		return largest, "never"
	default:
		return largest, "no limit"
	}
}

// Explain describes a value of one of the resource's settings.
func (r ConfigResource) Explain(name, value string) ConfigExplanation {
	o, known := config.Lookup(r.Scope(), name)
	e := ConfigExplanation{Display: value, Input: value, Doc: o.Doc, Secret: !known || o.Sensitive || o.IsSecretValue(value)}
	e.Changeable = known && o.Update != config.UpdateReadOnly && (o.Update != config.UpdatePerBroker || r.Name != "")
	list := strings.Trim(o.Valid, "[]")
	if o.Type == config.TypeBoolean {
		e.Choices = []string{"true", "false"}
	} else if list != o.Valid && strings.Contains(list, ", ") {
		e.Choices = strings.Split(list, ", ")
	}
	n, err := strconv.ParseInt(value, 10, 64)
	switch without, word := unlimitedValue(o); {
	case word != "" && value == without:
		e.Display, e.Input = word, word
	case err != nil || n <= 0 || o.Unit == config.UnitNone:
	case o.Unit == config.UnitBytes:
		e.Display = "about " + humanize.Size(n)
		if i := slices.IndexFunc(sizeUnits, func(u unit) bool { return n >= u.size }); i < 0 {
			e.Display = humanize.Size(n)
		} else if u := sizeUnits[i]; n%u.size == 0 {
			e.Display = fmt.Sprint(n/u.size, " ", u.word)
			e.Input = e.Display
		}
	case n > math.MaxInt64/2/unitMillis[o.Unit]:
		e.Display = "practically forever"
	default:
		var exact bool
		if e.Display, exact = formatDuration(n * unitMillis[o.Unit]); exact {
			e.Input = e.Display
		}
	}
	return e
}

func formatDuration(ms int64) (words string, exact bool) {
	for _, u := range timeUnits {
		switch n := ms / u.size; {
		case ms == u.size:
			return "1 " + u.word, true
		case n > 0 && ms%u.size == 0:
			return fmt.Sprint(n, " ", u.word, "s"), true
		case n > 2:
			return fmt.Sprintf("about %.1f %ss", float64(ms)/float64(u.size), u.word), false
		}
	}
	return "", false
}

// durationTerm matches a number with a unit of time that is spelled out.
var durationTerm = lazyregexp.New(`(?i)([\d.]+) *(millisecond|second|minute|hour|day|week|year)s?\b *`)

// ToKafkaConfigValue converts a value that a user has typed, such as 7d, "2 weeks" or "forever", to
// the text that Kafka's brokers accept. Unlike CanonicalConfigValue, it keeps the digits of a
// decimal number, as the broker does. A value that it cannot parse is returned unchanged.
func ToKafkaConfigValue(scope config.Scope, name, value string) string {
	o, known := config.Lookup(scope, name)
	if !known {
		return value
	}
	text := value
	without, _ := unlimitedValue(o)
	if slices.Contains([]string{"forever", "never", "no limit"}, strings.ToLower(text)) {
		text = cmp.Or(without, text)
	} else if o.Unit > config.UnitBytes {
		text = durationTerm().ReplaceAllStringFunc(text, withSymbol)
	}
	if text, err := o.DisplayText(text); err == nil {
		return text
	}
	return value
}

// withSymbol rewrites a match of durationTerm with the symbol of its unit. A year is 365 days.
func withSymbol(term string) string {
	m := durationTerm().FindStringSubmatch(strings.ToLower(term))
	switch n, err := strconv.ParseFloat(m[1], 64); {
	case err != nil:
		return term
	case m[2] == "year":
		return strconv.FormatFloat(365*n, 'f', -1, 64) + "d"
	case m[2] == "millisecond":
		return m[1] + "ms"
	}
	return m[1] + m[2][:1]
}
