package page

import (
	"fmt"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/karstlog/karst/internal/humanize"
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

// Badge is a state.
type Badge struct {
	Tone Tone
	Text string
}

// Code is preformatted text. Export stands for it in JSON and CSV.
type Code struct {
	Text   string
	Export any
}

// Trend is a series that is drawn as a sparkline.
type Trend []int64

// maxText is how many bytes of a name a cell shows.
const maxText = 400

// noTimestamp is how Kafka writes a missing time.
const noTimestamp = -1

type cell struct {
	Kind, Text, Href string
	Tone             Tone
	Percent          Percent
	Progress         Progress
}

// plain returns a value for sorting and export: nil, int64, float64, bool or string.
func plain(value any) any {
	switch v := value.(type) {
	case nil, string, bool, float64:
		return v
	case Trend:
		return nil
	case Link:
		return plain(v.Value)
	case Badge:
		return v.Text
	case Code:
		return v.Export
	case time.Time:
		if v.UnixMilli() == noTimestamp {
			return nil
		}
		return v.UTC().Format("2006-01-02T15:04:05.000Z")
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

func cellOf(value any) cell {
	switch v := value.(type) {
	case nil:
		return cell{Kind: "num", Text: "–"}
	case Link:
		c := cellOf(v.Value)
		if c.Href = v.Href; strings.TrimSpace(c.Text) == "" {
			c.Text = strconv.Quote(c.Text)
		}
		return c
	case Badge:
		return cell{Kind: "badge", Text: v.Text, Tone: v.Tone}
	case Code:
		return cell{Kind: "code", Text: visible(v.Text)}
	case Trend:
		line, _ := paths(v)
		return cell{Kind: "trend", Text: line}
	case time.Time:
		if v.UnixMilli() != noTimestamp {
			return cell{Kind: "time", Text: v.UTC().Format(time.DateTime)}
		}
	}
	switch v := plain(value).(type) {
	case nil:
		return cell{Kind: "num", Text: "unknown"}
	case int64:
		percent, _ := value.(Percent)
		progress, _ := value.(Progress)
		return cell{Kind: "num", Text: withUnit(value, v), Percent: percent, Progress: progress}
	case float64:
		return cell{Kind: "num", Text: strconv.FormatFloat(math.Round(v*1e4)/1e4, 'f', -1, 64)}
	default:
		text := visible(Clip(fmt.Sprint(v), maxText))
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
		return scaled(n, []string{"ms", "s", "min", "h", "d"}, 1000, 60, 60, 24)
	}
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

func scaled(n int64, units []string, steps ...float64) string {
	f, i := float64(n), 0
	for ; i < len(steps) && f >= steps[i]; i++ {
		f /= steps[i]
	}
	return fmt.Sprintf("%.*f %s", min(i, 1), f, units[i])
}

// Clip shortens text to n bytes and an ellipsis.
func Clip(text string, n int) string {
	if len(text) <= n {
		return text
	}
	return strings.ToValidUTF8(text[:n], "") + "…"
}

// visible spells out the characters that would hide or reorder text.
func visible(text string) string {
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
