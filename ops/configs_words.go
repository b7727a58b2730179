package ops

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/internal/humanize"
)

// Explained is a setting's value for people.
type Explained struct {
	// Words is the value in a unit that suits it, such as "7 days" or "no limit", or else the value
	// itself. Typed is what a user would type: Words if FromWords reads that back exactly, and
	// otherwise the value.
	Words, Typed string
	Doc          string
	Choices      []string // the allowed values, if there are only a few
	Changeable   bool     // the setting can change for this resource at run time
	Secret       bool     // the setting is a secret, or is unknown and may be one
}

type unit struct {
	word, suffix string
	size         int64
}

var (
	timeUnits = []unit{
		{"day", "d", 86_400_000},
		{"hour", "h", 3_600_000},
		{"minute", "m", 60_000},
		{"second", "s", 1000},
		{"millisecond", "ms", 1},
	}
	sizeUnits = []unit{{"TiB", "", 1 << 40}, {"GiB", "", 1 << 30}, {"MiB", "", 1 << 20}, {"KiB", "", 1 << 10}}
	// unitMillis is indexed by config.Unit.
	unitMillis = [...]int64{config.Milliseconds: 1, config.Seconds: 1000, config.Minutes: 60_000, config.Hours: 3_600_000}
)

// unlimitedValue returns the value with which a setting sets no limit, and the word for that.
func unlimitedValue(o config.Option) (value, word string) {
	name := strings.TrimPrefix(o.Name, "log.")
	switch largest := strconv.FormatInt(math.MaxInt64, 10); {
	case name == "retention.bytes":
		return "-1", "no limit"
	case strings.HasPrefix(name, "retention.") && o.Unit > config.Bytes && !strings.Contains(name, "check"):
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
func (r Resource) Explain(name, value string) Explained {
	o, known := config.Lookup(r.Scope(), name)
	e := Explained{Words: value, Typed: value, Doc: o.Doc, Secret: !known || o.Sensitive || o.Hides(value)}
	e.Changeable = known && o.Update != config.ReadOnly && (o.Update != config.PerBroker || r.Name != "")
	list := strings.Trim(o.Valid, "[]")
	if o.Type == config.TypeBoolean {
		e.Choices = []string{"true", "false"}
	} else if list != o.Valid && strings.Contains(list, ", ") {
		e.Choices = strings.Split(list, ", ")
	}
	n, err := strconv.ParseInt(value, 10, 64)
	switch without, word := unlimitedValue(o); {
	case word != "" && value == without:
		e.Words, e.Typed = word, word
	case err != nil || n <= 0 || o.Unit == config.NoUnit:
	case o.Unit == config.Bytes:
		e.Words = "about " + humanize.Size(n)
		if i := slices.IndexFunc(sizeUnits, func(u unit) bool { return n >= u.size }); i < 0 {
			e.Words = humanize.Size(n)
		} else if u := sizeUnits[i]; n%u.size == 0 {
			e.Words = fmt.Sprint(n/u.size, " ", u.word)
			e.Typed = e.Words
		}
	case n > math.MaxInt64/2/unitMillis[o.Unit]:
		e.Words = "practically forever"
	default:
		var exact bool
		if e.Words, exact = timeInWords(n * unitMillis[o.Unit]); exact {
			e.Typed = e.Words
		}
	}
	return e
}

func timeInWords(ms int64) (words string, exact bool) {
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

// FromWords is ConfigText, but also accepts the wording that Explain produces, such as "7 days".
func (r Resource) FromWords(name, text string) string {
	o, _ := config.Lookup(r.Scope(), name)
	lower := strings.ToLower(text)
	without, _ := unlimitedValue(o)
	if lower == "forever" || lower == "never" || lower == "no limit" {
		return cmp.Or(without, text)
	}
	for _, u := range slices.Backward(timeUnits) {
		if number, ok := strings.CutSuffix(strings.TrimSuffix(lower, "s"), u.word); ok && o.Unit > config.Bytes {
			return ConfigText(r.Scope(), name, strings.TrimSpace(number)+u.suffix)
		}
	}
	return ConfigText(r.Scope(), name, text)
}
