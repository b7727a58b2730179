package page

import (
	"cmp"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// Quantities with a unit. Like all integers in a page, they are unknown if negative.
type (
	Bytes    int64
	Rate     int64 // bytes per second
	Millis   int64
	Micros   int64
	Percent  int64 // of something that should not fill up
	Progress int64 // in percent
	ID       int64 // written without separators, such as an offset
)

// Link is a value that leads to a page.
type Link struct {
	Value any
	Href  string
}

// Badge is a state that is shown as a coloured label.
type Badge struct {
	Tone Tone
	Text string
}

// Code is preformatted text. Export replaces it in JSON and CSV.
type Code struct {
	Text   string
	Export any
}

// ColouredValue is a value that is coloured. In a tile it colours the tile. An empty tone does
// nothing.
type ColouredValue struct {
	Tone  Tone
	Value any
}

// ValueWithHint is a value with a remark in small type, which exports omit.
type ValueWithHint struct {
	Value any
	Hint  string
}

// BarGauge is an integer, or a link that shows one, drawn with a bar that is full when the integer
// reaches Of.
type BarGauge struct {
	Value any
	Of    int64
	Tone  Tone
}

// DisplayValue is a value with two forms: As is displayed, and Export is used for exports, searches and
// sorting.
type DisplayValue struct{ As, Export any }

// Prose is a sentence. It is never truncated, and text between backquotes is shown as code. A time
// such as "at 2026-01-31T14:30:00Z" is shown in the page's time zone. Banners, the headline, and
// the help and losses of a form are formatted in the same way.
type Prose string

// CellValues is several values in one cell.
type CellValues []any

// Sparkline is a series that is drawn as a small line chart inside a cell.
type Sparkline []int64

// maxText is how many bytes of a name a cell shows.
const maxText = 400

// noTimestamp is how Kafka writes a missing time.
const noTimestamp = -1

// cell is a value as the templates need it.
type cell struct {
	Kind, Text, Href, Hint string
	At                     string // a time, which the browser shows in its time zone
	Bar                    string // the length of a bar, in percent
	Tone, BarTone          Tone
	Unknown                bool
	Parts                  []cell
	Form                   *RowForm
}

// exportValue returns a value for sorting and export: nil, int64, float64, bool or string.
func exportValue(value any) any {
	switch v := value.(type) {
	case nil, string, bool, float64:
		return v
	case Sparkline, *RowForm:
		return nil
	case ColouredValue:
		return exportValue(v.Value)
	case ValueWithHint:
		return exportValue(v.Value)
	case BarGauge:
		return exportValue(v.Value)
	case DisplayValue:
		return exportValue(v.Export)
	case CellValues:
		parts := make([]string, len(v))
		for i, part := range v {
			parts[i] = ExportText(part)
		}
		return strings.Join(parts, ", ")
	case Link:
		return exportValue(v.Value)
	case Badge:
		return v.Text
	case Code:
		return v.Export
	case time.Time:
		if v.UnixMilli() == noTimestamp {
			return nil
		}
		return formatInstant(v)
	case fmt.Stringer:
		return v.String()
	}
	switch v := reflect.ValueOf(value); {
	case v.CanInt() && v.Int() < 0:
		return nil
	case v.CanInt():
		return v.Int()
	case v.Kind() == reflect.Slice:
		parts := make([]string, v.Len())
		for i := range parts {
			parts[i] = fmt.Sprint(v.Index(i))
		}
		return strings.Join(parts, ", ")
	}
	return fmt.Sprint(value)
}

// DisplayText formats a cell's value as the HTML pages show it.
func DisplayText(value any) string { return cellOf(value).Text }

func formatInstant(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

func cellOf(value any) (c cell) {
	switch v := value.(type) {
	case nil:
		return cell{Kind: "num", Text: "–", Unknown: true}
	case Link:
		c = cellOf(v.Value)
		c.Href = v.Href
		if strings.TrimSpace(c.Text) == "" {
			c.Text = strconv.Quote(c.Text)
		}
	case ColouredValue:
		c = cellOf(v.Value)
		c.Tone = cmp.Or(v.Tone, c.Tone)
	case ValueWithHint:
		c = cellOf(v.Value)
		c.Hint = EscapeControlChars(Truncate(v.Hint, maxText))
	case BarGauge:
		c = cellOf(v.Value)
		if n, ok := exportValue(v.Value).(int64); ok {
			c.Bar, c.BarTone = barLength(n, v.Of), v.Tone
		}
	case DisplayValue:
		return cellOf(v.As)
	case CellValues:
		c.Kind = "list"
		for _, part := range v {
			c.Parts = append(c.Parts, cellOf(part))
		}
	case Prose:
		return proseOf(string(v))
	case *RowForm:
		return cell{Kind: "act", Form: v}
	case Badge:
		return cell{Kind: "badge", Text: EscapeControlChars(v.Text), Tone: v.Tone}
	case Code:
		return cell{Kind: "code", Text: EscapeControlChars(v.Text)}
	case Sparkline:
		points := downsample(v)
		line, _ := svgPaths(points, slices.Max(append(points, 1)))
		return cell{Kind: "trend", Text: line}
	default:
		return simpleCell(value)
	}
	return c
}

// proseMarkup matches, in this order, a quoted text, code, and a time after a preposition. A quoted
// text is the user's and stays as it is, like a backquote inside a word.
var proseMarkup = lazyregexp.New(`"(?:[^"\\]|\\.)*"|` + "\\B`([^`]+)`\\B|" +
	` (?:at|before|after|since|until) (\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ)`)

func proseOf(text string) cell {
	text = EscapeControlChars(text)
	c, next := cell{Kind: "prose"}, 0
	add := func(from, to int, part cell) {
		c.Parts, next = append(c.Parts, cell{Text: text[next:from]}, part), to
	}
	for _, m := range proseMarkup().FindAllStringSubmatchIndex(text, -1) {
		if m[2] >= 0 {
			add(m[0], m[1], cell{Kind: "code", Text: text[m[2]:m[3]]})
		} else if m[4] >= 0 {
			if t, err := time.Parse(time.RFC3339, text[m[4]:m[5]]); err == nil {
				add(m[4], m[5], simpleCell(t))
			}
		}
	}
	c.Parts = append(c.Parts, cell{Text: text[next:]})
	return c
}

// barLength returns the length of a bar in percent. Any value but 0 gets at least 3, so that
// its bar can be seen.
func barLength(n, of int64) string {
	if n == 0 {
		return "0"
	}
	return fmt.Sprintf("%.0f", min(100, max(3, 100*float64(n)/float64(max(1, of)))))
}

// nearlyFull is the percentage from which a disk's bar is a warning.
const nearlyFull = 85

func simpleCell(value any) cell {
	if t, ok := value.(time.Time); ok && t.UnixMilli() != noTimestamp {
		return cell{Kind: "time", Text: t.UTC().Format(time.DateTime), At: formatInstant(t)}
	}
	switch v := exportValue(value).(type) {
	case nil:
		return cell{Kind: "num", Text: "unknown", Unknown: true}
	case int64:
		c := cell{Kind: "num", Text: withUnit(value, v)}
		switch value.(type) {
		case Percent:
			c.Bar = barLength(v, 100)
			if v >= nearlyFull {
				c.BarTone = ToneBad
			}
		case Progress:
			c.Bar = barLength(v, 100)
		}
		return c
	case float64:
		return cell{Kind: "num", Text: strconv.FormatFloat(math.Round(v*1e4)/1e4, 'f', -1, 64)}
	default:
		text := EscapeControlChars(Truncate(fmt.Sprint(v), maxText))
		if len(text) > 36 {
			return cell{Kind: "long", Text: text}
		}
		return cell{Kind: "text", Text: text}
	}
}

func withUnit(value any, n int64) string {
	digits := strconv.FormatInt(n, 10)
	switch value.(type) {
	case ID:
		return digits
	case Percent, Progress:
		return digits + "%"
	case Rate:
		return withUnit(Bytes(n), n) + "/s"
	case Micros:
		return fmt.Sprintf("%.2f ms", float64(n)/1000)
	case Bytes:
		return humanize.Size(n)
	case Millis:
		return formatScaled(n, []string{"ms", "s", "min", "h", "d"}, 1000, 60, 60, 24)
	}
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

func formatScaled(n int64, units []string, steps ...float64) string {
	f, i := float64(n), 0
	for ; i < len(steps) && f >= steps[i]; i++ {
		f /= steps[i]
	}
	return fmt.Sprintf("%.*f %s", min(i, 1), f, units[i])
}

// Truncate shortens text to n bytes and an ellipsis.
func Truncate(text string, n int) string {
	if len(text) <= n {
		return text
	}
	return strings.ToValidUTF8(text[:n], "") + "…"
}

// EscapeControlChars escapes the Unicode characters that would hide or reorder text.
func EscapeControlChars(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsControl(r) && r != '\n' && r != '\t' || unicode.Is(unicode.Bidi_Control, r) {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// FormatCount writes a number for a sentence, as a cell would.
func FormatCount(n int64) string { return withUnit(n, n) }
