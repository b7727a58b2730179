package ui

import (
	"bytes"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/term"

	"github.com/karstlog/karst/internal/util/lazyregexp"
)

const (
	defaultWidth = 80
	minWidth     = 40
)

// terminalColumns returns the width of the terminal behind f, or 0 if f is not a terminal.
func terminalColumns(f *os.File) int {
	columns, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return columns
}

// TerminalWidth returns the number of columns to wrap text at: $COLUMNS, else the terminal's width,
// else 80.
func (s *Session) TerminalWidth() int {
	if n, err := strconv.Atoi(s.Getenv("COLUMNS")); err == nil && n > 0 {
		return max(n, minWidth)
	}
	if s.columns > 0 {
		return max(s.columns, minWidth)
	}
	return defaultWidth
}

// WrapText breaks text at spaces into lines of at most width columns. The first line starts with
// prefix; the others are indented to match. Line breaks in text are kept, and a word that does not
// fit is never split. There is no final newline. Control characters are escaped.
func WrapText(prefix, text string, width int) string {
	return wrap(prefix, EscapeControlChars(text), width)
}

func wrap(prefix, text string, width int) string {
	margin := utf8.RuneCountInString(prefix)
	var lines []string
	for paragraph := range strings.SplitSeq(text, "\n") {
		for _, line := range wrapLine(paragraph, width-margin) {
			lines = append(lines, strings.TrimRight(prefix+line, " "))
			prefix = strings.Repeat(" ", margin)
		}
	}
	return strings.Join(lines, "\n")
}

// wrapLine breaks one line. Continuation lines keep its indentation.
func wrapLine(text string, width int) []string {
	if utf8.RuneCountInString(text) <= width {
		return []string{text}
	}
	indent := text[:len(text)-len(strings.TrimLeft(text, " "))]
	lines := fill(strings.Fields(text), width-utf8.RuneCountInString(indent))
	for i := range lines {
		lines[i] = indent + lines[i]
	}
	return lines
}

// fill puts as many words on each line as fit, and at least one. There is at least one line.
func fill(words []string, width int) (lines []string) {
	line := ""
	for _, word := range words {
		switch {
		case line == "":
			line = word
		case utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) <= width:
			line += " " + word
		default:
			lines, line = append(lines, line), word
		}
	}
	return append(lines, line)
}

// isControl reports whether a terminal would act on a character instead of showing it. Newlines and tabs are harmless.
func isControl(r rune) bool { return unicode.IsControl(r) && r != '\n' && r != '\t' }

// EscapeControlChars escapes control characters, so that text chosen by a client cannot recolour or
// clear the terminal.
func EscapeControlChars(text string) string { return EscapeRunes(text, isControl) }

// EscapeToOneLine is EscapeControlChars for a name or a table cell. It also escapes line breaks and
// tabs, which could inject a row or a column, and bidirectional control characters, which could
// reorder the rest of the line.
func EscapeToOneLine(text string) string {
	return EscapeRunes(strings.ToValidUTF8(text, "\ufffd"), func(r rune) bool {
		return unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)
	})
}

// EscapeRunes replaces the characters for which unsafe is true with \uXXXX escapes, which are also
// valid in a JSON string. Those characters must be below U+10000.
func EscapeRunes(text string, unsafe func(rune) bool) string {
	if !strings.ContainsFunc(text, unsafe) {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		if unsafe(r) {
			fmt.Fprintf(&b, `\u%04x`, r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// WriteRecord writes a formatted record to stdout. On a terminal, a record with control characters
// is escaped. Only the record's own bytes are checked for those, so that colours in the user's
// format still work.
func (s *Session) WriteRecord(r *kgo.Record, formatted []byte) error {
	unsafe := func(h kgo.RecordHeader) bool {
		return strings.ContainsFunc(h.Key, isControl) || bytes.ContainsFunc(h.Value, isControl)
	}
	if s.OutTTY && (bytes.ContainsFunc(r.Key, isControl) || bytes.ContainsFunc(r.Value, isControl) || slices.ContainsFunc(r.Headers, unsafe)) {
		formatted = []byte(EscapeControlChars(string(formatted)))
	}
	if _, err := s.Out.Write(formatted); err != nil {
		return fmt.Errorf("write to stdout: %w", err)
	}
	return nil
}

// UnlimitedWidth is the width of pipes and files: scripts need every column, and each fact on one line.
const UnlimitedWidth = 1 << 30

// ReportWidth returns the width that reports on standard output must fit.
func ReportWidth(s *Session) int {
	if !s.OutTTY && s.Getenv("COLUMNS") == "" {
		return UnlimitedWidth
	}
	return s.TerminalWidth()
}

// PrintText writes a line of text to standard output. On a terminal it is wrapped between words.
func PrintText(s *Session, text string) { PrintInStateColour(s, "", text) }

// PrintInStateColour is PrintText for a text that describes a state, in the colour of that state.
func PrintInStateColour(s *Session, state, text string) {
	if s.OutTTY {
		text = WrapText("", text, s.TerminalWidth())
	}
	fmt.Fprintln(s.Out, s.ColourByState(state, EscapeControlChars(text)))
}

// JoinWrapped joins items with the separator gap, and breaks lines only between items.
func JoinWrapped(width int, gap string, items ...string) string {
	lines := []string{EscapeToOneLine(items[0])}
	for _, item := range items[1:] {
		item = EscapeToOneLine(item)
		if joined := lines[len(lines)-1] + gap + item; utf8.RuneCountInString(joined) <= width {
			lines[len(lines)-1] = joined
		} else {
			lines = append(lines, item)
		}
	}
	return strings.Join(lines, "\n")
}

// PrintItems prints short items on one line. On a terminal it breaks the line between items as
// needed.
func PrintItems(s *Session, items []string) {
	width := math.MaxInt
	if s.OutTTY {
		width = s.TerminalWidth()
	}
	fmt.Fprintln(s.Out, JoinWrapped(width, "  ", items...))
}

var (
	// adviceWord matches one word of a sentence. A command in backquotes counts as one word.
	adviceWord = lazyregexp.New("(`[^`]*`|[^ ])+")
	// shellWord matches one word of a shell command, including spaces between quotes.
	shellWord = lazyregexp.New(`(\\.|'[^']*'|[^ ])+`)
)

// WrapAdvice is WrapText for advice that contains commands for the user to paste. Half a command
// may have a different effect than the whole, so a command is broken only if it is longer than a
// line, and then with a backslash.
func WrapAdvice(prefix, fix string, width int) string {
	fix = EscapeControlChars(fix)
	words := adviceWord().FindAllString(fix, -1)
	if strings.HasPrefix(fix, "kctl ") {
		words = []string{fix}
	}
	margin := utf8.RuneCountInString(prefix)
	var lines []string
	for _, line := range fill(words, width-margin) {
		if utf8.RuneCountInString(line) > width-margin {
			const continuation = ` \`
			parts := fill(shellWord().FindAllString(line, -1), width-margin-len(continuation))
			line = strings.Join(parts, continuation+"\n")
		}
		lines = append(lines, line)
	}
	return prefix + strings.ReplaceAll(strings.Join(lines, "\n"), "\n", "\n"+strings.Repeat(" ", margin))
}
